//! The intervals and ids that the backup and the restore share.

use std::time::Duration;

use runtime::{Clock, Rng};
use tier::{StoreId, TierConfig};

/// The first backoff after a failure. It doubles up to [`BACKOFF_MAX`].
pub(super) const BACKOFF: Duration = Duration::from_millis(200);
pub(super) const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// The maximum interval between two listings of the backup.
const LIST_INTERVAL_MAX: Duration = Duration::from_secs(600);

/// Returns a random id. The time distinguishes the ids of one process, whose stream always restarts.
pub(super) fn new_store_id(rng: &Rng, clock: &Clock) -> StoreId {
    StoreId(rng.stream("tier/store").next_u64() ^ clock.now_ms())
}

/// Returns the interval at which the backup is listed to find lost and unused objects.
pub(super) fn list_interval(config: &TierConfig) -> Duration {
    (config.delete_delay / 4).min(LIST_INTERVAL_MAX).max(config.upload_interval)
}

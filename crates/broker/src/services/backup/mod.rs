//! Backs up the log to the bucket, and restores a store from that backup.
//!
//! *Invariants:* a chunk contains only committed and flushed records. A head is uploaded only after
//! the chunks from its log start to its position, so the newest head can always be restored. Nothing
//! waits for the backup.

mod cleanup;
mod coverage;
pub(crate) mod restore;
pub(crate) mod rollback;
mod source;
pub(crate) mod status;
mod upload;

use std::time::Duration;

use runtime::sync::race;
use runtime::{Clock, Rng};
use state::Change;
use tier::{StoreId, TierConfig};

use crate::log::StateLog;
use crate::log::snapshot::Snapshots;
use crate::log::tier::Tier;
use upload::Uploader;

/// The first backoff after a failure. It doubles up to [`BACKOFF_MAX`].
const BACKOFF: Duration = Duration::from_millis(200);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// The maximum interval between two listings of the backup.
const LIST_INTERVAL_MAX: Duration = Duration::from_secs(600);

/// Maintains the backup of a leader that has applied its log, until its role ends.
pub(crate) async fn run(log: &StateLog, snapshots: &Snapshots) {
    let Some(tier) = log.tier.as_deref() else { return };
    let working = async {
        let mut retry = Retry::new(log, tier);
        let store = loop {
            match start(log, tier).await {
                Ok(store) => break store,
                Err(cause) => retry.failed(cause).await,
            }
        };
        let Some(mut uploader) = Uploader::new(snapshots, tier, store) else { return };
        let uploading = async {
            loop {
                match uploader.catch_up().await {
                    Ok(()) => {
                        retry.succeeded();
                        uploader.wait().await;
                    }
                    Err(cause) => retry.failed(cause).await,
                }
            }
        };
        race(uploading, cleanup::keep_deleting(log, tier)).await;
    };
    race(log.draining.stopped(), Box::pin(working)).await;
}

/// Makes the epoch durable and returns the store id, which the first leader chooses.
async fn start(log: &StateLog, tier: &Tier) -> Result<StoreId, String> {
    log.save_tier_epoch(tier).await?;
    // The record of an earlier attempt may still be committed.
    log.wait(log.last()).await.map_err(|refusal| refusal.remark)?;
    let known = log.store_id();
    if let Some(store) = known.filter(|_| log.state().tier.url == tier.config.url) {
        return Ok(store);
    }
    if !log.state().tier.segments.is_empty() {
        let url = log.state().tier.url.clone();
        return Err(format!("tierUrl must be {url}, where the tiered messages are stored"));
    }
    let store = known.unwrap_or_else(|| new_store_id(&log.rng, &log.clock));
    let url = tier.config.url.clone();
    let change = Change::TierStart { store_id: store.0, url, takes_over: false };
    let submitted = log.submit(vec![change]).await;
    submitted.map_err(|refusal| format!("failed to record the store id: {}", refusal.remark))?;
    tracing::info!(%store, url = tier.config.url, "started the backup");
    Ok(store)
}

/// Returns a random id. The time distinguishes the ids of one process, whose stream always restarts.
fn new_store_id(rng: &Rng, clock: &Clock) -> StoreId {
    StoreId(rng.stream("tier/store").next_u64() ^ clock.now_ms())
}

/// Returns the interval at which the backup is listed to find lost and unused objects.
fn list_interval(config: &TierConfig) -> Duration {
    (config.delete_delay / 4).min(LIST_INTERVAL_MAX).max(config.upload_interval)
}

/// Reports the failures of the uploader, and backs off after each.
struct Retry<'a> {
    log: &'a StateLog,
    tier: &'a Tier,
    backoff: Duration,
}

impl<'a> Retry<'a> {
    fn new(log: &'a StateLog, tier: &'a Tier) -> Self {
        Self { log, tier, backoff: BACKOFF }
    }

    async fn failed(&mut self, cause: String) {
        if self.tier.status.lock().backup_error.as_ref() != Some(&cause) {
            tracing::warn!(cause, "failed to back up the log; retrying");
        }
        self.tier.status.lock().backup_error = Some(cause);
        self.log.clock.sleep(self.backoff).await;
        self.backoff = BACKOFF_MAX.min(self.backoff * 2);
    }

    fn succeeded(&mut self) {
        if self.tier.status.lock().backup_error.take().is_some() {
            tracing::info!("the backup has resumed");
        }
        self.backoff = BACKOFF;
    }
}

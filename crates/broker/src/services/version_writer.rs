//! Records the version of all replicas in the log, because a later leader cannot learn the version
//! of a replica that is down.

use std::time::Duration;

use ha::Ha;
use runtime::sync::race;
use state::Change;

use crate::commit::{Exemption, StateLog};

/// The interval between checks without a new report, which detect the removal of a replica.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Appends the version marker as soon as every other replica supports it, unless the state already
/// has its version. The log must be ready. Cancel safe.
pub(crate) async fn record(ha: &Ha, log: &StateLog) {
    let version = Change::version_marker().version();
    let reports = ha.version_reports();
    // Only an empty store can follow a master with another history, so an unused log stays empty.
    let end_min = u64::from(ha.election().is_none());
    if reports.wait(1).await.is_err() || log.store.appended().wait(end_min).await.is_err() {
        return;
    }
    while log.state().record_version < version {
        let next_report = reports.reached() + 1;
        if ha.common_record_version() >= Some(version)
            && let Ok(ticket) = log.queue(Change::version_marker())
        {
            // After a timeout, the change stays queued until the role ends.
            if let Ok(committed) = log.wait(ticket).await {
                committed.accept_unreplicated(Exemption::NoClientWaits);
            }
            return;
        }
        race(reports.wait(next_report), log.clock.sleep(CHECK_INTERVAL)).await;
    }
}

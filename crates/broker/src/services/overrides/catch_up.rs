//! Determines when a starting replica has the current accounts and settings.

use std::time::Duration;

use crate::log::Replica;
use crate::log::applier::Applier;

/// The interval between checks of the replication progress.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The lag below which a follower has caught up.
const LAG_MAX: Duration = Duration::from_secs(1);

/// Waits until this replica has applied the records that its leader had at the time of the call, or
/// until a leader has applied those of earlier leaders. Returns false if the role ends first.
pub(super) async fn wait(applier: &Applier) -> bool {
    // The leader's log grows during a long replay, so repeat for as long as the lag shrinks.
    let mut previous = Duration::MAX;
    loop {
        let start = applier.clock.monotonic();
        if !wait_once(applier).await {
            return false;
        }
        let lag = applier.clock.monotonic().since(start);
        if lag <= LAG_MAX || lag >= previous {
            return true;
        }
        previous = lag;
    }
}

async fn wait_once(applier: &Applier) -> bool {
    let mut target: Option<u64> = None;
    loop {
        // The next leader may have a shorter log.
        target = leader_progress(applier).map(|now| target.map_or(now, |first| first.min(now)));
        if let Some(target) = target.filter(|it| applier.store.visible().reached() >= *it) {
            let mut cursor = applier.cursor.lock().await;
            let is_applied = applier.catch_up(&mut cursor).await.is_ok();
            if is_applied && cursor.position() >= target && applier.is_ready() {
                return true;
            }
        }
        tokio::select! {
            biased;
            is_active = applier.sleep(POLL_INTERVAL) => if !is_active { return false },
            // A new leader starts to serve at this offset, so its settings must not wait for a poll.
            Ok(()) = applier.machine.applied.wait(applier.role_start), if !applier.is_ready() => {}
        }
    }
}

fn leader_progress(replica: &Replica) -> Option<u64> {
    match &replica.ha {
        Some(ha) if !replica.is_leader() => ha.leader_progress(),
        _ => Some(0),
    }
}

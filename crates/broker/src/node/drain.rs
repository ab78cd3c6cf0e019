//! Leadership transfers and shutdowns that fail no request.
//!
//! Before a transfer, the leader stops reading from its clients and completes the requests in
//! flight. The held requests stay in their sockets, in order, until the next role forwards them.
//! Only a request that waits for a slow bucket fails, because it would delay all held requests.

use std::sync::Arc;
use std::time::Duration;

use ha::{Election, Ha};
use runtime::sync::{Either, race};

use crate::base::pause::SuspendedJobs;
use crate::commit::{Exemption, Written};
use crate::handlers::context::{Context, Leader};

/// The maximum time that a shutdown waits for another voter to take over.
const TRANSFER_WAIT_MAX: Duration = Duration::from_secs(5);
/// The time in which a former leader reads the requests that it has held.
const HELD_REQUESTS_WAIT: Duration = Duration::from_millis(100);
/// The interval at which the progress of a transfer is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The time for which a transfer lets requests wait for the bucket.
const BUCKET_WAIT_MAX: Duration = Duration::from_millis(200);

/// Transfers the leadership, leaves the routes, and waits for `shutdownDrainTime`.
pub(crate) async fn run(cx: Arc<Context>) {
    let drain_time = cx.config().drain_time();
    cx.leaving.stop();
    if !drain_time.is_zero() {
        tracing::info!(?drain_time, "draining; send a second signal to stop immediately");
        if cx.is_leader() && cx.config().peers.is_none() {
            // A name server applies the read-only topics only if their version has changed.
            cx.machine.renew_topics(cx.clock.now_ms());
        }
    }
    if let Some(election) = cx.ha.as_ref().and_then(Ha::election) {
        election.announce_leaving();
        if cx.is_leader() || election.is_chosen() {
            match cx.clock.timeout(TRANSFER_WAIT_MAX, wait_for_successor(&cx, election)).await {
                Ok(true) => {
                    runtime::sometimes!("broker: a stopping leader transferred its leadership");
                    cx.clock.sleep(HELD_REQUESTS_WAIT).await;
                }
                Ok(false) => tracing::info!("no other voter can take over the leadership"),
                Err(_) => tracing::warn!(
                    "failed to transfer the leadership in time; sends may fail when this broker stops"
                ),
            }
        }
    }
    if !drain_time.is_zero() {
        cx.clock.sleep(drain_time).await;
    }
}

/// Returns true once this member follows another leader, or false if no other voter can lead.
async fn wait_for_successor(cx: &Arc<Context>, election: &Election) -> bool {
    loop {
        let cx = cx.latest();
        let Some(ha) = &cx.ha else { return false };
        if !election.is_chosen() && ha.master_for_clients().is_some() {
            return true;
        }
        // The successor is not whole while it changes its role.
        let is_transferring = cx.pause.is_active() || election.leader_id() != Some(election.id());
        let mut willing =
            ha.voters().into_iter().filter(|it| it.is_reachable && !it.prefers_to_follow);
        if !willing.any(|it| it.is_whole || is_transferring) {
            return false;
        }
        cx.clock.sleep(POLL_INTERVAL).await;
    }
}

/// Pauses the clients whenever the election prepares a transfer. A pause that is active when the
/// role ends lasts until the next role has started.
pub(crate) async fn pause_for_transfers(leader: Arc<Leader>) {
    let Some(ha) = &leader.ha else { return };
    let Some(election) = ha.election() else { return };
    let pausing = async {
        let [_, pause_max] = leader.config().ha_intervals();
        let mut term = 0;
        loop {
            election.report_pause(None);
            term = election.pause_requested(term).await;
            if ha.leader_term() != Some(term) {
                continue;
            }
            leader.pause.begin();
            let reelected = async {
                let _suspended = complete_writes(&leader).await;
                election.report_pause(Some(term));
                while ha.leader_term() == Some(term) {
                    leader.clock.sleep(POLL_INTERVAL).await;
                }
            };
            if leader.clock.timeout(pause_max, reelected).await.is_err() {
                tracing::warn!(term, "the leadership transfer timed out; serving clients again");
            }
            leader.pause.end();
        }
    };
    let (Either::Left(()) | Either::Right(())) = race(leader.draining.stopped(), pausing).await;
}

/// Waits until a quorum has everything that this leader's clients have written, and suspends its jobs.
async fn complete_writes(leader: &Leader) -> SuspendedJobs<'_> {
    let overdue_at = leader.clock.monotonic() + BUCKET_WAIT_MAX;
    loop {
        // The first interval covers the socket reads that other threads are still appending.
        leader.clock.sleep(POLL_INTERVAL).await;
        if !leader.pause.has_writes() {
            break;
        }
        if leader.clock.monotonic() >= overdue_at {
            leader.pause.mark_overdue();
        }
    }
    // A failure also reaches the requests, and must not prevent the transfer.
    let _ = leader.log.append_queued().await;
    let _ = leader.log.catch_up().await;
    let suspended = leader.pause.suspend_jobs();
    if let Ok(messages) = Written::up_to(leader.store.appended().reached()).wait(leader).await {
        messages.accept_unreplicated(Exemption::NoClientWaits);
    }
    suspended
}

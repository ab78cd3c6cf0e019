//! Resolves a gap in the state when no leader can send a snapshot.
//!
//! | Replica | Resolution |
//! |---|---|
//! | Without other replicas | Adopts its state, which it has rebuilt from the log as far as possible |
//! | An elected leader | If the election allows it, fetches another member's state or adopts its own |
//! | A member of a group that cannot elect a leader | Fetches the state of a whole member |
//! | A master with slaves | Fetches the state of a slave, and adopts its own only if no slave's is better |

use std::time::Duration;

use ha::{Election, Ha};
use runtime::sync::race;

use super::Snapshots;
use super::received::Received;
use crate::base::StartError;
use crate::log::lineage::Gap;

/// The interval between two checks for a gap, and between two requests for a slave's state.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long a master that has lost files waits for its slaves.
const SLAVE_WAIT_MAX: Duration = Duration::from_secs(10);
/// The interval at which a serving master with a gap requests the states of its slaves.
const RECOVERY_INTERVAL: Duration = Duration::from_secs(10);
/// The number of checks without a leader after which a majority dismisses its digest mismatches.
const DISMISSED_AFTER: u32 = 5;
/// The number of checks without a leader after which a member with a gap requests another state.
const FETCHED_AFTER: u32 = 2 * DISMISSED_AFTER;

/// Resolves the gap of a leader that has not started to serve yet. `accepts_loss` is true if the
/// operator has promoted this replica despite its gap.
///
/// # Errors
/// Returns an error if a master has lost files or segments, and would overwrite the state of a slave.
pub(crate) async fn resolve_at_start(
    snapshots: &Snapshots,
    accepts_loss: bool,
) -> Result<(), StartError> {
    let gap = snapshots.machine.lineage().gap;
    let Some(gap) = gap.filter(|_| snapshots.is_leader()) else { return Ok(()) };
    if let Some(ha) = &snapshots.ha {
        if let Some(election) = ha.election() {
            if !election.may_adopt_state() {
                return Ok(());
            }
            // After `accept-loss`, a member with a shorter log can still have an intact state.
            if let Err(cause) = recover_from_peers(snapshots, ha, gap).await {
                tracing::warn!(cause, "failed to recover the metadata from another member");
            }
        } else {
            let recovered = recover_from_slaves(snapshots, ha, gap).await;
            if !accepts_loss && needs_missing_segments(snapshots, ha) {
                let cause = recovered.err();
                let cause = cause.as_deref().unwrap_or("this log continues no slave's metadata");
                let problem = format!(
                    "failed to recover the metadata changes of the missing oldest segments: {cause}; \
                     return the segments to commitlog/, or start the slave"
                );
                return Err(refuse_start(snapshots, &problem));
            }
            if let Err(cause) = recovered
                && !accepts_loss
            {
                if gap != Gap::LostFiles {
                    // The base is unchanged, so the slaves keep their state for `watch_slaves`.
                    tracing::error!(
                        cause,
                        "failed to recover the missing metadata changes; retrying"
                    );
                    return Ok(());
                }
                let problem = format!(
                    "failed to recover the lost metadata files from a slave: {cause}; start the slave"
                );
                return Err(refuse_start(snapshots, &problem));
            }
        }
    }
    snapshots.accept_gap();
    if let Err(error) = snapshots.save().await {
        tracing::error!(%error, "failed to write a metadata snapshot; retrying");
    }
    Ok(())
}

/// Returns true if the state of a master with slaves lacks the changes in segments that can still
/// return. The next snapshot would make that gap permanent, and would replace the slaves' state.
fn needs_missing_segments(snapshots: &Snapshots, ha: &Ha) -> bool {
    let store = &snapshots.store;
    let given_up = store.log_start().unwrap_or(0).max(store.accepted_loss());
    snapshots.machine.lineage().gap == Some(Gap::MissingRecords)
        && snapshots.machine.has_skipped_segments
        && given_up < store.min_offset().0
        && ha.has_had_slaves()
}

/// Returns the error of a master that must not continue with its state. `problem` ends with a remedy.
fn refuse_start(snapshots: &Snapshots, problem: &str) -> StartError {
    let cause = format!(
        "{problem} and then this broker, or run `hotfire replica promote {}`. If no slave has \
         survived, delete replication.json to continue with the metadata in the log",
        snapshots.name
    );
    let path = snapshots.config().root_path(store::state_files::DIRECTORY);
    StartError::Disk { path, source: std::io::Error::other(cause) }
}

/// Like [`recover_from_peers`], but waits for the slaves after a loss of files or segments.
async fn recover_from_slaves(snapshots: &Snapshots, ha: &Ha, gap: Gap) -> Result<(), String> {
    let deadline = snapshots.clock.monotonic() + SLAVE_WAIT_MAX;
    loop {
        let result = recover_from_peers(snapshots, ha, gap).await;
        let waits = gap == Gap::LostFiles || needs_missing_segments(snapshots, ha);
        if result.is_ok() || !waits || snapshots.clock.monotonic() >= deadline {
            return result;
        }
        snapshots.clock.sleep(INTERVAL).await;
    }
}

/// Installs the state of another replica. Also succeeds if no replica has a better state.
async fn recover_from_peers(snapshots: &Snapshots, ha: &Ha, gap: Gap) -> Result<(), String> {
    let end = snapshots.store.replicated_to();
    if let Some(received) = find_better_state(snapshots, ha, gap, end).await? {
        snapshots.install(received).await?;
        snapshots.store.continue_queues(&snapshots.state().topics.all_queue_starts());
        tracing::warn!("recovered the metadata from another replica");
    }
    Ok(())
}

/// Returns the first state of another replica that closes the gap, or `None` if no replica has one.
/// This leader's own records begin at `role_start`.
///
/// # Errors
/// Returns the cause if a replica may have such a state, but cannot supply it now.
async fn find_better_state(
    snapshots: &Snapshots,
    ha: &Ha,
    gap: Gap,
    role_start: u64,
) -> Result<Option<Received>, String> {
    let mut result = Ok(None);
    for peer in ha.other_replicas() {
        match fetch_state(snapshots, ha, &peer, gap, role_start).await {
            Ok(Some(received)) => return Ok(Some(received)),
            Ok(None) => {}
            Err(cause) => result = Err(format!("{peer}: {cause}")),
        }
    }
    result
}

/// Returns the state of `peer`, or `None` if it is no better than this state.
async fn fetch_state(
    snapshots: &Snapshots,
    ha: &Ha,
    peer: &str,
    gap: Gap,
    role_start: u64,
) -> Result<Option<Received>, String> {
    let response = ha.request_state(peer).await.map_err(|error| error.to_string())?;
    let Some((mut reader, common)) = response else { return Ok(None) };
    let received = Received::from_chunks(&mut reader).await?;
    let (store, at) = (&snapshots.store, received.lineage.position);
    // A peer that already follows this leader can apply more records during the request.
    let is_prefix = at <= common || common > role_start;
    let is_continued = store.min_offset().0 <= at && is_prefix;
    if gap != Gap::LostFiles {
        let has_same_base = received.lineage.base == snapshots.machine.lineage().base;
        if !(is_continued && has_same_base) {
            return Ok(None);
        }
        if store.quarantined().iter().any(|range| range.to > at) {
            return Err("the replica has not applied the range that is corrupt in this log".into());
        }
    } else if !is_continued {
        return Err("this log does not continue the slave's metadata".into());
    }
    Ok(Some(received))
}

/// Resolves the gaps that remain after startup. Never returns. Cancel safe.
pub(crate) async fn watch(snapshots: &Snapshots, ha: &Ha) {
    match ha.election() {
        Some(election) => {
            let blocked = watch_blocked_election(snapshots, ha, election);
            race(watch_mismatch(snapshots, ha, election), blocked).await;
        }
        None if snapshots.is_leader() => watch_slaves(snapshots, ha).await,
        None => {}
    }
    std::future::pending().await
}

/// Restarts a master's role once a slave can close its gap, because a serving leader cannot install
/// a snapshot.
async fn watch_slaves(snapshots: &Snapshots, ha: &Ha) {
    loop {
        snapshots.clock.sleep(RECOVERY_INTERVAL).await;
        let Some(gap) = snapshots.machine.lineage().gap else { continue };
        match Box::pin(find_better_state(snapshots, ha, gap, snapshots.role_start)).await {
            Ok(Some(_)) => return ha.restart_role(),
            Ok(None) => snapshots.accept_gap(),
            Err(cause) => tracing::error!(
                cause,
                "failed to recover the missing metadata changes; start that slave. If it is lost, \
                 stop this broker and remove the address from \"peers\" in replication.json, \
                 together with the key \"fileChecksum\""
            ),
        }
    }
}

/// Fetches the state of a whole member if all voters run and still elect no leader. This member may
/// have the only log that can win, and its gap keeps it from leading. Never returns.
async fn watch_blocked_election(snapshots: &Snapshots, ha: &Ha, election: &Election) {
    let blocking_gap = || {
        let is_blocked = !snapshots.is_leader()
            && election.leader_id().is_none()
            && ha.voters().iter().all(|voter| voter.is_reachable);
        snapshots.machine.lineage().gap.filter(|_| is_blocked)
    };
    let mut blocked_checks = 0;
    loop {
        snapshots.clock.sleep(INTERVAL).await;
        blocked_checks = blocking_gap().map_or(0, |_| blocked_checks + 1);
        let Some(gap) = blocking_gap().filter(|_| blocked_checks >= FETCHED_AFTER) else {
            continue;
        };
        blocked_checks = 0;
        let recovering = async {
            let received = find_better_state(snapshots, ha, gap, u64::MAX).await?;
            // A leader that was elected meanwhile sends its own snapshot.
            if let Some(received) = received.filter(|_| blocking_gap().is_some()) {
                snapshots.install(received).await?;
                tracing::warn!("recovered the metadata from another member for an election");
            }
            Ok::<_, String>(())
        };
        if let Err(cause) = Box::pin(recovering).await {
            tracing::warn!(cause, "failed to recover the metadata from another member; retrying");
        }
    }
}

/// Dismisses a digest mismatch that keeps a group from electing a leader. Never returns.
async fn watch_mismatch(snapshots: &Snapshots, ha: &Ha, election: &Election) {
    let mut leaderless_checks = 0;
    loop {
        snapshots.clock.sleep(INTERVAL).await;
        let gap = snapshots.machine.lineage().gap;
        if gap != Some(Gap::DigestMismatch) || ha.master_for_clients().is_some() {
            leaderless_checks = 0;
            continue;
        }
        // If a majority disagrees with a failed leader, that leader was probably the faulty replica.
        // The count continues when another voter has dismissed its mismatch first.
        let others = ha.voters().iter().filter(|it| it.is_reachable && !it.is_whole).count();
        leaderless_checks += u32::from(leaderless_checks > 0 || others + 1 >= election.majority());
        if leaderless_checks >= DISMISSED_AFTER {
            tracing::warn!("no reachable voter matches the last digest; dismissing the mismatch");
            snapshots.machine.dismiss_mismatch();
        }
    }
}

//! The broker's background tasks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use runtime::sync::{Either, Stop, race};

use crate::cluster::registration;
use crate::consume::commit;
use crate::metrics::statistics::SAMPLE_INTERVAL;
use crate::replicated::change::Change;
use crate::state::State;
use crate::transactions;

/// A snapshot is written early after this many log bytes, because startup must scan them.
const SNAPSHOT_DISTANCE: u64 = 256 << 20;

/// The maximum time that a shutdown waits for the last state changes to be committed.
const FINAL_COMMIT_WAIT_MAX: Duration = Duration::from_secs(1);

/// The interval between scans for expired clients and queue locks.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);

/// The interval between reloads of the ACL files.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// Applies state records until `stop` is raised. Fails the broker if a record cannot be decoded.
pub(crate) async fn apply_records(state: Arc<State>, stop: Stop) {
    if let Err(error) = state.snapshots().applier.keep_applying(state.log.start(), &stop).await {
        state.failure.close(&error.to_string());
    }
}

/// Appends the queued state changes that no request waits for.
pub(crate) async fn write_changes(state: Arc<State>) {
    merge_local_commits(&state);
    state.log.keep_writing(&state.draining).await;
}

/// Queues the commits that this leader accepted while it was a slave.
fn merge_local_commits(state: &State) {
    let commits = state.machine.offsets.lock().unreported(true);
    commits.iter().for_each(|text| commit::merge(&state.log, text));
}

/// Periodically writes a snapshot. Returns when the role ends; a shutdown performs the final write.
pub(crate) async fn write_snapshots(state: Arc<State>) {
    let interval = Duration::from_millis(state.config.flush_consumer_offset_interval_ms);
    let quarantine = state.store.quarantine_changes();
    let mut quarantine_seen = quarantine.reached();
    loop {
        let interval =
            if runtime::buggify!("broker: a snapshot is early") { interval / 8 } else { interval };
        let far = state.store.visible().wait(state.store.visible().reached() + SNAPSHOT_DISTANCE);
        // Changes in a corrupt range remain only in memory until the next snapshot.
        let due = race(far, quarantine.wait(quarantine_seen + 1));
        match race(sleep_unless_stopped(&state, interval), due).await {
            Either::Left(true) | Either::Right(Either::Left(Ok(())) | Either::Right(Ok(()))) => {}
            _ => return,
        }
        quarantine_seen = quarantine.reached();
        let before = state.log.last();
        record_progress(&state);
        if state.log.last() > before && state.tables.topic(message::topic::TRANS_HALF).is_some() {
            // Include the progress, because RocketMQ reads only the snapshot. After a timeout, the
            // next snapshot includes it.
            let applied = race(state.draining.stopped(), state.log.wait(state.log.last()));
            let Either::Right(_) = applied.await else { return };
        }
        let (snapshots, draining) = (state.snapshots(), state.draining.stopped());
        // A stalled disk must not delay a role change, so wait for the log outside the write.
        let Either::Right(_) = race(draining, snapshots.flush_changes()).await else { return };
        if let Err(error) = snapshots.save().await {
            tracing::error!(%error, "failed to write a metadata snapshot; retrying");
        }
    }
}

/// On the leader, queues the transaction progress.
fn record_progress(state: &State) {
    if state.config.is_slave() {
        return;
    }
    merge_local_commits(state);
    let committed_to = state.store.promised().reached();
    if let Err(refusal) = state.transactions.record_progress(&state.log, committed_to) {
        tracing::debug!(?refusal, "failed to record the transaction progress; retrying");
    }
}

/// Appends the last changes of a leader that shuts down, and waits briefly for their commit.
pub(crate) async fn commit_final_changes(state: &State) {
    if state.config.is_slave() {
        return;
    }
    record_progress(state);
    queue_delay_progress(state).await;
    let deadline = state.clock.monotonic() + FINAL_COMMIT_WAIT_MAX;
    if let Err(refusal) = state.log.wait_until(state.log.last(), deadline).await {
        tracing::warn!(cause = refusal.remark, "failed to commit the last offsets before shutdown");
    }
}

/// Periodically removes clients whose heartbeats have stopped, expired queue locks and obsolete
/// pop leases. Between scans, sends the deferred rebalance notifications.
pub(crate) async fn expire_clients(state: Arc<State>) {
    let expiry = Duration::from_millis(state.config.client_expiry_ms);
    let notify = || state.clients.send_deferred_notifications(&state.clock);
    while race(sleep_unless_stopped(&state, EXPIRY_INTERVAL), notify()).await == Either::Left(true)
    {
        let now = state.clock.monotonic();
        state.clients.producers().expire(now, expiry);
        let changed = state.clients.consumers().expire(now, expiry);
        for group in changed {
            state.client_context().notify_changed(&group);
        }
        state.new_groups.expire(now);
        state.pops.remove_idle(&state.machine.offsets);
        if !state.config.is_slave() && state.log.is_ready() {
            let record = |change| state.log.queue(change);
            state.queue_locks.lock().loaded(&state.log).expire(now, &record);
        }
    }
}

/// Periodically samples the counters from which rates and daily totals are computed.
pub(crate) async fn sample_statistics(state: Arc<State>) {
    while sleep_unless_stopped(&state, SAMPLE_INTERVAL).await {
        let now_ms = state.clock.now_ms();
        let local_ms = (now_ms as i64).saturating_add(state.clock.utc_offset_ms(now_ms));
        state.statistics_now().sample(local_ms, state.clock.monotonic());
        state.send_times.sample(&state.store, state.clock.monotonic());
    }
}

/// Delivers delayed messages when they are due.
pub(crate) async fn deliver_delayed(state: Arc<State>) {
    if becomes_ready(&state).await {
        runtime::sim_assert!(
            state.log.is_ready(),
            "delayed messages are delivered from an outdated state"
        );
        let delivered = state.machine.compat_files.delivered();
        state.store.keep_delivering(&delivered, &state.draining).await;
    }
}

/// Waits until the leader has applied the records of earlier leaders. Returns false if the role
/// ends first.
async fn becomes_ready(state: &State) -> bool {
    let applied = state.machine.applied.wait(state.log.start());
    matches!(race(state.draining.stopped(), applied).await, Either::Right(Ok(())))
}

/// Periodically records the progress of the delay levels, in case RocketMQ takes over the store.
pub(crate) async fn record_delay_progress(state: Arc<State>) {
    let interval = Duration::from_millis(state.config.flush_delay_offset_interval_ms);
    while sleep_unless_stopped(&state, interval).await {
        queue_delay_progress(&state).await;
    }
}

async fn queue_delay_progress(state: &State) {
    if !state.log.is_ready() {
        return;
    }
    let known = state.machine.compat_files.progress();
    match state.store.delay_progress(&known).await {
        Ok(Some(now)) if now != known => {
            let levels: BTreeMap<u32, u64> =
                now.into_iter().map(|(level, at)| (level, at.0)).collect();
            // A rejected change is repeated after the next interval.
            let _ = state.log.queue(Change::DelayProgress(levels));
        }
        Ok(_) => {}
        Err(error) => tracing::error!(
            %error,
            "failed to compute the delay progress; RocketMQ would redeliver recent delayed messages"
        ),
    }
}

/// Sleeps for `interval`. Returns false if the role ends first.
pub(crate) async fn sleep_unless_stopped(state: &State, interval: Duration) -> bool {
    let ended = race(state.draining.stopped(), state.clock.sleep(interval)).await;
    ended == Either::Right(())
}

/// Writes replicated accounts and settings to this replica's files until the role ends.
pub(crate) async fn write_overrides(state: Arc<State>) {
    state.reconciler().keep_reconciling(&state.draining).await;
}

/// Periodically reloads the ACL files until shutdown.
pub(crate) async fn reload_accounts(state: Arc<State>) {
    while sleep_unless_stopped(&state, RELOAD_INTERVAL).await {
        if let Some(access) = &state.access {
            access.reload(&state.disk).await;
        }
    }
}

/// Unregisters from every name server, each with a timeout. A name server that misses the request
/// notices the closed connection instead.
pub(crate) async fn unregister(
    state: &Arc<State>,
    client: &remoting::Client,
    tasks: &runtime::Tasks,
) {
    let leaving: Vec<runtime::Task> = (state.registered.current().into_iter())
        .map(|server| {
            let (state, client) = (state.clone(), client.clone());
            tasks.spawn("broker.unregister", async move {
                if let Err(error) =
                    registration::unregister(&state.registration_context(), &client, &server).await
                {
                    tracing::info!(
                        namesrv = %server.address,
                        %error,
                        "failed to unregister from the name server"
                    );
                }
            })
        })
        .collect();
    for task in leaving {
        task.join().await;
    }
}

/// Checks pending transactions until shutdown.
pub(crate) async fn check_transactions(state: Arc<State>) {
    if becomes_ready(&state).await {
        runtime::sim_assert!(
            state.log.is_ready(),
            "transactions are loaded from an outdated state"
        );
        transactions::run_checks(&state.transaction_context()).await;
    }
}

//! The broker's background tasks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use runtime::sync::{Either, Stop, race};
use state::Change;

use crate::base::counters::statistics::SAMPLE_INTERVAL;
use crate::handlers::context::{Context, Leader};
use crate::handlers::overrides;
use crate::services::cluster::registration;
use crate::services::consume::lost_tail_lifetime;
use crate::services::foreign::catch_up::CatchUp;
use crate::services::retention::Retention;
use crate::services::{digest_writer, version_writer};
use crate::services::{expiry, holds, transactions};
use crate::snapshot::gaps;

/// A snapshot is written early after this many log bytes, because startup must scan them.
const SNAPSHOT_DISTANCE: u64 = 256 << 20;

/// The maximum time that a shutdown waits for the last state changes to be committed.
const FINAL_COMMIT_WAIT_MAX: Duration = Duration::from_secs(1);

/// The interval between scans for expired clients and queue locks.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);

/// The interval between reloads of the ACL files.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// Applies state records until `stop` is raised. Fails the broker if a record cannot be decoded.
pub(crate) async fn apply_records(cx: Arc<Context>, stop: Stop) {
    if let Err(error) = cx.snapshots.applier.keep_applying(&stop).await {
        cx.shared.failure.close(&error.to_string());
    }
}

/// Appends the queued state changes that no request waits for.
pub(crate) async fn write_changes(leader: Arc<Leader>) {
    let merging = async {
        if becomes_ready(&leader).await {
            merge_local_commits(&leader);
            if let Some(deduplicator) = &leader.pops.writer.deduplicator {
                let completing = deduplicator.complete(&leader.store, &leader.clock);
                race(leader.draining.stopped(), completing).await;
            }
        }
    };
    tokio::join!(merging, leader.log.keep_writing());
}

/// Records the version of the replicas once all of them have reported it.
pub(crate) async fn record_version(leader: Arc<Leader>) {
    if let Some(ha) = &leader.ha
        && becomes_ready(&leader).await
    {
        race(leader.draining.stopped(), version_writer::record(ha, &leader.log)).await;
    }
}

/// Transfers the messages that a filter has missed during its absence, until the role ends.
pub(crate) async fn transfer_deferred(leader: Arc<Leader>) {
    if becomes_ready(&leader).await {
        let Leader { pops, transfers, dispatcher, .. } = &*leader;
        race(leader.draining.stopped(), CatchUp { pops, transfers, dispatcher }.run()).await;
    }
}

/// Moves the evidence of a lost tail from this replica's disk to the log.
pub(crate) async fn record_lost_tail(cx: Arc<Context>) {
    let recorded = async {
        let Some(leader) = cx.as_leader() else {
            // The log now continues that of a leader, which records its own losses.
            return cx.store.appended().wait(cx.role_start + 1).await.is_ok();
        };
        cx.pulls.rewinds.record_loss(&leader.log).await;
        becomes_ready(leader).await
    };
    if race(cx.draining.stopped(), recorded).await == Either::Right(true) {
        cx.shared.last_run.clear_loss().await;
        if let Some(leader) = cx.as_leader() {
            let reports = &cx.registrar.log_reports;
            let maintaining = lost_tail_lifetime::maintain(&cx.pulls.rewinds, &leader.log, reports);
            race(cx.draining.stopped(), maintaining).await;
        }
    }
}

/// Appends digests on a leader, and resolves gaps in the state, until the role ends.
pub(crate) async fn verify_state(cx: Arc<Context>) {
    let Some(ha) = &cx.ha else { return };
    let appending = async {
        match cx.as_leader() {
            Some(leader) => {
                digest_writer::keep_appending(ha, &leader.log, &cx.snapshots.applier).await
            }
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        biased;
        () = cx.draining.stopped() => {}
        () = cx.pause.run_job(appending) => {}
        () = gaps::watch(&cx.snapshots, ha) => {}
    }
}

/// Queues the commits that this leader accepted while it was a slave.
fn merge_local_commits(leader: &Leader) {
    // The next snapshot interval repeats a merge that is rejected.
    if let Some(commits) = leader.machine.pending_commits(true) {
        leader.log.merge(&commits);
    }
}

/// Periodically writes a snapshot. Returns when the role ends; a shutdown performs the final write.
pub(crate) async fn write_snapshots(cx: Arc<Context>) {
    let interval = Duration::from_millis(cx.config().flush_consumer_offset_interval_ms);
    let quarantine = cx.store.quarantine_changes();
    let mut quarantine_seen = quarantine.reached();
    loop {
        let interval =
            if runtime::buggify!("broker: a snapshot is early") { interval / 8 } else { interval };
        let far = cx.store.visible().wait(cx.store.visible().reached() + SNAPSHOT_DISTANCE);
        let is_due = tokio::select! {
            biased;
            is_due = cx.sleep(interval) => is_due,
            far = far => far.is_ok(),
            // Changes in a corrupt range remain only in memory until the next snapshot.
            changed = quarantine.wait(quarantine_seen + 1) => changed.is_ok(),
        };
        if !is_due {
            return;
        }
        quarantine_seen = quarantine.reached();
        if let Some(leader) = cx.as_leader() {
            let (log, before) = (&leader.log, leader.log.last());
            record_progress(leader);
            if log.last() > before && cx.tables.topic(message::topic::TRANS_HALF).is_some() {
                // Include the progress, because RocketMQ reads only the snapshot. After a timeout,
                // the next snapshot includes it.
                let applied = race(cx.draining.stopped(), cx.pause.run_job(log.catch_up()));
                let Either::Right(_) = applied.await else { return };
            }
        }
        let (snapshots, draining) = (&cx.snapshots, cx.draining.stopped());
        // A stalled disk must not delay a role change, so wait for the log outside the write.
        let Either::Right(_) = race(draining, snapshots.flush_changes()).await else { return };
        if let Err(error) = snapshots.save().await {
            tracing::error!(%error, "failed to write a metadata snapshot; retrying");
        }
    }
}

/// Queues the transaction progress.
fn record_progress(leader: &Leader) {
    merge_local_commits(leader);
    let committed_to = leader.store.acknowledgeable().reached();
    if let Err(refusal) = leader.transactions.record_progress(&leader.log, committed_to) {
        tracing::debug!(?refusal, "failed to record the transaction progress; retrying");
    }
}

/// Appends the last changes of a leader that shuts down, and waits briefly for their commit.
pub(crate) async fn commit_final_changes(leader: &Leader) {
    record_progress(leader);
    queue_delay_progress(leader).await;
    let deadline = leader.clock.monotonic() + FINAL_COMMIT_WAIT_MAX;
    if let Err(refusal) = leader.log.catch_up_to(leader.log.last(), deadline).await {
        tracing::warn!(cause = refusal.remark, "failed to commit the last offsets before shutdown");
    }
}

/// Periodically removes clients whose heartbeats have stopped, expired queue locks and obsolete
/// pop leases. Between scans, sends the deferred rebalance notifications.
pub(crate) async fn expire_clients(cx: Arc<Context>) {
    let expiry = Duration::from_millis(cx.config().client_expiry_ms);
    let notify = || cx.clients.send_deferred_notifications(&cx.clock);
    while race(cx.sleep(EXPIRY_INTERVAL), notify()).await == Either::Left(true) {
        let now = cx.clock.monotonic();
        cx.clients.producers().expire(now, expiry);
        let changed = cx.clients.consumers().expire(now, expiry);
        for group in changed {
            cx.notify_changed(&group);
        }
        cx.shared.new_groups.expire(now);
        if let Some(leader) = cx.as_leader().filter(|leader| leader.is_ready()) {
            leader.pops.table.remove_idle();
            leader.pops.expiring.prune(now);
            let record = |change| leader.log.queue(change);
            leader.queue_locks.lock().loaded(&leader.log).expire(now, &record);
            let may_grant = leader.queue_locks.lock().may_grant(now);
            if let Some(ha) = cx.ha.as_ref().filter(|ha| may_grant && ha.was_slave())
                && let Err(error) = ha.clear_was_slave().await
            {
                tracing::warn!(%error, "failed to save the replication state; retrying");
            }
        }
    }
}

/// Periodically samples the counters from which rates and daily totals are computed.
pub(crate) async fn sample_statistics(cx: Arc<Context>) {
    while cx.sleep(SAMPLE_INTERVAL).await {
        let now_ms = cx.clock.now_ms();
        let local_ms = (now_ms as i64).saturating_add(cx.clock.utc_offset_ms(now_ms));
        cx.statistics_now().sample(local_ms, cx.clock.monotonic());
        cx.send_times.sample(&cx.store, cx.clock.monotonic());
        cx.machine.trusted_time.now_ms(&cx.clock);
    }
}

/// Delivers delayed messages when they are due.
pub(crate) async fn deliver_delayed(leader: Arc<Leader>) {
    if becomes_ready(&leader).await {
        runtime::sim_assert!(
            leader.is_ready(),
            "delayed messages are delivered from an outdated state"
        );
        let delivered = leader.machine.compat_files.delivered(&leader.state().delays);
        leader.store.keep_delivering(&delivered, &leader.draining).await;
    }
}

/// Waits until the leader has applied the records of earlier leaders. Returns false if the role
/// ends first.
async fn becomes_ready(leader: &Leader) -> bool {
    let applied = leader.machine.applied.wait(leader.role_start);
    matches!(race(leader.draining.stopped(), applied).await, Either::Right(Ok(())))
}

/// Periodically records the progress of the delay levels, in case RocketMQ takes over the store.
pub(crate) async fn record_delay_progress(leader: Arc<Leader>) {
    let interval = Duration::from_millis(leader.config().flush_delay_offset_interval_ms);
    while leader.sleep(interval).await {
        queue_delay_progress(&leader).await;
    }
}

async fn queue_delay_progress(leader: &Leader) {
    if !leader.is_ready() {
        return;
    }
    let known = leader.state().delays.progress();
    match leader.store.delay_progress(&known).await {
        Ok(Some(now)) if now != known => {
            let levels: BTreeMap<u32, u64> =
                now.into_iter().map(|(level, at)| (level, at.0)).collect();
            // A rejected change is repeated after the next interval.
            let _ = leader.log.queue(Change::DelayProgress(levels));
        }
        Ok(_) => {}
        Err(error) => tracing::error!(
            %error,
            "failed to compute the delay progress; RocketMQ would redeliver recent delayed messages"
        ),
    }
}

/// Writes replicated accounts and settings to this replica's files until the role ends.
pub(crate) async fn write_overrides(cx: Arc<Context>) {
    cx.reconciler.keep_reconciling(&cx.snapshots.applier).await;
}

/// Periodically reloads the ACL files until shutdown, and removes the clients with revoked keys from
/// their groups, so that other consumers take over their queues. A leader also commits the account
/// changes of its followers.
pub(crate) async fn reload_accounts(cx: Arc<Context>) {
    let mut checked = 0;
    while cx.sleep(RELOAD_INTERVAL).await {
        if let Some(access) = &cx.shared.access {
            access.reload().await;
            if std::mem::replace(&mut checked, access.version.reached()) != checked {
                let revoked = access.recipients.take_revoked(&access.acl());
                revoked.into_iter().for_each(|connection| cx.remove_connection(connection));
            }
            if let Err(refusal) = Box::pin(overrides::commit_proposals(&cx)).await {
                tracing::debug!(
                    cause = refusal.remark,
                    "failed to commit a follower's account changes"
                );
            }
        }
    }
}

/// Unregisters from every name server, each with a timeout. A name server that misses the request
/// notices the closed connection instead.
pub(crate) async fn unregister(
    cx: &Arc<Context>,
    client: &remoting::Client,
    tasks: &runtime::Tasks,
) {
    let leaving: Vec<runtime::Task> = (cx.registrar.servers.current().into_iter())
        .map(|server| {
            let (cx, client) = (cx.clone(), client.clone());
            tasks.spawn("broker.unregister", async move {
                if let Err(error) = registration::unregister(&cx.registrar, &client, &server).await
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
pub(crate) async fn check_transactions(leader: Arc<Leader>) {
    if becomes_ready(&leader).await {
        runtime::sim_assert!(leader.is_ready(), "transactions are loaded from an outdated state");
        transactions::run_checks(&leader.transactions).await;
    }
}

/// Takes part in retention until the role ends.
pub(crate) async fn lead_retention(leader: Arc<Leader>) {
    if becomes_ready(&leader).await {
        let segments = Retention::run(leader.log.clone(), leader.transactions.clone());
        let deleting = race(segments, expiry::keep_expiring(&leader.log));
        race(holds::task::keep_updating(&leader.log), deleting).await;
    }
}

/// Restores the system topics of former names when their pending messages are delivered.
pub(crate) async fn restore_retired_topics(cx: Arc<Context>) {
    const INTERVAL: Duration = Duration::from_secs(1);
    while cx.sleep(INTERVAL).await {
        let restored = race(cx.draining.stopped(), cx.tables.restore_retired_topics()).await;
        if let Either::Right(Err(refusal)) = restored {
            tracing::debug!(?refusal, "failed to restore a topic of a former name; retrying");
        }
    }
}

/// Backs up the log until the role ends.
pub(crate) async fn back_up(cx: Arc<Context>, leader: Arc<Leader>) {
    if becomes_ready(&leader).await {
        crate::services::backup::run(&leader.log, &cx.snapshots).await;
    }
}

/// Scrubs the log until the role ends, unless `scrubInterval` is 0.
pub(crate) async fn scrub_log(cx: Arc<Context>) {
    let (interval_ms, rate) =
        (cx.config().scrub_interval_ms(), cx.config().scrub_bytes_per_s_max());
    if interval_ms > 0 {
        cx.store.keep_scrubbing(Duration::from_millis(interval_ms), rate, &cx.draining).await;
    }
}

/// Samples this replica's health until the role ends.
pub(crate) async fn watch_health(cx: Arc<Context>, net: runtime::Net) {
    cx.shared.health.keep_watching(&cx.registrar, &net).await;
}

/// Samples the progress of the consumer groups until the role ends.
pub(crate) async fn sample_groups(cx: Arc<Context>) {
    cx.diagnoses.keep_sampling(&cx.pulls).await;
}

//! The broker's part in retention: the leader decides the log start, and a leader whose disk is
//! nearly full prefers a handover to deleting messages on all replicas.
//!
//! *Invariant:* only retention, a full disk or a confirmed command advances a recorded log start. A
//! leader that lacks segments for any other reason reports them, and the other replicas keep them.

use std::sync::Arc;
use std::time::Duration;

use ha::{Ha, Voter};
use runtime::sync::{Mutex, race};
use runtime::{Boxed, Monotonic};
use state::Change;
use store::RetentionLeader;

use crate::base::Refusal;
use crate::base::finding::Finding;
use crate::commit::{Exemption, StateLog};
use crate::log::history::is_tiered_topic;
use crate::log::{Replica, deref_to_replica};
use crate::services::tier::{Packer, keep_collecting};
use crate::services::transactions::service::Transactions;
use crate::services::transactions::set_aside::set_aside_before;

/// How long forced deletion waits for a voter with more disk space to take over.
const HANDOVER_WAIT_MAX: Duration = Duration::from_secs(30);
/// How long moved messages keep their segment while no slave receives them. The slaves may be retired.
const SLAVE_WAIT_MAX: Duration = Duration::from_secs(600);
/// The interval and the number of the checks of the slaves' progress in one pass.
const SLAVE_POLL_INTERVAL: Duration = Duration::from_millis(20);
const SLAVE_POLLS: u32 = 50;
/// The reason why a step is abandoned at the end of the role.
const NO_LONGER_LEADER: &str = "this broker is no longer the leader";

/// Performs the steps that precede the deletion of a segment.
pub(crate) struct Retention {
    log: Arc<StateLog>,
    transactions: Arc<Transactions>,
    /// `None` without `tierUrl`.
    packer: Option<Packer>,
    /// When forced deletion began to wait for a handover.
    handover_since: Mutex<Option<Monotonic>>,
    /// The times of the first and the last check of the current wait for a slave.
    slave_wait: Mutex<Option<(Monotonic, Monotonic)>>,
}

deref_to_replica!(Retention.transactions);

impl Retention {
    /// Serves the store's cleaner until the role ends.
    pub(crate) async fn run(log: Arc<StateLog>, transactions: Arc<Transactions>) {
        let packer = Packer::new(&log);
        let (handover_since, slave_wait) = Default::default();
        let service = Arc::new(Self { log, transactions, packer, handover_since, slave_wait });
        let Some(packer) = &service.packer else { return Self::serve(&service).await };
        let tiering = race(Box::pin(packer.keep_packing()), Box::pin(keep_collecting(packer)));
        race(Self::serve(&service), tiering).await;
    }

    async fn serve(service: &Arc<Self>) {
        service.store.set_awaits_releases(true);
        if service.store.is_trimmed() && !service.is_replicated() {
            // The store is no longer replicated, so the deleted segments cannot return.
            service.store.release_to(service.store.min_offset().0);
        }
        service.store.set_retention_leader(Arc::<Self>::downgrade(service));
        // Commit the first log start before a follower can delete a segment.
        let segment_size = service.config().store.segment_size;
        race(service.draining.stopped(), service.store.appended().wait(segment_size)).await;
        if let Some(start) = service.unreleased_start() {
            // The cleaner's next pass repeats a failed release, and logs its error.
            let _ = service.release(start).await;
        }
        service.draining.stopped().await;
    }

    /// Returns true if this log has a backup, or has ever had another replica.
    fn is_replicated(&self) -> bool {
        self.tier.is_some() || self.ha.as_ref().is_some_and(|ha| ha.epoch() > 0)
    }

    /// Continues the wait for a slave, or begins one if the last wait was abandoned.
    fn has_slave_wait_expired(&self) -> bool {
        let (now, mut wait) = (self.clock.monotonic(), self.slave_wait.lock());
        let current = wait.filter(|(_, checked_at)| now.since(*checked_at) < SLAVE_WAIT_MAX);
        let since = current.map_or(now, |(since, _)| since);
        *wait = Some((since, now));
        now.since(since) >= SLAVE_WAIT_MAX
    }

    /// Runs `step` until it completes, the role ends or the acknowledgement timeout expires.
    async fn bounded(&self, step: impl Future<Output = Result<(), Refusal>>) -> Result<(), String> {
        tokio::select! {
            biased;
            () = self.draining.stopped() => Err(NO_LONGER_LEADER.into()),
            done = self.pause.run_job(step) => done.map_err(|refusal| refusal.remark),
            () = self.clock.sleep(self.ack_timeout()) => Err("timed out waiting for a commit".into()),
        }
    }
}

impl RetentionLeader for Retention {
    fn set_aside_transactions(&self, end: u64) -> Boxed<'_, Result<(), String>> {
        Box::pin(self.bounded(set_aside_before(&self.transactions, end)))
    }

    fn await_slaves(&self, end: u64) -> Boxed<'_, Result<(), String>> {
        Box::pin(async move {
            // A replica group commits the release, which follows the moved messages.
            let Some(ha) = self.ha.as_ref().filter(|ha| ha.has_had_slaves()) else { return Ok(()) };
            for _ in 0..SLAVE_POLLS {
                let slaves = ha.status().replicas;
                let is_replicated = slaves.iter().any(|slave| slave.in_sync)
                    && slaves.iter().all(|slave| slave.held >= end);
                if is_replicated {
                    *self.slave_wait.lock() = None;
                }
                if is_replicated || self.has_slave_wait_expired() {
                    return Ok(());
                }
                if slaves.is_empty() {
                    break;
                }
                self.clock.sleep(SLAVE_POLL_INTERVAL).await;
            }
            Err("its pending delayed messages or transactions must first reach the slaves".into())
        })
    }

    fn release(&self, to: u64) -> Boxed<'_, Result<(), String>> {
        let commit = self.bounded(async move {
            if let Some(cause) = self.lacks_majority() {
                return Err(Refusal::unavailable(cause));
            }
            self.log.pending_work()?.prepare_release(to).await?;
            if self.is_replicated() {
                let was_trimmed = self.store.is_trimmed();
                let committed = self.log.submit(vec![Change::Release { to }]).await?;
                committed.accept_unreplicated(Exemption::NoClientWaits);
                if was_trimmed {
                    self.store.report_trimmed_messages(self).await;
                }
            }
            Ok(())
        });
        Box::pin(async move {
            match &self.packer {
                Some(packer) => tokio::select! {
                    biased;
                    () = self.draining.stopped() => return Err(NO_LONGER_LEADER.into()),
                    approved = packer.approve_release(to) => approved?,
                },
                None if self.state().tier.segments.is_empty()
                    && self.missing_tier_url().is_none() => {}
                None => return Err("tierUrl is not set, although the store has a tier".into()),
            }
            commit.await
        })
    }

    fn unreleased_start(&self) -> Option<u64> {
        let first = self.store.min_offset().0;
        let start = match self.state().log_start {
            // RocketMQ, older versions and single brokers delete segments without a record.
            None => first,
            // The store's start is ahead of the state after a lost record, or after running alone.
            Some(_) => first.min(self.store.accepted_loss().max(self.store.log_start()?)),
        };
        let is_unreleased = self.is_replicated()
            && self.state().log_start < Some(start)
            && self.store.appended().reached() >= self.config().store.segment_size;
        // A whole voter takes over from a leader that has deleted unreleased segments.
        let has_successor =
            self.store.is_trimmed() && reachable_voters(self).any(|voter| voter.is_whole);
        (is_unreleased && !has_successor).then_some(start)
    }

    fn deleted_by_voters(&self) -> (u64, u64) {
        let config = &self.config().store;
        if self.tier.is_some() && config.retention.forcible && self.store.disk_full().is_some() {
            // Full followers wait for this release instead of deleting their oldest segment.
            let end = self.store.min_offset().0 + config.segment_size;
            return (end, end);
        }
        let Some(election) = self.ha.as_ref().and_then(Ha::election) else { return (0, 0) };
        let by_any = reachable_voters(self).filter_map(|voter| voter.log_start).max();
        // A voter with spare space can replicate the segments again.
        let full_voters = reachable_voters(self).filter(|voter| !voter.has_spare_space);
        let mut starts: Vec<u64> = full_voters.filter_map(|voter| voter.log_start).collect();
        starts.sort_unstable();
        let by_quorum = starts.into_iter().nth_back(election.majority() - 1);
        (by_quorum.unwrap_or(0), by_any.unwrap_or(0))
    }

    fn is_handing_over(&self) -> bool {
        let (now, is_wanted) = (self.clock.monotonic(), lacks_space_to_lead(self));
        let mut since = self.handover_since.lock();
        *since = is_wanted.then_some(since.unwrap_or(now));
        since.is_some_and(|since| now.since(since) < HANDOVER_WAIT_MAX)
    }

    fn consumer_offsets(&self, topic: &str, queue_id: u32) -> Vec<(String, u64)> {
        if self.tier.is_some() && is_tiered_topic(topic) {
            // These messages outlive their segments, and are counted when they expire.
            return Vec::new();
        }
        let offsets = &self.state().offsets;
        let groups =
            offsets.groups_of(topic).into_iter().filter(|it| it != message::group::TRANSACTION);
        let with_offset = |group: String| {
            let offset = offsets.get(topic, &group, queue_id as i32)?;
            Some((group, u64::try_from(offset).ok()?))
        };
        groups.filter_map(with_offset).collect()
    }
}

/// Describes the unreleased segments that a leader lacks.
pub(crate) fn missing_segments(replica: &Replica) -> Option<Finding> {
    let end = replica.store.min_offset().0;
    let start = replica.store.log_start().filter(|start| *start < end && replica.is_leader())?;
    let detail = format!(
        "the leader lacks the segments from offset {start} to {end}, so their consumers wait"
    );
    let backup = if replica.tier.is_some() { " or a `hotfire store restore`" } else { "" };
    let fix = format!(
        "let a whole replica lead, or stop this broker and copy the files into commitlog/ from a \
         replica{backup}; to give the messages up, run `hotfire replica release-missing {}`",
        replica.name
    );
    Some(Finding { kind: "replica-out-of-sync", name: String::new(), detail, fix })
}

/// Returns true if this replica lacks disk space and a whole voter does not. The threshold is lower
/// for a follower, so that the leadership does not move back and forth.
pub(crate) fn lacks_space_to_lead(replica: &Replica) -> bool {
    let lacks_space = match replica.is_leader() {
        true => replica.store.is_under_disk_pressure(),
        false => replica.config().store.retention.forcible && !replica.store.has_spare_space(),
    };
    lacks_space && reachable_voters(replica).any(|voter| voter.is_whole && voter.has_spare_space)
}

fn reachable_voters(replica: &Replica) -> impl Iterator<Item = Voter> {
    replica.ha.iter().flat_map(Ha::voters).filter(|voter| voter.is_reachable)
}

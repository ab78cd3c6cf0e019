//! Detects that a new leader's log may lack messages that consumers have received, and records the
//! ends of its queues.

use std::time::Duration;

use ha::{Election, Epochs, Ha, PROMOTION};
use message::group;
use state::{Change, Progress, QueueTable, State, TailChange, TailNote, queue_key};
use store::FlushMode;

use crate::base::Refusal;
use crate::commit::{Exemption, StateLog};
use crate::log::Replica;

/// The backoff after a record was rejected.
const BACKOFF: Duration = Duration::from_secs(1);
/// The maximum number of queues in one change, which must fit into the smallest record.
const STAGED_MAX: usize = 16;

/// Returns a group's committed offset, or the recorded queue end if that offset may be stale.
pub(crate) fn consumed_offset(state: &State, topic: &str, group: &str, id: i32) -> Option<i64> {
    let committed = state.offsets.get(topic, group, id)?;
    let trusted = state.lost_tails.trusted_end(topic, &queue_key(topic, group, id));
    let is_popped = state.offsets.pop_state(topic, group, id as u32).is_some();
    Some(
        trusted
            .filter(|_| !group::treatment(group).is_never_rewound && !is_popped)
            .map_or(committed, |end| end.min(committed)),
    )
}

/// A possible loss at the start of a leader's role.
pub(crate) struct LostTail {
    pub(super) loss: u64,
    takeover: u64,
    /// The ends of the non-empty queues, by topic and queue ID.
    pub(super) ends: QueueTable,
    /// The last valid commits, if consumers may have offsets from another log.
    pub(super) commits: QueueTable,
    /// The start of the uncommitted records that `ends` still include, after `accept-loss`. Consumers
    /// may have received other messages at their offsets.
    pub(super) uncommitted_from: Option<u64>,
}

/// Returns a number that changes with every promotion and `accept-loss`, because both make the epoch
/// jump. Returns 0 if the log has had neither.
fn takeover_of(ha: &Ha) -> u64 {
    let number = ha.epoch() / PROMOTION;
    if number == Epochs::of_term(0) / PROMOTION { 0 } else { number }
}

impl LostTail {
    /// Returns the loss of a leader that has not appended yet. `may_lack_tail` is the evidence of the
    /// leader's own disk.
    pub(crate) fn detect(replica: &Replica, may_lack_tail: bool) -> Option<Self> {
        let recorded = &replica.state().lost_tails;
        let takeover = replica.ha.as_ref().map_or(0, takeover_of);
        let has_taken_over = takeover != 0
            && takeover != recorded.takeover()
            && !replica.ha.as_ref().is_some_and(Ha::has_complete_handover);
        // After a power loss on the other members, an intact but lagging member can be elected.
        let may_lack_tail = may_lack_tail
            || replica.config().store.flush == FlushMode::Async
                && replica.role_start > 0
                && replica.ha.as_ref().and_then(Ha::election).is_some_and(Election::may_lack_tail);
        if !(replica.is_leader() && (may_lack_tail || has_taken_over)) {
            return None;
        }
        let mut ends = QueueTable::default();
        for queue in replica.store.queues() {
            let end = queue.appended_end().max(queue.known_end()).0 as i64;
            if end > 0 {
                ends.insert_in(&(queue.topic().to_owned(), queue.queue_id() as i32), end);
            }
        }
        tracing::info!(
            "the log may have lost its tail; consumers that are ahead will be moved back"
        );
        let loss = replica.role_start.max(recorded.latest().unwrap_or(0)) + 1;
        let ha = replica.ha.as_ref().filter(|_| has_taken_over);
        let commit_point = ha.and_then(|ha| ha.election()?.commit_point_at_loss(ha.epoch()));
        let uncommitted_from = commit_point.filter(|offset| *offset < replica.role_start);
        Some(Self { loss, takeover, ends, commits: QueueTable::default(), uncommitted_from })
    }

    /// Returns this loss with the queue ends at log offset `end`.
    pub(super) async fn ending_at(&self, replica: &Replica, end: u64) -> Self {
        Self { loss: self.loss, takeover: self.takeover, ..Self::of_fork(replica, end).await }
    }

    /// Returns the loss of the messages that another store has received from log offset `fork` on.
    /// Retries until it can read the queues.
    pub(super) async fn of_fork(replica: &Replica, fork: u64) -> Self {
        loop {
            match Self::try_of_fork(replica, fork).await {
                Ok(tail) => return tail,
                Err(error) => {
                    tracing::warn!(fork, %error, "failed to read the queue ends; retrying");
                }
            }
            replica.clock.sleep(BACKOFF).await;
        }
    }

    async fn try_of_fork(replica: &Replica, fork: u64) -> std::io::Result<Self> {
        replica.store.expedite_dispatch(fork);
        replica.store.dispatched().wait(fork).await.map_err(std::io::Error::other)?;
        let mut ends = QueueTable::default();
        for queue in replica.store.queues() {
            let end = replica.store.offsets_in(&queue, fork..fork).await?.end as i64;
            if end > 0 {
                ends.insert_in(&(queue.topic().to_owned(), queue.queue_id() as i32), end);
            }
        }
        let recorded = &replica.state().lost_tails;
        let loss = fork.max(recorded.latest().unwrap_or(0)) + 1;
        let takeover = recorded.takeover();
        Ok(Self { loss, takeover, ends, commits: QueueTable::default(), uncommitted_from: None })
    }

    /// Trusts each group only up to its offset in `committed`.
    pub(super) fn limit_to(&mut self, committed: &QueueTable, state: &State) {
        for (consumer, offset) in committed.entries() {
            let Some((topic, _)) = consumer.0.split_once('@') else { continue };
            let end = self.ends.get_in(&(topic.to_owned(), consumer.1)).copied().unwrap_or(0);
            let trusted = state.lost_tails.trusted_end(topic, &consumer).unwrap_or(end);
            self.commits.insert_in(&consumer, end.min(trusted).min(*offset));
        }
    }

    /// Appends the loss, and retries until it is committed and fsynced. Cancel safe.
    pub(crate) async fn record(&self, log: &StateLog) {
        while let Err(refusal) = self.try_record(log).await {
            tracing::debug!(cause = refusal.remark, "failed to record the queue ends; retrying");
            log.clock.sleep(BACKOFF).await;
            // The outcome may be unknown, and a stalled log must not grow with every attempt.
            while log.catch_up().await.is_err() {
                log.clock.sleep(BACKOFF).await;
            }
        }
    }

    async fn try_record(&self, log: &StateLog) -> Result<(), Refusal> {
        let loss = self.loss;
        let add = Change::LostTail(TailChange::Add { loss, takeover: self.takeover });
        let mut changes = Vec::new();
        for (topic, ends) in self.ends.iter() {
            let ends: Vec<_> = ends.iter().map(|(id, end)| (*id, *end)).collect();
            changes.extend(ends.chunks(STAGED_MAX).map(|ends| {
                Change::LostTail(TailChange::Stage {
                    loss,
                    topic: topic.clone(),
                    ends: ends.into(),
                })
            }));
        }
        changes.push(add);
        changes.push(Change::LostTail(TailNote::Recorded.change(loss, log.clock.now_ms())));
        log.submit(changes).await?.accept_unreplicated(Exemption::NoClientWaits);
        if self.commits.is_empty() {
            return Ok(());
        }
        for (consumer, offset) in self.commits.entries() {
            log.queue_progress(consumer, Progress::new(loss, *offset));
        }
        let note = TailNote::ForeignOffsets.change(loss, log.clock.now_ms());
        let committed = log.submit(vec![Change::LostTail(note)]).await?;
        committed.accept_unreplicated(Exemption::NoClientWaits);
        Ok(())
    }
}

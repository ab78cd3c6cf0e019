//! Detects that a new leader's log may lack messages that consumers have received, and records the
//! ends of its queues.

use std::time::Duration;

use ha::{Election, Epochs, Ha, PROMOTION};
use message::group;
use runtime::sync::{Either, race};
use state::{Change, GroupOffset, QueueTable, State, TailChange, queue_key};
use store::FlushMode;

use crate::base::Refusal;
use crate::log::{Replica, StateLog};

/// The time for which one leader keeps the losses.
const KEPT_FOR: Duration = Duration::from_secs(72 * 3_600);
/// The backoff after a record was rejected.
const BACKOFF: Duration = Duration::from_secs(1);
/// The maximum number of queues in one change, which must fit into the smallest record.
const STAGED_MAX: usize = 16;

/// The groups with which hotfire's tools read at arbitrary offsets.
const TOOL_GROUPS: [&str; 4] =
    ["hotfire-bench", "hotfire-console", "hotfire-consume", "hotfire-dlq"];

/// Returns true for the groups of tools and of the broker, which are never moved back.
pub(super) fn is_exempt(name: &str) -> bool {
    TOOL_GROUPS.contains(&name) || group::BUILT_IN.contains(&name) || group::is_system(name)
}

/// Returns a group's committed offset, or the recorded queue end if that offset may be stale.
pub(crate) fn consumed_offset(state: &State, topic: &str, group: &str, id: i32) -> Option<i64> {
    let committed = state.offsets.get(topic, group, id)?;
    let trusted = state.lost_tails.trusted_end(topic, &queue_key(topic, group, id));
    let is_popped = state.offsets.pop_state(topic, group, id as u32).is_some();
    Some(
        trusted
            .filter(|_| !is_exempt(group) && !is_popped)
            .map_or(committed, |end| end.min(committed)),
    )
}

/// A possible loss at the start of a leader's role.
pub(crate) struct LostTail {
    pub(super) loss: u64,
    takeover: u64,
    /// The ends of the non-empty queues, by topic and queue ID.
    pub(super) ends: QueueTable,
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
        let has_taken_over = takeover != 0 && takeover != recorded.takeover();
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
        Some(Self { loss, takeover, ends })
    }

    /// Returns the loss of the messages that a detached replica has stored from log offset `fork` on.
    async fn of_fork(replica: &Replica, fork: u64) -> std::io::Result<Self> {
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
        Ok(Self { loss, takeover: recorded.takeover(), ends })
    }

    /// Appends the loss, and retries until it is committed and fsynced. Cancel safe.
    pub(crate) async fn record(&self, log: &StateLog) {
        while let Err(refusal) = self.try_record(log).await {
            tracing::debug!(cause = refusal.remark, "failed to record the queue ends; retrying");
            log.clock.sleep(BACKOFF).await;
            // The outcome may be unknown, and a stalled log must not grow with every attempt.
            while log.wait(log.last()).await.is_err() {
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
        log.submit(changes).await.map(drop)
    }
}

/// Records a loss whenever a detached replica returns, because consumers may have its offsets. Also
/// forgets old losses. Cancel safe.
pub(crate) async fn maintain(log: &StateLog) {
    let Some(ha) = &log.ha else { return forget_later(log).await };
    let mut index = 0;
    loop {
        let fork = match race(ha.wait_for_fork(index), forget_later(log)).await {
            Either::Left(fork) => fork,
            Either::Right(()) => ha.wait_for_fork(index).await,
        };
        match LostTail::of_fork(log, fork).await {
            Ok(tail) => {
                tracing::warn!(
                    fork,
                    "a replica has run alone; consumers will be moved back to where it diverged"
                );
                tail.record(log).await;
                index += 1;
            }
            Err(error) => {
                tracing::warn!(fork, %error, "failed to read the queue ends; retrying");
                log.clock.sleep(BACKOFF).await;
            }
        }
    }
}

/// Forgets the recorded losses once consumers have had enough time to return. Cancel safe.
async fn forget_later(log: &StateLog) {
    while log.state().lost_tails.latest().is_some() {
        log.clock.sleep(KEPT_FOR).await;
        if has_stale_commit(&log.state()) {
            continue;
        }
        if let Err(refusal) = log.submit(vec![Change::LostTail(TailChange::Clear)]).await {
            tracing::debug!(cause = refusal.remark, "failed to clear the queue ends; retrying");
        }
    }
}

fn has_stale_commit(state: &State) -> bool {
    state.offsets.all().any(|GroupOffset { topic, group, queue, offset }| {
        consumed_offset(state, &topic, &group, queue) < Some(offset)
    })
}

//! C11: a restarted broker returns the consumer offsets that it had acknowledged.

use std::collections::BTreeMap;

use message::{MessageQueue, QueueOffset};

use crate::history::{Event, What};
use crate::invariant::{Claim, Found, Invariant};
use crate::ledger::{Entry, Fault};
use crate::world::World;

/// The maximum time until a committed offset is on disk, in ms: `flushConsumerOffsetInterval` plus
/// an allowance for disk latency.
const PERSIST_MS_MAX: u64 = 5_000 + 5_000;

/// The time before a commit in which only process starts and exits may occur, in ms. After other
/// faults, a consumer may wrongly believe for this long that it owns a queue.
const OWNERSHIP_SETTLE_MS: u64 = 60_000;

#[derive(Clone, Copy, Debug)]
struct Commit {
    at_ms: u64,
    offset: QueueOffset,
    event: usize,
}

/// Checks invariant C11; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct CommitSurvivesRestart {
    /// The acknowledged commits by group and queue, oldest first.
    commits: BTreeMap<(String, MessageQueue), Vec<Commit>>,
    /// The fault log index of the last broker startup that was checked, by group and queue. Only
    /// the first consumer after each startup is checked.
    judged: BTreeMap<(String, MessageQueue), usize>,
}

const CLAIM: Claim = Claim {
    id: "C11",
    sentence: "After a broker is killed or shut down, the first consumer of each queue starts at \
               or after the offset that was committed 10 s before the exit.",
    source: "RocketMQ #5905, #2708: the returned offset differs from the persisted offset",
    limits: "Covers standalone brokers without a buffer pool. The only faults since one minute \
             before the commit must be process exits and startups.",
};

impl Invariant for CommitSurvivesRestart {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, world: &World<'_>, event: &Event, found: &mut Found) {
        match &event.what {
            What::Committed { group, queue, offset } => {
                let commit = Commit { at_ms: event.at_ms, offset: *offset, event: event.index };
                self.commits.entry((group.clone(), queue.clone())).or_default().push(commit);
            }
            What::Reset { group, queue, .. } => {
                self.commits.remove(&(group.clone(), queue.clone()));
            }
            What::Rewound { group, queue, to, .. } => {
                let Some((start, ends_ms)) = restart(world, queue) else { return };
                let key = (group.clone(), queue.clone());
                if self.judged.insert(key.clone(), start) == Some(start) {
                    return;
                }
                let Some(commits) = self.commits.get(&key) else { return };
                // The process that accepted a commit must have run long enough to persist it.
                let is_due = |commit: &Commit| {
                    let end_ms = ends_ms.iter().find(|end_ms| **end_ms >= commit.at_ms);
                    end_ms.is_some_and(|end_ms| commit.at_ms + PERSIST_MS_MAX < *end_ms)
                };
                let Some(due) = commits.iter().rposition(is_due) else { return };
                if !is_calm(world, commits[due].at_ms) {
                    return;
                }
                // A later commit can be lower, if its consumer did not know that it had lost the
                // queue.
                let least = commits[due..].iter().min_by_key(|commit| commit.offset);
                let Some(least) = least else { return };
                found.check(*to >= least.offset, [least.event, event.index], || {
                    let offset = least.offset;
                    format!("{group} had committed offset {offset} of {queue}, but resumed at {to}")
                });
            }
            _ => {}
        }
    }
}

/// Returns the fault log index of the last startup of the queue's broker, and the exit time of each
/// earlier process. Returns `None` unless a standalone broker without a buffer pool restarted after
/// a kill or a graceful shutdown.
fn restart(world: &World<'_>, queue: &MessageQueue) -> Option<(usize, Vec<u64>)> {
    let [copy] = world.copies_of(queue) else { return None };
    if copy.commit_ms.is_some() {
        return None;
    }
    let entries: Vec<&Entry> = world.ledger.of(&copy.node).collect();
    let start = entries.iter().rposition(|entry| entry.fault == Fault::Started)?;
    let ends: Vec<&&Entry> = entries[..start].iter().filter(|entry| entry.fault.ends()).collect();
    let only_process = matches!(ends.last()?.fault, Fault::ProcessKill | Fault::Stopped);
    let ends_ms = ends.iter().map(|end| end.at_ms).collect();
    only_process.then_some((entries[start].index, ends_ms))
}

/// Returns true if the only faults since `OWNERSHIP_SETTLE_MS` before `at_ms` were process starts and
/// exits.
fn is_calm(world: &World<'_>, at_ms: u64) -> bool {
    let lasts_ms = |entry: &Entry| match entry.fault {
        Fault::Stall { for_ms } | Fault::Network { for_ms, .. } => for_ms,
        _ => 0,
    };
    world.ledger.entries().iter().all(|entry| {
        let process = matches!(entry.fault, Fault::ProcessKill | Fault::Stopped | Fault::Started);
        process || entry.at_ms.saturating_add(lasts_ms(entry)) + OWNERSHIP_SETTLE_MS < at_ms
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::promise::Flush;
    use crate::testing::{Run, queue};

    fn commit(run: &mut Run, offset: u64) -> usize {
        let offset = QueueOffset(offset);
        run.event(What::Committed { group: "g".into(), queue: queue(), offset })
    }

    fn begin(run: &mut Run, to: u64) -> usize {
        let (group, consumer, to) = ("g".into(), "c.0.0".into(), QueueOffset(to));
        run.event(What::Rewound { group, consumer, queue: queue(), to })
    }

    /// Commits offset 5, then commits 7 just before the broker exits with `end` and restarts.
    fn restarted(end: Fault) -> (Run, usize) {
        let mut run = Run::new(CommitSurvivesRestart::default(), Flush::Sync);
        let old = commit(&mut run, 5);
        run.pass(PERSIST_MS_MAX);
        commit(&mut run, 7);
        run.fault(end);
        run.fault(Fault::Started);
        (run, old)
    }

    #[test]
    fn resuming_at_the_persisted_offset_passes_and_power_loss_is_skipped() {
        let (mut run, _) = restarted(Fault::ProcessKill);
        begin(&mut run, 5);
        begin(&mut run, 0);
        run.assert_green();
        let (mut run, _) = restarted(Fault::PowerLoss);
        begin(&mut run, 0);
        run.assert_no_violation();
    }

    /// Regression test for scenario `retention`, seed 5103: nothing was committed between the two
    /// restarts.
    #[test]
    fn commit_just_before_a_kill_is_not_required_after_later_restarts() {
        let mut run = Run::new(CommitSurvivesRestart::default(), Flush::Sync);
        commit(&mut run, 5);
        for _ in 0..2 {
            run.fault(Fault::ProcessKill);
            run.fault(Fault::Started);
            run.pass(2 * PERSIST_MS_MAX);
        }
        begin(&mut run, 4);
        run.assert_no_violation();
    }

    #[test]
    fn resuming_before_a_persisted_commit_fails() {
        let (mut run, old) = restarted(Fault::ProcessKill);
        let event = begin(&mut run, 4);
        run.assert_red(&[old, event]);
    }
}

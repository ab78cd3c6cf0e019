//! T1: a message whose commit was acknowledged is delivered.

use std::collections::{BTreeMap, BTreeSet};

use super::decisions::Decisions;
use super::whole;
use crate::data_loss::may_lose_data;
use crate::disk::{Delayed, NodeDisk};
use crate::history::{Event, What};
use crate::identity::Identity;
use crate::invariant::{Claim, Found, Invariant};
use crate::ledger::{Entry, Fault};
use crate::world::World;

/// How long before the groups drained a message must have been in its queue, in ms. The drain check
/// queries the queues one at a time, so it can miss a newer message.
const BEFORE_MS: u64 = 60_000;

/// Checks invariant T1; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct CommitIsDelivered {
    decisions: Decisions,
    /// The messages that each group processed or failed on. R7 checks the retries of failed
    /// messages.
    had: BTreeSet<(String, Identity)>,
    drained_ms: Option<u64>,
}

const CLAIM: Claim = Claim {
    id: "T1",
    sentence: "At the end of the run, a message whose commit was acknowledged as effective is in \
               the log, and every group that was subscribed when it was sent has received it.",
    source: "at-least-once delivery; RocketMQ #8158: a commit after several transaction checks has \
             no effect",
    limits: "Covers brokers whose log lost nothing. A message with a delay only has to be pending \
             or delivered. An offset reset may skip a message.",
};

impl Invariant for CommitIsDelivered {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, _world: &World<'_>, event: &Event, _found: &mut Found) {
        self.decisions.note(event);
        match &event.what {
            What::Processed { group, id, .. } | What::Failed { group, id, .. } => {
                self.had.insert((group.clone(), *id));
            }
            What::Drained => self.drained_ms = Some(event.at_ms),
            _ => {}
        }
    }

    fn when_quiet(&mut self, world: &World<'_>, disks: &[NodeDisk], found: &mut Found) {
        // For each topic and message, whether it was stored early enough that every group must have
        // received it.
        let mut there: BTreeMap<(&str, Identity), bool> = BTreeMap::new();
        let mut waiting = BTreeSet::new();
        for disk in disks {
            let until_ms =
                self.drained_ms.zip(disk.clock_ms).map_or(0, |(drained_ms, clock_ms)| {
                    clock_ms.saturating_sub(world.now_ms() - drained_ms + BEFORE_MS)
                });
            for record in &disk.log.records {
                let Some(id) = record.id else { continue };
                there.insert((&record.topic, id), record.store_timestamp < until_ms);
            }
            let later = Delayed::of(&disk.log);
            waiting.extend(later.undelivered().filter_map(|waiting| waiting.record.id));
        }
        let is_deletion = |fault: &Fault| matches!(fault, Fault::Deleted(_));
        for (id, standing) in &self.decisions.standing {
            let Some(sent) = whole(world, *id) else { continue };
            let Some(decision) = standing.iter().find(|decision| decision.commits) else {
                continue;
            };
            let Some(placed) = sent.placed() else { continue };
            if world.has_struck(&placed.queue, is_deletion) || !world.is_served(&placed.queue) {
                continue;
            }
            let is_early = there.get(&(sent.topic.as_str(), *id)).copied();
            found.check(
                is_early.is_some() || waiting.contains(id),
                [sent.started, decision.event],
                || format!("{id} was committed, but is not in {}", sent.topic),
            );
            // After a loss, a new message reuses the offset, and groups may already be past it.
            let copies = world.copies_of(&placed.queue);
            let of_it = |at: &&Entry| copies.iter().any(|copy| copy.node == at.node);
            let mut faults = world.ledger.entries().iter().filter(of_it);
            if is_early != Some(true) || faults.any(|at| may_lose_data(world, at)) {
                continue;
            }
            for event in &world.history.events()[..sent.started] {
                let What::Subscribed { group, topic, tags } = &event.what else { continue };
                let tag = sent.tag.as_ref();
                let fits = tags.as_ref().is_none_or(|t| tag.is_some_and(|tag| t.contains(tag)));
                if *topic != sent.topic || !fits {
                    continue;
                }
                let mut records = disks.iter().flat_map(|disk| &disk.log.records);
                let had = self.had.contains(&(group.clone(), *id))
                    || records.any(|it| {
                        let queue = (it.topic.as_str(), it.queue_id);
                        it.id == Some(*id)
                            && world.history.is_reset_past(group, queue, it.queue_offset)
                    });
                let events = [event.index, sent.started, decision.event];
                found.check(had, events, || {
                    format!("{group} never received the committed message {id}")
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::half_log::HalfLog;
    use crate::promise::Flush;
    use crate::testing::Run;

    /// Returns a run with an acknowledged commit. `is_there` is whether the log contains the
    /// message, and `had` is whether the group received it.
    fn committed(is_there: bool, had: bool, fault: Option<Fault>) -> (Run, [usize; 3]) {
        let mut run = Run::new(CommitIsDelivered::default(), Flush::Sync);
        let (group, topic) = ("g".to_owned(), "t".to_owned());
        let subscribed = run.event(What::Subscribed { group: group.clone(), topic, tags: None });
        let (id, began) = run.half(0);
        let decided = run.event(What::Decided { id, commits: true, is_first: true });
        if had {
            run.event(What::Processed { group, consumer: "c".into(), id });
        }
        run.pass(100_000);
        run.event(What::Drained);
        fault.into_iter().for_each(|fault| run.fault(fault));
        let mut log = HalfLog::default();
        let half = log.half(0, 1_000);
        if is_there {
            log.commit(half, 1_000);
        }
        run.quiet(&[log.disk().at_ms(run.now_ms())]);
        (run, [subscribed, began, decided])
    }

    #[test]
    fn delivered_commit_and_excused_loss_pass() {
        committed(true, true, None).0.assert_green();
        let lost = committed(false, false, Some(Fault::PagesEvicted));
        lost.0.assert_no_violation();
    }

    #[test]
    fn missing_or_undelivered_commit_fails() {
        let (run, [_, began, decided]) = committed(false, true, None);
        run.assert_red(&[began, decided]);
        let (run, events) = committed(true, false, None);
        run.assert_red(&events);
    }

    #[test]
    fn promotion_excuses_a_lost_commit_only_with_asynchronous_replication() {
        for is_sync in [false, true] {
            let pair = if is_sync { Run::pair_in_sync } else { Run::pair };
            let mut run = pair(CommitIsDelivered::default());
            let (id, _) = run.half(0);
            run.event(What::Decided { id, commits: true, is_first: true });
            run.fault_on("slave", Fault::Leads { held_to: 1 << 20 });
            run.quiet(&[HalfLog::default().disk()]);
            assert_eq!(run.has_violation(), is_sync);
        }
    }
}

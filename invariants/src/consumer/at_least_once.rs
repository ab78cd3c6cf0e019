//! C3: every consumer group processes every guaranteed message at least once.

use std::collections::BTreeSet;

use crate::disk::NodeDisk;
use crate::history::{Event, Kind, Sent, What};
use crate::identity::Identity;
use crate::invariant::{Claim, Found, Invariant};
use crate::outcome::Class;
use crate::world::{Recovery, World};

use crate::reused_offset::{ObservedQueues, Truncations};

/// Checks invariant C3; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct AtLeastOnce {
    processed: BTreeSet<(String, Identity)>,
    cuts: Truncations,
}

const CLAIM: Claim = Claim {
    id: "C3",
    sentence: "At the end of the run, every group has processed every guaranteed OK message that \
               was sent after it subscribed.",
    source: "at-least-once delivery; Jepsen's unseen",
    limits: "Covers plain messages. Skips messages below an offset reset, on a node that is down \
             at the end, or for a group that unsubscribed. Also skips a message whose offset was \
             reused after a power failure, page eviction after a failed fsync, truncation of a \
             corrupt log, or corruption of both a queue entry and its record. R7 checks messages \
             that were sent back for retry.",
};

impl Invariant for AtLeastOnce {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, _world: &World<'_>, event: &Event, _found: &mut Found) {
        // R7 checks messages that were sent back to the broker for retry.
        if let What::Processed { group, id, .. } | What::HandedBack { group, id, .. } = &event.what
        {
            self.processed.insert((group.clone(), *id));
        }
    }

    fn on_recovery(&mut self, world: &World<'_>, recovery: &Recovery, _found: &mut Found) {
        self.cuts.note(world, recovery);
    }

    fn when_quiet(&mut self, world: &World<'_>, _disks: &[NodeDisk], found: &mut Found) {
        let left = |event: &Event, group: &String, topic: &String| {
            let rest = &world.history.events()[event.index..];
            rest.iter().any(|later| {
                matches!(&later.what, What::Unsubscribed { group: g, topic: t }
                    if (g, t) == (group, topic))
            })
        };
        let reach = ObservedQueues::of(world.history.events(), &self.cuts);
        for event in world.history.events() {
            let What::Subscribed { group, topic, tags } = &event.what else { continue };
            if left(event, group, topic) {
                continue;
            }
            let wants = |sent: &&Sent| {
                let tag = sent.tag.as_ref();
                let fits = tags.as_ref().is_none_or(|tags| tag.is_some_and(|t| tags.contains(t)));
                sent.started > event.index && sent.topic == *topic && fits && is_owed(world, sent)
            };
            let owed = world.history.all_sent().filter(wants);
            for sent in owed.filter(|sent| reach.excuse(world, sent).is_none()) {
                let is_done = self.processed.contains(&(group.clone(), sent.id));
                if !is_done && world.history.is_passed_over(group, sent) {
                    continue;
                }
                let events = sent.indices().into_iter().chain([event.index]);
                found.check(is_done, events, || format!("{group} never processed {}", sent.id));
            }
        }
    }
}

/// Returns true if the message is guaranteed and its broker is running, so it can still be
/// delivered.
fn is_owed(world: &World<'_>, sent: &Sent) -> bool {
    let is_up = sent.placed().is_some_and(|placed| world.is_served(&placed.queue));
    sent.kind == Kind::Plain && sent.class() == Class::Ok && is_up && world.owed(sent).is_must()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Outcome;
    use crate::ledger::Fault;
    use crate::promise::Flush;
    use crate::testing::{Run, disk, queue};
    use message::QueueOffset;

    fn subscribed(tags: Option<&str>) -> (Run, usize) {
        let mut run = Run::new(AtLeastOnce::default(), Flush::Sync);
        let tags = tags.map(|tag| vec![tag.to_owned()]);
        let (group, topic) = ("g".to_owned(), "t".to_owned());
        let event = run.event(What::Subscribed { group, topic, tags });
        (run, event)
    }

    fn processed(run: &mut Run, id: Identity) {
        run.event(What::Processed { group: "g".into(), consumer: "c".into(), id });
    }

    #[test]
    fn processing_every_guaranteed_message_passes() {
        let mut run = Run::new(AtLeastOnce::default(), Flush::Sync);
        run.send(9, 0);
        let (group, topic) = ("g".to_owned(), "t".to_owned());
        run.event(What::Subscribed { group, topic, tags: None });
        let a = run.send(0, 1);
        let unknown = run.begin(1);
        run.end(unknown, Outcome::Unknown);
        processed(&mut run, a);
        run.quiet(&[]);
        run.assert_green();
    }

    /// Regression test for scenario `misdirected_write`, seeds 634476 and 701057.
    #[test]
    fn offset_reused_after_truncation_of_a_corrupt_log_is_excused() {
        let path = "store/commitlog/00000000000000000000".to_owned();
        let damage = Fault::Misdirected { path, offset: 0, len: 4_096 };
        for (damage, is_cut, is_owed) in
            [(Some(damage.clone()), true, false), (Some(damage), false, true), (None, true, true)]
        {
            let (mut run, subscribed) = subscribed(None);
            let before = run.send(0, 0);
            processed(&mut run, before);
            if let Some(damage) = damage {
                run.fault(damage);
            }
            let left = [Identity::new(7, 7, 0)];
            let after = disk(if is_cut { &[] } else { &left });
            run.restart(Fault::PowerLoss, disk(&left), after);
            run.send(1, 0);
            let c = run.send(2, 1);
            processed(&mut run, c);
            run.quiet(&[]);
            if is_owed {
                run.assert_red(&[subscribed, 4, 5]);
            } else {
                run.assert_green();
            }
        }
    }

    #[test]
    fn offset_reused_after_a_power_failure_is_excused() {
        let failed = || Fault::SyncError { path: "commitlog/00000000000000000000".into() };
        let rots = |of: &str| Fault::BitRot { path: format!("{of}/{:020}", 0), offset: 9, len: 1 };
        let (log_rots, entry_rots) = (|| rots("commitlog"), || rots("consumequeue/t/0"));
        for (flush, faults, is_owed) in [
            (Flush::Async, vec![Fault::PowerLoss], false),
            (Flush::Async, vec![Fault::ProcessKill], true),
            (Flush::Async, vec![failed(), Fault::ProcessKill, Fault::PagesEvicted], false),
            (Flush::Async, vec![Fault::ProcessKill, Fault::PagesEvicted], true),
            (Flush::Sync, vec![failed(), Fault::ProcessKill, Fault::PagesEvicted], true),
            (Flush::Sync, vec![Fault::PowerLoss], true),
            (Flush::Sync, vec![entry_rots(), log_rots(), Fault::ProcessKill], false),
            (Flush::Sync, vec![entry_rots(), Fault::ProcessKill], true),
            (Flush::Sync, vec![log_rots(), Fault::ProcessKill], true),
        ] {
            let mut run = Run::new(AtLeastOnce::default(), flush);
            let (group, topic) = ("g".to_owned(), "t".to_owned());
            let event = run.event(What::Subscribed { group, topic, tags: None });
            let a = run.send(0, 0);
            processed(&mut run, a);
            faults.into_iter().for_each(|fault| run.fault(fault));
            run.fault(Fault::Started);
            run.send(1, 0);
            let c = run.send(2, 1);
            processed(&mut run, c);
            run.quiet(&[]);
            if is_owed {
                run.assert_red(&[event, 4, 5]);
            } else {
                run.assert_green();
            }
        }
    }

    #[test]
    fn unprocessed_message_fails() {
        let (mut run, event) = subscribed(Some("x"));
        let a = run.send(0, 0);
        run.send(1, 1);
        processed(&mut run, a);
        run.quiet(&[]);
        run.assert_red(&[event, 3, 4]);
    }

    #[test]
    fn reset_tag_filter_and_stopped_broker_excuse_a_message() {
        let (mut run, _) = subscribed(None);
        let (_, b) = (run.send(0, 0), run.send(1, 1));
        processed(&mut run, b);
        run.event(What::Reset { group: "g".into(), queue: queue(), to: QueueOffset(1) });
        run.quiet(&[]);
        run.assert_green();
        for down in [false, true] {
            let (mut run, _) = subscribed(Some(if down { "x" } else { "y" }));
            run.send(0, 0);
            if down {
                run.fault(Fault::ProcessKill);
            }
            run.quiet(&[]);
            run.assert_no_violation();
        }
    }

    #[test]
    fn promotion_during_a_send_excuses_only_a_reused_offset() {
        use crate::testing::{address, placed};
        for offset in [0, 1] {
            let mut run = Run::pair(AtLeastOnce::default());
            run.event(What::Subscribed { group: "g".into(), topic: "t".into(), tags: None });
            run.send(0, 0);
            let waiting = run.begin(1);
            run.fault_on("slave", crate::ledger::Fault::Leads { held_to: address(0) });
            run.end(waiting, crate::history::Outcome::Ok(placed(offset)));
            run.quiet(&[]);
            assert_eq!(run.has_violation(), offset == 1);
        }
    }
}

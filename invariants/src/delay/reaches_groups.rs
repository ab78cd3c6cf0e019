//! Y10: a delivered delayed message reaches every subscribed group.

use std::collections::BTreeSet;

use crate::data_loss::{lacks_read_message, may_lose_data};
use crate::disk::{Delayed, NodeDisk};
use crate::history::{Event, Kind, What};
use crate::identity::Identity;
use crate::invariant::{Claim, Found, Invariant};
use crate::world::World;

/// How long before the groups drained a message must have been in its queue, in ms. The drain check
/// queries the queues one at a time, so it can miss a newer message.
const BEFORE_MS: u64 = 60_000;

/// Checks invariant Y10; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct ReachesGroups {
    /// The messages that each group processed or failed on. R7 checks the retries of failed
    /// messages.
    had: BTreeSet<(String, Identity)>,
    drained_ms: Option<u64>,
}

const CLAIM: Claim = Claim {
    id: "Y10",
    sentence: "At the end of the run, a delayed message that was delivered to its topic has \
               reached every group that was subscribed when it was sent.",
    source: "at-least-once delivery; RocketMQ #7927: delivery is abandoned after four attempts",
    limits: "Covers brokers whose leaders lost nothing, because a group may already be past an \
             offset that is reused after a loss. An offset reset may skip a message. \
             Y8 checks that the message is delivered to its \
             topic.",
};

impl Invariant for ReachesGroups {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, _world: &World<'_>, event: &Event, _found: &mut Found) {
        match &event.what {
            What::Processed { group, id, .. } | What::Failed { group, id, .. } => {
                self.had.insert((group.clone(), *id));
            }
            What::Drained => self.drained_ms = Some(event.at_ms),
            _ => {}
        }
    }

    fn when_quiet(&mut self, world: &World<'_>, disks: &[NodeDisk], found: &mut Found) {
        let Some(drained_ms) = self.drained_ms else { return };
        for disk in disks {
            let Some(clock_ms) = world.clock_at(disk, drained_ms) else { continue };
            // A slave replicates the offsets that its master reused after a loss.
            let mut faults = world.ledger.of(&disk.node).chain(world.faults_of_writers(&disk.node));
            let has_lost =
                faults.any(|it| may_lose_data(world, it) || lacks_read_message(world, it));
            let is_down = world.ledger.down(&disk.node).is_some();
            if is_down || has_lost || !world.has_delivery_clock(&disk.node) {
                continue;
            }
            let until_ms = clock_ms.saturating_sub(BEFORE_MS);
            for (_, record) in Delayed::of(&disk.log).made {
                let sent = record.id.and_then(|id| world.history.sent(id));
                let is_late = record.store_timestamp > until_ms;
                let Some(sent) = sent.filter(|sent| !is_late && sent.topic == record.topic) else {
                    continue;
                };
                for event in &world.history.events()[..sent.started] {
                    let What::Subscribed { group, topic, tags } = &event.what else { continue };
                    let tag = sent.tag.as_ref();
                    let fits = tags.as_ref().is_none_or(|t| tag.is_some_and(|tag| t.contains(tag)));
                    if *topic != sent.topic || !fits || !matches!(sent.kind, Kind::Delayed(_)) {
                        continue;
                    }
                    let queue = (record.topic.as_str(), record.queue_id);
                    let had = self.had.contains(&(group.clone(), sent.id))
                        || world.history.is_reset_past(group, queue, record.queue_offset);
                    let events = sent.indices().into_iter().chain([event.index]);
                    found.check(had, events, || format!("{group} never received {}", sent.id));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delayed_log::{DelayedLog, Put};
    use crate::due::Delay;
    use crate::ledger::Fault;
    use crate::testing::{Run, address, message, seen};

    fn drained(had: bool, fault: Option<Fault>) -> (Run, [usize; 2]) {
        drained_after(had, |run| fault.into_iter().for_each(|fault| run.fault(fault)))
    }

    fn drained_after(had: bool, last_step: impl FnOnce(&mut Run)) -> (Run, [usize; 2]) {
        let mut run = Run::pair(ReachesGroups::default());
        let (group, topic) = ("g".to_owned(), "t".to_owned());
        let subscribed = run.event(What::Subscribed { group: group.clone(), topic, tags: None });
        let id = Identity::new(1, 0, 0);
        let began = run.event(What::send_started(&message(id), Kind::Delayed(Delay::Level(1))));
        if had {
            run.event(What::Processed { group, consumer: "c".into(), id });
        }
        run.pass(100_000);
        run.event(What::Drained);
        last_step(&mut run);
        let mut log = DelayedLog::default();
        let of = log.put(Put::level(0, 1, 1_000));
        log.put(Put { made_of: Some(of), ..Put::plain(0, 2_000) });
        run.quiet(&[log.disk().at_ms(run.now_ms())]);
        (run, [subscribed, began])
    }

    #[test]
    fn received_or_lost_message_passes() {
        drained(true, None).0.assert_green();
        drained(false, Some(Fault::DiskLost)).0.assert_no_violation();
    }

    #[test]
    fn message_that_a_group_never_received_fails() {
        let (run, events) = drained(false, None);
        run.assert_red(&events);
    }

    #[test]
    fn data_loss_on_a_slave_that_never_leads_excuses_nothing() {
        let (run, events) = drained_after(false, |run| run.fault_on("slave", Fault::DiskLost));
        run.assert_red(&events);
    }

    #[test]
    fn reset_excuses_only_the_messages_that_it_skips() {
        let reset_to = |offset| {
            let (group, queue) = ("g".to_owned(), crate::testing::queue());
            let reset = What::Reset { group, queue, to: message::QueueOffset(offset) };
            drained_after(false, |run| _ = run.event(reset))
        };
        reset_to(1).0.assert_green();
        let (run, events) = reset_to(0);
        run.assert_red(&events);
    }

    #[test]
    fn promotion_excuses_a_miss_only_if_the_slave_lacks_a_message_that_was_read() {
        for (held_to, is_violation) in [(address(1), false), (address(2), true)] {
            let (run, _) = drained_after(false, |run| {
                let id = run.send(1, 1);
                run.deliver(seen(id, 1));
                run.fault_on("slave", Fault::Leads { held_to });
            });
            assert_eq!(run.has_violation(), is_violation);
        }
    }
}

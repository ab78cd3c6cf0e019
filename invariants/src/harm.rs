//! Measures degradation that no invariant forbids, such as redeliveries, queues without an owner,
//! and sends without a response. A single run proves nothing, so the CI gate sums each metric over
//! all runs and compares it with a budget.

use std::collections::{BTreeMap, BTreeSet};

use message::MessageQueue;

use crate::history::What;
use crate::ledger::Fault;
use crate::outcome::Class;
use crate::world::World;

/// Returns the value of each degradation metric for a run.
pub fn of(world: &World<'_>) -> BTreeMap<&'static str, u64> {
    let classes = |class| world.history.all_sent().filter(|sent| sent.class() == class).count();
    [
        ("delivered_again", delivered_again(world)),
        ("queue_without_owner_s", without_owner_ms(world) / 1_000),
        ("send_refused", classes(Class::Rejected) as u64),
        ("send_unanswered", classes(Class::Unknown) as u64),
        ("unserved_after_faults_s", unserved_ms(world) / 1_000),
    ]
    .into()
}

/// Returns the number of acknowledged messages that the durability guarantee no longer requires,
/// because a fault or retention may have removed them. No invariant would report their loss through
/// [`World::owed`], so a rising count means that the simulator checks less.
#[deprecated(note = "the reference model observes loss instead")]
#[expect(deprecated, reason = "this function is deprecated too")]
pub fn count_excused(world: &World<'_>) -> u64 {
    let acknowledged = world.history.all_sent().filter(|sent| sent.class() == Class::Ok);
    acknowledged.filter(|sent| !world.owed(sent).is_must()).count() as u64
}

/// Returns the number of deliveries of messages that the group had already processed.
fn delivered_again(world: &World<'_>) -> u64 {
    let (mut done, mut again) = (BTreeSet::new(), 0);
    for event in world.history.events() {
        match &event.what {
            What::Processed { group, id, .. } => {
                done.insert((group, *id));
            }
            What::Delivered { group, seen, .. } => {
                again += u64::from(seen.id.is_some_and(|id| done.contains(&(group, id))));
            }
            _ => {}
        }
    }
    again
}

/// Returns the time until sends succeeded again after all faults were healed, in ms, summed over
/// all topics and queues.
fn unserved_ms(world: &World<'_>) -> u64 {
    let waits = world.history.events().iter().map(|event| match event.what {
        What::Probed { started_ms, .. } => event.at_ms.saturating_sub(started_ms),
        _ => 0,
    });
    waits.sum()
}

/// A change in the queue assignment of a consumer's node.
struct AssignmentChange<'a> {
    at_ms: u64,
    node: &'a str,
    /// The queues that the consumer now owns, or `None` if it has left the group or died.
    queues: Option<&'a [MessageQueue]>,
}

/// Returns the time for which non-empty queues had no owner in a group with running consumers, in
/// ms, summed over all queues and groups.
fn without_owner_ms(world: &World<'_>) -> u64 {
    let mut turns: BTreeMap<&str, Vec<AssignmentChange<'_>>> = BTreeMap::new();
    let mut topics: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    let mut end_ms = world.now_ms();
    // A consumer that leaves records an empty assignment as its last event.
    let mut last: BTreeMap<&str, usize> = BTreeMap::new();
    for event in world.history.events() {
        if let What::Rebalanced { consumer, .. } = &event.what {
            last.insert(consumer, event.index);
        }
    }
    for event in world.history.events() {
        match &event.what {
            What::Subscribed { group, topic, .. } => {
                topics.entry(group).or_default().insert(topic);
            }
            What::Rebalanced { group, consumer, queues } => {
                let node = consumer.split('.').next().unwrap_or(consumer);
                let has_left = queues.is_empty() && last[consumer.as_str()] == event.index;
                let queues = (!has_left).then_some(&queues[..]);
                let turn = AssignmentChange { at_ms: event.at_ms, node, queues };
                turns.entry(group).or_default().push(turn);
            }
            What::Drained => end_ms = event.at_ms,
            _ => {}
        }
    }
    let ends = |fault: &Fault| fault.ends() || *fault == Fault::GaveUp;
    let deaths: Vec<_> = world.ledger.entries().iter().filter(|entry| ends(&entry.fault)).collect();
    // The time at which each queue received its first message.
    let mut stored: BTreeMap<&MessageQueue, u64> = BTreeMap::new();
    for sent in world.history.all_sent().filter(|sent| sent.class() == Class::Ok) {
        let (Some(placed), Some(ended)) = (sent.placed(), &sent.ended) else { continue };
        let first_ms = stored.entry(&placed.queue).or_insert(u64::MAX);
        *first_ms = ended.at_ms.min(*first_ms);
    }
    stored.retain(|queue, _| !world.history.is_decommissioned(&queue.broker_name));
    let mut sum_ms = 0;
    for (group, mut turns) in turns {
        let members: BTreeSet<&str> = turns.iter().map(|turn| turn.node).collect();
        let dead = deaths.iter().filter(|entry| members.contains(entry.node.as_str()));
        turns.extend(dead.map(|entry| AssignmentChange {
            at_ms: entry.at_ms,
            node: &entry.node,
            queues: None,
        }));
        turns.sort_by_key(|turn| turn.at_ms);
        let mine = topics.get(group);
        let wanted: Vec<(&MessageQueue, u64)> = stored
            .iter()
            .filter(|(queue, _)| mine.is_some_and(|topics| topics.contains(queue.topic.as_str())))
            .map(|(queue, first_ms)| (*queue, *first_ms))
            .collect();
        let mut owned: BTreeMap<&str, &[MessageQueue]> = BTreeMap::new();
        for (at, turn) in turns.iter().enumerate() {
            match turn.queues {
                Some(queues) => owned.insert(turn.node, queues),
                None => owned.remove(turn.node),
            };
            let until_ms = turns.get(at + 1).map_or(end_ms, |next| next.at_ms).min(end_ms);
            let owners: BTreeSet<&MessageQueue> =
                owned.values().flat_map(|queues| queues.iter()).collect();
            if !owned.is_empty() {
                let idle = wanted.iter().filter(|(queue, _)| !owners.contains(queue));
                let waits = idle.map(|(_, from)| until_ms.saturating_sub(turn.at_ms.max(*from)));
                sum_ms += waits.sum::<u64>();
            }
        }
    }
    sum_ms
}

#[cfg(test)]
#[expect(deprecated, reason = "a test covers the deprecated count")]
mod tests {
    use super::*;
    use crate::promise::Flush;
    use crate::testing::{Run, queue, seen};

    fn harm(run: &Run, kind: &str) -> u64 {
        run.with_world(of)[kind]
    }

    fn told(run: &mut Run, consumer: &str, queues: &[MessageQueue]) {
        let (group, consumer, queues) = ("g".into(), consumer.into(), queues.to_vec());
        run.event(What::Rebalanced { group, consumer, queues });
    }

    #[test]
    fn only_deliveries_after_processing_count_as_redeliveries() {
        let mut run = Run::idle(Flush::Sync);
        let id = run.send(0, 0);
        run.deliver(seen(id, 0));
        run.deliver(seen(id, 0));
        assert_eq!(harm(&run, "delivered_again"), 0);
        run.event(What::Processed { group: "g".into(), consumer: "c".into(), id });
        run.deliver(seen(id, 0));
        assert_eq!(harm(&run, "delivered_again"), 1);
    }

    #[test]
    fn only_acknowledged_messages_that_a_fault_may_have_removed_are_excused() {
        let mut run = Run::idle(Flush::Async);
        run.send(0, 0);
        run.pass(60_000);
        run.send(1, 1);
        run.begin(2);
        assert_eq!(run.with_world(count_excused), 0);
        run.fault(Fault::PowerLoss);
        assert_eq!(run.with_world(count_excused), 1);
    }

    #[test]
    fn unowned_time_counts_only_while_the_group_has_consumers() {
        let mut run = Run::idle(Flush::Sync);
        run.event(What::Subscribed { group: "g".into(), topic: "t".into(), tags: None });
        run.send(0, 0);
        run.pass(60_000);
        told(&mut run, "a.0.0", &[queue()]);
        run.pass(60_000);
        told(&mut run, "a.0.0", &[]);
        run.pass(5_000);
        told(&mut run, "b.0.0", &[queue()]);
        run.pass(60_000);
        told(&mut run, "a.0.0", &[]);
        told(&mut run, "b.0.0", &[]);
        run.pass(60_000);
        run.event(What::Drained);
        run.pass(60_000);
        assert_eq!(harm(&run, "queue_without_owner_s"), 5);
    }
}

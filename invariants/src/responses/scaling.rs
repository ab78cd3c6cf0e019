//! Adding and retiring a broker name loses no message.

use std::collections::BTreeSet;

use super::consumption::Groups;
use crate::disk::{Delayed, Halves, Record};
use crate::history::{ClusterOp, What};
use crate::invariant::{Claim, Found, Rule};
use crate::model::{Log, Model};

pub(super) const RULES: &[Rule] =
    &[Rule(&DECOMMISSION, decommission_loses_nothing), Rule(&JOIN, added_queue_starts_at_zero)];

const DECOMMISSION: Claim = Claim {
    id: "K3",
    sentence: "When a decommission succeeds, the broker's messages are consumed, its transactions \
        are resolved, and its delayed messages, retries and dead letters are on another broker.",
    source: "the operator may delete the broker's disks afterwards",
    limits: "Has the limits of C3. Y8 and C3 check that the moved messages are delivered.",
};

fn decommission_loses_nothing(model: &Model<'_>, found: &mut Found) {
    for (event, op, _) in model.history.cluster_ops() {
        let ClusterOp::Decommissioned(name) = op else { continue };
        let (log, mut groups) = (model.log(name), Groups::default());
        model.history.events()[..event.index].iter().for_each(|event| groups.apply(event));
        for written in log.queues.values().flatten() {
            groups.check_finished((model, log), written, event.at_ms, found);
        }
        let pending = Vec::from_iter(Halves::of(&log.complete.log).undecided().map(|it| it.id));
        found.check(pending.is_empty(), [event.index], || {
            format!("{name} has the pending transactions {pending:?}")
        });
        for record in records_to_move(model, log, event.at_ms) {
            let is_moved = model.logs.iter().filter(|other| other.name != name).any(|other| {
                let mut copies = other.tree.records.iter().filter(|it| it.record.id == record.id);
                copies
                    .any(|it| it.record.is_copy_of(record) && other.meets(it, other.acknowledged()))
            });
            found.check(is_moved, [event.index], || {
                let Record { id, topic, address, .. } = record;
                format!("no other broker has {id:?}, which {name} has in {topic} at {address}")
            });
        }
    }
}

/// Returns the dead letters that were retained at `at_ms`, and the delayed messages that were neither
/// delivered nor recalled by their producer.
fn records_to_move<'a>(model: &Model<'_>, log: &'a Log<'_>, at_ms: u64) -> Vec<&'a Record> {
    let Delayed { mut waiting, made, .. } = Delayed::of(&log.complete.log);
    for (source, _) in made {
        waiting.remove(&source);
    }
    for event in model.history.events() {
        if let What::Recalled { id, .. } = event.what {
            waiting.retain(|_, it| it.record.id != Some(id));
        }
    }
    let dead = log
        .kept
        .iter()
        .filter(|it| it.record.topic.starts_with("%DLQ%") && !log.is_trimmed(it, at_ms));
    dead.map(|it| &it.record).chain(waiting.values().map(|it| it.record)).collect()
}

const JOIN: Claim = Claim {
    id: "K4",
    sentence: "A group that had an offset for a topic before a broker joined skips no message in \
        that broker's queues.",
    source: "a group without an offset starts at the end of a queue",
    limits: "Covers push consumers. A1 covers the queues that are added on one broker, and POP.",
};

fn added_queue_starts_at_zero(model: &Model<'_>, found: &mut Found) {
    for (join, op, (joined_ms, _)) in model.history.cluster_ops() {
        let ClusterOp::Joined(name) = op else { continue };
        let (log, mut existing, mut started) = (model.log(name), BTreeSet::new(), BTreeSet::new());
        for event in model.history.events() {
            match &event.what {
                What::Committed { group, queue, .. } if event.at_ms < joined_ms => {
                    existing.insert((group, &queue.topic));
                }
                // An operator has chosen where the group starts.
                What::Reset { group, queue, .. } => _ = started.insert((group, queue)),
                What::Rewound { group, queue, to, .. }
                    if queue.broker_name == *name
                        && existing.contains(&(group, &queue.topic))
                        && started.insert((group, queue)) =>
                {
                    let mut skipped =
                        log.queue(queue).iter().filter(|it| it.record.queue_offset < to.0);
                    let is_valid = skipped.all(|it| log.is_trimmed(it, event.at_ms));
                    found.check(is_valid, [join.index, event.index], || {
                        format!("{group} started the added queue {queue} at offset {to}")
                    });
                }
                _ => {}
            }
        }
    }
}

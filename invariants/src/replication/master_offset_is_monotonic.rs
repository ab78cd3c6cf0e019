//! H3: a queue's maximum offset never decreases while its master is running.

use std::collections::BTreeMap;

use message::{MessageQueue, QueueOffset};

use crate::history::Event;
use crate::invariant::{Claim, Found, Invariant};
use crate::ledger::Fault;
use crate::world::{SETTLE_MS, World};

/// How long clients may keep using a stale route, in ms.
const ROUTE_MS: u64 = 60_000;

/// The maximum offset that a master last reported for a queue.
#[derive(Clone, Debug)]
struct ReportedMax {
    node: String,
    max: QueueOffset,
    from_ms: u64,
    at_ms: u64,
    event: usize,
}

/// Checks invariant H3; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct MasterOffsetIsMonotonic {
    told: BTreeMap<MessageQueue, ReportedMax>,
}

const CLAIM: Claim = Claim {
    id: "H3",
    sentence: "While a master is running, the maximum offset that it reports for a queue never \
               decreases, regardless of faults on its slaves.",
    source: "RocketMQ #6703, #6662: the confirmed offset moves backwards or too far ahead when \
             replicas join and leave",
    limits: "Covers replicated brokers when only their slaves had faults in the last minute. Other \
             faults may route a reader to a lagging slave.",
};

impl Invariant for MasterOffsetIsMonotonic {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, world: &World<'_>, event: &Event, found: &mut Found) {
        let Some(bounds) = event.what.bounds() else { return };
        let Some(max) = bounds.max.filter(|_| world.copies_of(bounds.queue).len() > 1) else {
            return;
        };
        let Some(master) = world.served_by(bounds.queue, event.at_ms) else { return };
        let now = ReportedMax {
            node: master.node.clone(),
            max,
            from_ms: bounds.started_ms,
            at_ms: event.at_ms,
            event: event.index,
        };
        let Some(before) = self.told.get(bounds.queue).cloned() else {
            self.told.insert(bounds.queue.clone(), now);
            return;
        };
        let is_after = before.at_ms < now.from_ms;
        if before.node == now.node && is_after && is_steady(world, bounds.queue, &before) {
            found.check(before.max <= max, [before.event, event.index], || {
                format!(
                    "the maximum offset of {} decreased from {} to {max} while {} was the master",
                    bounds.queue, before.max, now.node
                )
            });
        }
        if is_after || before.max < max {
            self.told.insert(bounds.queue.clone(), now);
        }
    }
}

/// Returns true if all faults since shortly before the response `told` affected only slaves of the
/// queue's broker.
fn is_steady(world: &World<'_>, queue: &MessageQueue, told: &ReportedMax) -> bool {
    let copies = world.copies_of(queue);
    let is_slave = |node: &str| node != told.node && copies.iter().any(|copy| copy.node == node);
    world.ledger.entries().iter().all(|entry| match entry.fault {
        Fault::Leads { .. } | Fault::SteppedDown { .. } => {
            entry.at_ms + SETTLE_MS < told.from_ms || !copies.iter().any(|it| it.node == entry.node)
        }
        Fault::Started => true,
        _ => is_slave(&entry.node) || entry.ends_ms().saturating_add(ROUTE_MS) < told.from_ms,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Asked, Question, What};
    use crate::testing::{Run, queue};

    fn ask(run: &mut Run, answer: u64) -> usize {
        let (started_ms, question) = (run.now_ms(), Question::Max);
        run.pass(1);
        let answer = QueueOffset(answer);
        run.event(What::Asked(Asked { started_ms, queue: queue(), question, answer }))
    }

    #[test]
    fn increase_and_decrease_after_a_master_crash_pass() {
        let mut run = Run::pair(MasterOffsetIsMonotonic::default());
        ask(&mut run, 5);
        run.pass(10);
        ask(&mut run, 7);
        run.pass(10);
        run.fault(Fault::PowerLoss);
        run.fault(Fault::Started);
        ask(&mut run, 3);
        run.assert_green();
    }

    #[test]
    fn decrease_while_the_master_runs_fails() {
        let mut run = Run::pair(MasterOffsetIsMonotonic::default());
        let before = ask(&mut run, 5);
        run.pass(10);
        let after = ask(&mut run, 4);
        run.assert_red(&[before, after]);
    }
}

//! R8: a popped message is invisible to the rest of its group until its lease expires.

use std::collections::BTreeMap;

use message::{MessageQueue, QueueOffset};

use crate::fault_free::Faults;
use crate::history::{Event, What};
use crate::invariant::{Claim, Found, Invariant};
use crate::model::Model;

/// The group, queue and offset that identify a popped message.
type Position = (String, MessageQueue, QueueOffset);

/// Checks invariant R8; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct LeaseIsExclusive {
    /// The current lease on each message: the consumer, the event index, and the request time and
    /// earliest expiry in ms.
    leases: BTreeMap<Position, (String, usize, u64, u64)>,
}

const CLAIM: Claim = Claim {
    id: "R8",
    sentence: "A popped message is not delivered to its group again during its invisible time, \
               unless its consumer releases it.",
    source: "RocketMQ 5's invisible time",
    limits: "Skipped after an offset reset or a clock fault. A legal truncation can remove the \
             lease.",
};

impl Invariant for LeaseIsExclusive {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_response(&mut self, model: &Model<'_>, event: &Event, found: &mut Found) {
        match &event.what {
            What::Leased { group, consumer, queue, offset, asked_ms, lasts_ms } => {
                let lease = (consumer.clone(), event.index, *asked_ms, asked_ms + lasts_ms);
                let place = (group.clone(), queue.clone(), *offset);
                let before = self.leases.insert(place, lease);
                let Some((first, began, since_ms, until_ms)) = before else { return };
                let request = (since_ms, model.history.events()[began].at_ms);
                // Responses can overtake each other, so either lease can be the earlier one.
                let earlier_grant = (since_ms.min(*asked_ms), request.1);
                if !model.keeps_reads(&queue.broker_name, earlier_grant)
                    || !model.clocks_hold(event.at_ms)
                {
                    return;
                }
                // A fault can delay a response until its lease has expired and been replaced.
                let is_delayed = !model.is_fault_free(Faults::All, (*asked_ms, event.at_ms));
                if is_delayed && asked_ms + lasts_ms <= request.1 {
                    return;
                }
                found.check(event.at_ms >= until_ms, [began, event.index], || {
                    format!(
                        "{consumer} received offset {offset} of {queue}, which is leased to \
                         {first} until {until_ms} ms"
                    )
                });
            }
            What::Released { group, queue, offset } => {
                self.leases.remove(&(group.clone(), queue.clone(), *offset));
            }
            What::Reset { group, queue, .. } => {
                self.leases.retain(|(of, at, _), _| (of, at) != (group, queue));
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::Fault;
    use crate::promise::Flush;
    use crate::testing::{Run, queue};

    fn pop(run: &mut Run, consumer: &str) -> usize {
        run.event(What::Leased {
            group: "g".into(),
            consumer: consumer.into(),
            queue: queue(),
            offset: QueueOffset(3),
            asked_ms: run.now_ms(),
            lasts_ms: 5_000,
        })
    }

    #[test]
    fn redelivery_after_expiry_release_or_a_truncation_passes() {
        let mut run = Run::new(LeaseIsExclusive::default(), Flush::Sync);
        pop(&mut run, "a");
        run.pass(5_000);
        pop(&mut run, "b");
        run.event(What::Released { group: "g".into(), queue: queue(), offset: QueueOffset(3) });
        pop(&mut run, "a");
        run.assert_green();
        let mut run = Run::new(LeaseIsExclusive::default(), Flush::Async);
        pop(&mut run, "a");
        run.lose_tail();
        pop(&mut run, "b");
        run.assert_no_violation();
    }

    #[test]
    fn delayed_response_passes_only_if_its_lease_may_have_been_truncated() {
        for is_asked_before_the_loss in [true, false] {
            let mut run = Run::new(LeaseIsExclusive::default(), Flush::Async);
            let before_loss_ms = run.now_ms();
            run.lose_tail();
            run.pass(1_000);
            let asked_ms = if is_asked_before_the_loss { before_loss_ms } else { run.now_ms() };
            pop(&mut run, "a");
            let (group, consumer, offset) = ("g".into(), "b".into(), QueueOffset(3));
            let lasts_ms = 5_000;
            run.event(What::Leased { group, consumer, queue: queue(), offset, asked_ms, lasts_ms });
            assert_eq!(run.has_violation(), !is_asked_before_the_loss);
        }
    }

    #[test]
    fn overlapping_leases_fail_despite_a_crash() {
        let mut run = Run::new(LeaseIsExclusive::default(), Flush::Sync);
        let first = pop(&mut run, "a");
        run.fault(Fault::PowerLoss);
        run.fault(Fault::Started);
        run.pass(4_000);
        let second = pop(&mut run, "b");
        run.assert_red(&[first, second]);
    }

    #[test]
    fn delayed_response_passes_only_if_its_lease_may_have_expired_first() {
        for (pause_ms, is_violation) in [(6_000, false), (4_000, true)] {
            let mut run = Run::new(LeaseIsExclusive::default(), Flush::Sync);
            let asked_ms = run.now_ms();
            run.fault_on("b", Fault::Stall { for_ms: pause_ms });
            run.pass(pause_ms);
            pop(&mut run, "a");
            let (group, consumer, offset) = ("g".into(), "b".into(), QueueOffset(3));
            let lasts_ms = 5_000;
            run.event(What::Leased { group, consumer, queue: queue(), offset, asked_ms, lasts_ms });
            assert_eq!(run.has_violation(), is_violation);
        }
    }
}

//! R9: an acknowledged popped message is not redelivered to its group.

use std::collections::BTreeMap;

use message::{MessageQueue, QueueOffset};

use crate::fault_free::Faults;
use crate::history::{Event, Outcome, What};
use crate::invariant::{Claim, Found, Invariant};
use crate::model::Model;

/// The group, queue and offset that identify a popped message.
type Position = (String, MessageQueue, QueueOffset);

/// Checks invariant R9; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct AckedIsNotRedelivered {
    /// The current lease on each message: the consumer, the request time, and the earliest expiry,
    /// in ms.
    leases: BTreeMap<Position, (String, u64, u64)>,
    /// The acknowledgements that arrived before their lease expired, and that no legal truncation
    /// has removed, with their event indexes and times in ms.
    done: BTreeMap<Position, (usize, u64)>,
    /// The start of the last send that each broker name acknowledged with its full guarantee, in ms.
    replicated_ms: BTreeMap<String, u64>,
}

const CLAIM: Claim = Claim {
    id: "R9",
    sentence: "A popped message that was acknowledged within its invisible time is never \
               redelivered to its group.",
    source: "RocketMQ 5's ACK_MESSAGE; #3787",
    limits: "Skipped after an offset reset. A legal truncation can remove the acknowledgement.",
};

impl AckedIsNotRedelivered {
    /// Returns true if no legal truncation removed an acknowledgement of `period`. A synchronous
    /// master waits for its slave only while that slave is in sync.
    fn is_kept(&self, model: &Model<'_>, broker_name: &str, period: (u64, u64)) -> bool {
        let is_in_sync = self.replicated_ms.get(broker_name).is_some_and(|since_ms| {
            model.is_fault_free(Faults::OnBroker(broker_name), (*since_ms, period.1))
        });
        if is_in_sync {
            model.keeps_changes(broker_name, period)
        } else {
            model.keeps_reads(broker_name, period)
        }
    }
}

impl Invariant for AckedIsNotRedelivered {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_response(&mut self, model: &Model<'_>, event: &Event, found: &mut Found) {
        match &event.what {
            What::Leased { group, consumer, queue, offset, asked_ms, lasts_ms } => {
                let place = (group.clone(), queue.clone(), *offset);
                let lease = (consumer.clone(), *asked_ms, asked_ms + lasts_ms);
                self.leases.insert(place.clone(), lease);
                let done = self.done.get(&place).filter(|(_, done_ms)| done_ms < asked_ms);
                let events = done.map(|(acknowledged, _)| *acknowledged);
                found.check(done.is_none(), events.into_iter().chain([event.index]), || {
                    format!(
                        "{group} acknowledged offset {offset} of {queue}, but received it again"
                    )
                });
            }
            What::Acknowledged { group, consumer, queue, offset } => {
                let place = (group.clone(), queue.clone(), *offset);
                // After its expiry, the lease may belong to a consumer that has not recorded it yet.
                let Some((owner, since_ms, until_ms)) = self.leases.get(&place) else { return };
                if owner == consumer
                    && event.at_ms < *until_ms
                    && model.clocks_hold(event.at_ms)
                    && self.is_kept(model, &queue.broker_name, (*since_ms, event.at_ms))
                {
                    self.done.insert(place, (event.index, event.at_ms));
                }
            }
            What::SendEnded { id, outcome: Outcome::Ok(placed) } => {
                if let Some(sent) = model.history.sent(*id).filter(|sent| sent.waits) {
                    self.replicated_ms.insert(placed.queue.broker_name.clone(), sent.started_ms);
                }
            }
            What::Released { group, queue, offset } => {
                self.leases.remove(&(group.clone(), queue.clone(), *offset));
            }
            What::Reset { group, queue, .. } => {
                self.done.retain(|(of, at, _), _| (of, at) != (group, queue));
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
    use crate::testing::{Run, disk, queue};

    fn pop(run: &mut Run) -> usize {
        let (group, consumer) = ("g".into(), "c".into());
        let (asked_ms, lasts_ms) = (run.now_ms(), 5_000);
        let offset = QueueOffset(3);
        run.event(What::Leased { group, consumer, queue: queue(), offset, asked_ms, lasts_ms })
    }

    fn acknowledge(run: &mut Run) -> usize {
        let (group, consumer, offset) = ("g".into(), "c".into(), QueueOffset(3));
        run.event(What::Acknowledged { group, consumer, queue: queue(), offset })
    }

    #[test]
    fn redelivery_after_a_late_acknowledgement_or_a_lost_disk_passes() {
        let mut run = Run::new(AckedIsNotRedelivered::default(), Flush::Sync);
        pop(&mut run);
        run.pass(5_000);
        acknowledge(&mut run);
        pop(&mut run);
        acknowledge(&mut run);
        run.fault(Fault::DiskLost);
        run.fault(Fault::Started);
        pop(&mut run);
        run.assert_green();
    }

    #[test]
    fn a_later_detachment_does_not_hide_the_promotion_that_lost_an_acknowledgement() {
        let mut run = Run::pair(AckedIsNotRedelivered::default());
        run.send(0, 0);
        pop(&mut run);
        acknowledge(&mut run);
        run.fault(Fault::ProcessKill);
        run.fault_on("slave", Fault::Leads { held_to: 0 });
        run.pass(9_000);
        run.fault(Fault::Started);
        let kept = run.send(1, 0);
        pop(&mut run);
        run.pass(9_000);
        run.detach("n");
        run.quiet(&[disk(&[kept])]);
        run.assert_green();
    }

    #[test]
    fn redelivery_after_a_timely_acknowledgement_fails_despite_a_crash() {
        let mut run = Run::new(AckedIsNotRedelivered::default(), Flush::Sync);
        pop(&mut run);
        let acknowledged = acknowledge(&mut run);
        run.fault(Fault::PowerLoss);
        run.fault(Fault::Started);
        run.pass(9_000);
        let again = pop(&mut run);
        run.assert_red(&[acknowledged, again]);
    }
}

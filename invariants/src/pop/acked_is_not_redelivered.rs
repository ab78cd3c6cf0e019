//! R9: an acknowledged popped message is not redelivered to its group.

use std::collections::BTreeMap;

use message::{MessageQueue, QueueOffset};

use crate::history::{Event, What};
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
    /// The acknowledgements that arrived before their lease expired, with their event indexes and
    /// the times of the lease request and of the response, in ms.
    done: BTreeMap<Position, (usize, (u64, u64))>,
}

const CLAIM: Claim = Claim {
    id: "R9",
    sentence: "A popped message that was acknowledged within its invisible time is never \
               redelivered to its group.",
    source: "RocketMQ 5's ACK_MESSAGE; #3787",
    limits: "Skipped after an offset reset. A legal truncation can remove the acknowledgement.",
};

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
                let done = self.done.get(&place).filter(|(_, request)| {
                    request.1 < *asked_ms && model.keeps_reads(&queue.broker_name, *request)
                });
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
                if owner == consumer && event.at_ms < *until_ms && model.clocks_hold(event.at_ms) {
                    self.done.insert(place, (event.index, (*since_ms, event.at_ms)));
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

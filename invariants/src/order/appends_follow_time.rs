//! O3: sends from different producers that do not overlap in time are stored in real-time order.

use message::MessageQueue;

use super::ack_order::AckOrder;
use crate::history::{Event, Sent};
use crate::invariant::{Claim, Found, Invariant};
use crate::world::World;

/// Checks invariant O3; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct AppendsFollowTime(AckOrder<MessageQueue>);

const CLAIM: Claim = Claim {
    id: "O3",
    sentence: "If message A was acknowledged before another producer started to send message B to \
               the same queue, A has a lower offset than B.",
    source: "linearizability of an append-only queue, which one pass over the sends can check",
    limits: "Covers plain messages whose response contained an offset. If the loss of A is \
             excused, its offset may be reused. B is skipped if it was sent with WAIT=false \
             and may be lost. O2 checks the order within one producer.",
};

impl Invariant for AppendsFollowTime {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, world: &World<'_>, event: &Event, found: &mut Found) {
        let by_queue = |sent: &Sent| Some(sent.placed()?.queue.clone());
        self.0.take((world, event, found), by_queue, |a, b| a.producer != b.producer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Kind, Outcome, What};
    use crate::identity::Identity;
    use crate::ledger::Fault;
    use crate::promise::Flush;
    use crate::testing::{Run, message, placed};

    /// Records a send by `producer` that is acknowledged with `offset`.
    fn send(run: &mut Run, producer: u32, offset: u64) {
        let id = begin(run, producer, offset);
        run.end(id, Outcome::Ok(placed(offset)));
    }

    fn begin(run: &mut Run, producer: u32, op: u64) -> Identity {
        let id = Identity::new(producer, op as u32, 0);
        run.event(What::send_started(&message(id), Kind::Plain));
        id
    }

    #[test]
    fn later_concurrent_and_excused_offsets_pass() {
        let mut run = Run::new(AppendsFollowTime::default(), Flush::Async);
        send(&mut run, 1, 0);
        let slow = begin(&mut run, 2, 1);
        send(&mut run, 1, 3);
        run.end(slow, Outcome::Ok(placed(1)));
        run.fault(Fault::PowerLoss);
        run.fault(Fault::Started);
        send(&mut run, 3, 2);
        run.assert_green();
    }

    #[test]
    fn offset_below_an_earlier_acknowledgement_fails() {
        let mut run = Run::new(AppendsFollowTime::default(), Flush::Sync);
        send(&mut run, 1, 5);
        send(&mut run, 2, 4);
        run.assert_red(&[0, 1, 2, 3]);
    }

    #[test]
    fn split_brain_excuses_a_reused_offset_only_until_it_ends() {
        use crate::ledger::Fault;
        for has_ended in [false, true] {
            let mut run = Run::pair(AppendsFollowTime::default());
            run.fault_on("slave", Fault::SteppedDown { both_since_ms: 0 });
            if has_ended {
                run.fault(Fault::Leads { held_to: u64::MAX });
            }
            run.send(0, 5);
            let other = crate::identity::Identity::new(2, 0, 0);
            let message = crate::testing::message(other);
            run.event(crate::history::What::send_started(&message, crate::history::Kind::Plain));
            run.end(other, crate::history::Outcome::Ok(crate::testing::placed(5)));
            assert_eq!(run.has_violation(), has_ended);
        }
    }

    #[test]
    fn deposed_leader_may_reuse_an_offset_only_for_a_message_that_does_not_wait() {
        use crate::history::{Kind, Outcome, What};
        use crate::ledger::Fault;
        for waits in [false, true] {
            let mut run = Run::elected(AppendsFollowTime::default());
            run.fault(Fault::Leads { held_to: 0 });
            run.fault_on("slave", Fault::Leads { held_to: 0 });
            run.send(0, 5);
            let other = crate::identity::Identity::new(2, 0, 0);
            let mut message = crate::testing::message(other);
            message.properties.set(message::property::WAIT, waits.to_string());
            run.event(What::send_started(&message, Kind::Plain));
            run.end(other, Outcome::Ok(crate::testing::placed(5)));
            assert_eq!(run.has_violation(), waits);
        }
    }
}

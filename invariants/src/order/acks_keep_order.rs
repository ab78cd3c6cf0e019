//! O2: the sequential sends of one producer are stored in send order.

use message::MessageQueue;

use super::ack_order::AckOrder;
use crate::history::{Event, Sent};
use crate::invariant::{Claim, Found, Invariant};
use crate::world::World;

/// Checks invariant O2; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct AcksKeepOrder(AckOrder<(u32, MessageQueue)>);

const CLAIM: Claim = Claim {
    id: "O2",
    sentence: "If message A was acknowledged before the same producer started to send message B to \
               the same queue, A has a lower offset than B.",
    source: "Jepsen's non-monotonic send; RocketMQ's per-queue ordering guarantee",
    limits: "Covers plain messages whose response contained an offset. If the loss of A is \
             excused, its offset may be reused.",
};

impl Invariant for AcksKeepOrder {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, world: &World<'_>, event: &Event, found: &mut Found) {
        let by_producer = |sent: &Sent| Some((sent.id.producer, sent.placed()?.queue.clone()));
        self.0.take((world, event, found), by_producer, |_, _| true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Outcome;
    use crate::ledger::Fault;
    use crate::promise::Flush;
    use crate::testing::{Run, placed};

    #[test]
    fn increasing_offsets_and_concurrent_sends_in_any_order_pass() {
        let mut run = Run::new(AcksKeepOrder::default(), Flush::Sync);
        run.send(0, 0);
        let (a, b) = (run.begin(1), run.begin(2));
        run.end(a, Outcome::Ok(placed(2)));
        run.end(b, Outcome::Weak(placed(1)));
        run.assert_green();
    }

    #[test]
    fn offset_reuse_after_an_excused_loss_passes() {
        let mut run = Run::new(AcksKeepOrder::default(), Flush::Async);
        run.send(0, 3);
        run.fault(Fault::PowerLoss);
        run.send(1, 3);
        run.send(2, 4);
        run.assert_green();
    }

    #[test]
    fn later_send_without_a_higher_offset_fails() {
        let mut run = Run::new(AcksKeepOrder::default(), Flush::Sync);
        run.send(0, 5);
        run.send(1, 6);
        run.fault(Fault::PowerLoss);
        run.send(2, 6);
        run.assert_red(&[2, 3, 4, 5]);
    }
}

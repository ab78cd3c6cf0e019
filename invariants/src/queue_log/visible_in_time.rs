//! Q8: an acknowledged message soon becomes visible to readers.

use std::collections::BTreeMap;

use message::{MessageQueue, QueueOffset};

use crate::history::{Event, Pull, PullStatus, Sent, What};
use crate::identity::Identity;
use crate::invariant::{Claim, Found, Invariant};
use crate::outcome::Class;
use crate::world::World;

/// How long an acknowledged message may stay invisible on a fault-free node, in ms of true time.
/// Creating the queue's next file can take this long.
pub(crate) const VISIBLE_MS_MAX: u64 = 10_000;

/// Checks invariant Q8; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct VisibleInTime {
    /// The acknowledged messages of each queue, in acknowledgement order.
    acked: BTreeMap<MessageQueue, Vec<Acked>>,
}

#[derive(Debug)]
struct Acked {
    at_ms: u64,
    offset: QueueOffset,
    id: Identity,
    /// The highest offset among this acknowledgement and all earlier acknowledgements.
    highest: QueueOffset,
}

const CLAIM: Claim = Claim {
    id: "Q8",
    sentence: "A pull at or below the offset of an acknowledged message never reports that the \
               offset is too high, and 10 s after the acknowledgement it never reports that there \
               are no messages.",
    source: "dispatch lags the log; Jepsen's real-time lag",
    limits: "Covers readers outside consumer groups. The time limit restarts after a startup or \
             stall, and a full disk adds a minute. After a disk error, nothing is checked until a \
             restart. A message whose loss is excused may stay missing. The rule for a recent \
             acknowledgement applies only after 10 s without those faults, and while one replica \
             serves the queue.",
};

impl Invariant for VisibleInTime {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, world: &World<'_>, event: &Event, found: &mut Found) {
        match &event.what {
            What::SendEnded { id, outcome } if outcome.class() == Class::Ok => {
                let Some(placed) = outcome.placed() else { return };
                let acked = self.acked.entry(placed.queue.clone()).or_default();
                let (at_ms, offset) = (event.at_ms, placed.offset);
                let highest = acked.last().map_or(offset, |last| last.highest.max(offset));
                acked.push(Acked { at_ms, offset, id: *id, highest });
            }
            What::Pulled(pull) if is_empty(pull) => self.check_pull(world, (event, pull), found),
            _ => {}
        }
    }
}

/// Returns true if the response reports that there are no messages at or after the requested
/// offset.
fn is_empty(pull: &Pull) -> bool {
    match pull.status {
        PullStatus::NotFound => true,
        PullStatus::Illegal => pull.from > pull.max,
        PullStatus::Found | PullStatus::NoMatch => false,
    }
}

impl VisibleInTime {
    fn check_pull(&self, world: &World<'_>, (event, pull): (&Event, &Pull), found: &mut Found) {
        let Some(acked) = self.acked.get(&pull.queue) else { return };
        let Some(since_ms) = pull.started_ms.checked_sub(VISIBLE_MS_MAX + 1) else { return };
        // A slave that responds while its master is down may lag.
        if !world.calm(&pull.queue, since_ms) || !world.is_served(&pull.queue) {
            return;
        }
        // The replica that acknowledged a message knows its offset before the message is visible.
        let knows_all = pull.status == PullStatus::Illegal
            && world.is_one_copy(&pull.queue, (pull.started_ms, event.at_ms));
        let due_ms = if knows_all { pull.started_ms - 1 } else { since_ms };
        let due = &acked[..acked.partition_point(|acked| acked.at_ms <= due_ms)];
        let Some(last) = due.last() else { return };
        let hidden = || due.iter().filter(|acked| acked.offset >= pull.from);
        let sents = || hidden().filter_map(|acked| world.history.sent(acked.id));
        // Skip the search in the common case that the pull starts after all messages that must be
        // visible.
        let first = (last.highest >= pull.from)
            .then(|| sents().find(|sent| world.owed(sent).is_must()))
            .flatten();
        let events = first.map(Sent::indices).unwrap_or_default();
        found.check(first.is_none(), events.into_iter().chain([event.index]), || {
            let id = first.map(|sent| sent.id);
            format!(
                "{id:?} was OK, but a pull of {} from offset {} found no messages",
                pull.queue, pull.from
            )
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::Fault;
    use crate::promise::Flush;
    use crate::testing::{Run, pull};

    fn nothing_at(run: &mut Run, from: u64) -> usize {
        let started_ms = run.now_ms();
        run.event(What::Pulled(Pull { started_ms, ..pull(from) }))
    }

    #[test]
    fn recent_message_queue_end_stall_and_excused_loss_pass() {
        let mut run = Run::new(VisibleInTime::default(), Flush::Async);
        run.send(0, 0);
        nothing_at(&mut run, 0);
        run.fault(Fault::PowerLoss);
        run.fault(Fault::Started);
        run.pass(2 * VISIBLE_MS_MAX);
        nothing_at(&mut run, 0);
        run.send(1, 0);
        run.pass(2 * VISIBLE_MS_MAX);
        nothing_at(&mut run, 1);
        run.fault(Fault::Stall { for_ms: 500 });
        nothing_at(&mut run, 0);
        run.fault(Fault::SyncError { path: crate::testing::LOG.into() });
        run.pass(2 * VISIBLE_MS_MAX);
        nothing_at(&mut run, 0);
        run.assert_green();
    }

    #[test]
    fn rejected_offset_of_a_recent_message_fails() {
        let mut run = Run::new(VisibleInTime::default(), Flush::Sync);
        run.pass(VISIBLE_MS_MAX + 1);
        run.send(0, 0);
        run.send(1, 1);
        run.pass(1);
        let (started_ms, max) = (run.now_ms(), QueueOffset(0));
        for (status, from) in [(PullStatus::NotFound, 1), (PullStatus::Illegal, 3)] {
            run.event(What::Pulled(Pull { started_ms, status, max, ..pull(from) }));
        }
        run.event(What::Pulled(Pull { started_ms, status: PullStatus::Illegal, max, ..pull(1) }));
        run.assert_red(&[2, 3, 6]);
    }

    #[test]
    fn invisible_old_message_fails() {
        for status in [PullStatus::NotFound, PullStatus::Illegal] {
            let mut run = Run::new(VisibleInTime::default(), Flush::Sync);
            run.send(0, 0);
            run.send(1, 1);
            run.pass(VISIBLE_MS_MAX + 1);
            let started_ms = run.now_ms();
            let max = QueueOffset(0);
            run.event(What::Pulled(Pull { started_ms, status, max, ..pull(1) }));
            run.assert_red(&[2, 3, 4]);
        }
    }
}

//! Q4: a queue's minimum offset never decreases and never exceeds its maximum offset.

use std::collections::BTreeMap;

use message::{MessageQueue, QueueOffset};

use crate::history::Event;
use crate::invariant::{Claim, Found, Invariant};
use crate::world::World;

/// Checks invariant Q4; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct MonotonicMinOffset {
    /// The responses that raised the minimum offset, by queue.
    raised: BTreeMap<MessageQueue, Vec<Raised>>,
}

#[derive(Debug)]
struct Raised {
    event: usize,
    from_ms: u64,
    at_ms: u64,
    min: QueueOffset,
}

const CLAIM: Claim = Claim {
    id: "Q4",
    sentence: "A queue's minimum offset never decreases and never exceeds its maximum offset.",
    source: "RocketMQ #10417: truncating a whole queue leaves the minimum offset above the maximum",
    limits: "Compares the responses to non-overlapping pulls and offset queries outside consumer \
             groups. The offset may decrease after an excused loss. Each replica applies retention \
             by itself, so replicated brokers are checked only while the cluster is stable.",
};

impl Invariant for MonotonicMinOffset {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, world: &World<'_>, event: &Event, found: &mut Found) {
        let Some(told) = event.what.bounds() else { return };
        let Some(min) = told.min else { return };
        found.check(told.max.is_none_or(|max| min <= max), [event.index], || {
            format!(
                "{} has minimum offset {min}, above its maximum offset {:?}",
                told.queue, told.max
            )
        });
        let raised = self.raised.entry(told.queue.clone()).or_default();
        let is_higher = |before: &&Raised| {
            let is_earlier = before.at_ms < told.started_ms && before.min > min;
            let owed = || world.owed_to_reader_of(told.queue, before.from_ms, before.at_ms);
            is_earlier
                && owed().is_must()
                && world.is_one_copy(told.queue, (before.from_ms, event.at_ms))
        };
        let first = raised.iter().find(is_higher);
        let events = first.map(|before| before.event).into_iter().chain([event.index]);
        found.check(first.is_none(), events, || {
            format!(
                "the minimum offset of {} decreased from {:?} to {min}",
                told.queue,
                first.map(|before| before.min)
            )
        });
        // This response supersedes earlier responses that reported a higher offset.
        raised.retain(|before| before.min <= min || before.at_ms >= told.started_ms);
        if raised.last().is_none_or(|before| before.min < min) {
            let (event, at_ms) = (event.index, event.at_ms);
            raised.push(Raised { event, from_ms: told.started_ms, at_ms, min });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Pull, What};
    use crate::ledger::Fault;
    use crate::promise::Flush;
    use crate::testing::{Run, pull};
    use crate::world::SETTLE_MS;

    fn pulled(run: &mut Run, started_ms: u64, min: u64, max: u64) -> usize {
        let (min, max) = (QueueOffset(min), QueueOffset(max));
        run.event(What::Pulled(Pull { started_ms, min, max, ..pull(0) }))
    }

    #[test]
    fn increasing_offsets_concurrent_pulls_and_an_excused_loss_pass() {
        let mut run = Run::new(MonotonicMinOffset::default(), Flush::Async);
        let began = run.now_ms();
        for min in [0, 3, 3] {
            let now = run.now_ms();
            run.pass(1);
            pulled(&mut run, now + 1, min, 5);
        }
        pulled(&mut run, began, 0, 5);
        run.fault(Fault::PowerLoss);
        run.fault(Fault::Started);
        let now = run.now_ms();
        pulled(&mut run, now, 0, 0);
        run.assert_green();
    }

    #[test]
    fn only_another_replica_may_have_a_lower_minimum() {
        for has_failed_over in [false, true] {
            let mut run = Run::elected(MonotonicMinOffset::default());
            for min in [3, 0] {
                run.pass(2 * SETTLE_MS);
                let now = run.now_ms();
                pulled(&mut run, now, min, 5);
                if has_failed_over {
                    run.fault(Fault::ProcessKill);
                }
            }
            assert_eq!(run.has_violation(), !has_failed_over);
        }
    }

    #[test]
    fn decreasing_minimum_or_minimum_above_maximum_fails() {
        let mut run = Run::new(MonotonicMinOffset::default(), Flush::Sync);
        pulled(&mut run, 1_000, 3, 5);
        run.fault(Fault::PowerLoss);
        let now = run.now_ms();
        pulled(&mut run, now, 2, 5);
        run.assert_red(&[0, 1]);
        let mut run = Run::new(MonotonicMinOffset::default(), Flush::Sync);
        pulled(&mut run, 1_000, 3, 2);
        run.assert_red(&[0]);
    }
}

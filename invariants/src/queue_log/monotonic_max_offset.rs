//! Q3: a queue's maximum offset never decreases.

use std::collections::BTreeMap;

use message::{MessageQueue, QueueOffset};

use crate::history::Event;
use crate::invariant::{Claim, Found, Invariant};
use crate::world::World;

/// Checks invariant Q3; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct MonotonicMaxOffset {
    /// The responses that raised the maximum offset, by queue.
    raised: BTreeMap<MessageQueue, Vec<Raised>>,
}

#[derive(Debug)]
struct Raised {
    event: usize,
    from_ms: u64,
    at_ms: u64,
    max: QueueOffset,
}

const CLAIM: Claim = Claim {
    id: "Q3",
    sentence: "A queue's maximum offset never decreases, except after an excused loss.",
    source: "visible data must be durable; RocketMQ #3503 (a broker that is not ready reports an \
             empty queue)",
    limits: "Compares the responses to non-overlapping pulls and offset queries outside consumer \
             groups. Replicated brokers are checked only while the cluster is stable, because a \
             slave without its master may lag.",
};

impl Invariant for MonotonicMaxOffset {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, world: &World<'_>, event: &Event, found: &mut Found) {
        let Some(told) = event.what.bounds() else { return };
        let Some(max) = told.max else { return };
        if !world.is_one_copy(told.queue, (told.started_ms, event.at_ms)) {
            return;
        }
        let raised = self.raised.entry(told.queue.clone()).or_default();
        let is_higher = |before: &&Raised| {
            let is_earlier = before.at_ms < told.started_ms && before.max > max;
            let owed = || world.owed_to_reader_of(told.queue, before.from_ms, before.at_ms);
            is_earlier && owed().is_must()
        };
        let first = raised.iter().find(is_higher);
        let events = first.map(|before| before.event).into_iter().chain([event.index]);
        found.check(first.is_none(), events, || {
            format!(
                "the maximum offset of {} decreased from {:?} to {max}",
                told.queue,
                first.map(|before| before.max)
            )
        });
        // This response supersedes earlier responses that reported a higher offset.
        raised.retain(|before| before.max <= max || before.at_ms >= told.started_ms);
        if raised.last().is_none_or(|before| before.max < max) {
            let (event, at_ms) = (event.index, event.at_ms);
            raised.push(Raised { event, from_ms: told.started_ms, at_ms, max });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Pull, PullStatus, What};
    use crate::ledger::Fault;
    use crate::promise::Flush;
    use crate::testing::{HORIZON_MS, Run, queue};
    use crate::world::SETTLE_MS;

    fn pulled(run: &mut Run, started_ms: u64, max: u64) -> usize {
        run.event(What::Pulled(Pull {
            started_ms,
            queue: queue(),
            from: QueueOffset(0),
            hold_ms: 0,
            status: PullStatus::NotFound,
            next: QueueOffset(0),
            min: QueueOffset(0),
            max: QueueOffset(max),
            seen: vec![],
        }))
    }

    #[test]
    fn increasing_offsets_and_concurrent_pulls_pass() {
        let mut run = Run::new(MonotonicMaxOffset::default(), Flush::Sync);
        let began = run.now_ms();
        for max in [0, 2, 5] {
            let now = run.now_ms();
            run.pass(1);
            pulled(&mut run, now + 1, max);
        }
        pulled(&mut run, began, 3);
        run.assert_green();
    }

    #[test]
    fn excused_loss_allows_one_decrease() {
        let mut run = Run::new(MonotonicMaxOffset::default(), Flush::Async);
        pulled(&mut run, 1_000, 5);
        run.fault(Fault::PowerLoss);
        run.fault(Fault::Started);
        run.pass(1);
        let now = run.now_ms();
        pulled(&mut run, now, 3);
        run.pass(HORIZON_MS);
        run.assert_green();
        let later = run.now_ms();
        pulled(&mut run, later, 2);
        run.assert_red(&[1, 2]);
    }

    #[test]
    fn slave_may_lag_while_its_master_is_down() {
        let mut run = Run::pair(MonotonicMaxOffset::default());
        run.pass(SETTLE_MS);
        let asks = |run: &mut Run, max| {
            let now = run.now_ms();
            pulled(run, now, max)
        };
        let before = asks(&mut run, 5);
        run.fault(Fault::ProcessKill);
        run.pass(2 * SETTLE_MS);
        asks(&mut run, 3);
        run.assert_green();
        run.fault(Fault::Started);
        run.pass(2 * SETTLE_MS);
        let fallen = asks(&mut run, 3);
        run.assert_red(&[before, fallen]);
    }

    #[test]
    fn empty_queue_reported_during_startup_fails() {
        let mut run = Run::new(MonotonicMaxOffset::default(), Flush::Async);
        pulled(&mut run, 1_000, 5);
        run.fault(Fault::ProcessKill);
        run.fault(Fault::Started);
        let now = run.now_ms();
        pulled(&mut run, now, 0);
        run.assert_red(&[0, 1]);
    }
}

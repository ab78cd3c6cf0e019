//! Y1: a delayed message is never delivered before it is due.

use crate::disk::Delayed;
use crate::due::Delay;
use crate::history::Kind;
use crate::prelude::*;

/// Checks invariant Y1; see [`CLAIM`].
pub(super) const CHECK: Stateless = Stateless { on_event, on_model, ..Stateless::new(&CLAIM) };

const CLAIM: Claim = Claim {
    id: "Y1",
    sentence: "A delayed message is not delivered before it is due by its broker's clock, and no \
               client reads it before its delay has passed.",
    source: "internals.md §10; RocketMQ #10872: a delay that overflows expires immediately",
    limits: "Checks the log by store timestamps. Client reads are compared with true time until \
             the first clock fault.",
};

fn on_event(world: &World<'_>, event: &Event, found: &mut Found) {
    for seen in event.what.seen() {
        let Some(sent) = seen.id.and_then(|id| world.history.sent(id)) else { continue };
        let Kind::Delayed(delay) = sent.kind else { continue };
        let (passed_ms, least_ms) = match delay {
            _ if !world.clocks_hold(event.at_ms) => continue,
            Delay::At(due_ms) => (event.at_ms, u64::try_from(due_ms).unwrap_or(0)),
            _ => (event.at_ms - sent.started_ms, delay.wait_ms().unwrap_or(0)),
        };
        found.check(passed_ms >= least_ms, [sent.started, event.index], || {
            format!("{} with {delay:?} was read at {passed_ms} ms, before {least_ms} ms", sent.id)
        });
    }
}

fn on_model(model: &Model<'_>, found: &mut Found) {
    model.logs.iter().for_each(|log| check(&log.complete, found));
}

fn check(disk: &NodeDisk, found: &mut Found) {
    let delayed = Delayed::of(&disk.log);
    for (of, record) in &delayed.made {
        let Some(waiting) = delayed.waiting.get(of) else { continue };
        // Rewriting a pending message to a new record is not a delivery.
        if delayed.waiting.contains_key(&record.address) {
            continue;
        }
        // A due time that is computed from a delay is rounded down, so its millisecond must end.
        let is_relative = ["DELAY", "TIMER_DELAY_SEC", "TIMER_DELAY_MS"]
            .iter()
            .any(|name| waiting.record.property(name).is_some());
        let (at_ms, due_ms) = (record.store_timestamp, waiting.due_ms + u64::from(is_relative));
        found.check(at_ms >= due_ms, [], || {
            let early_ms = due_ms.saturating_sub(at_ms);
            format!("{}: {:?} was delivered {early_ms} ms early", disk.node, record.id)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delayed_log::{DelayedLog, Put};
    use crate::testing::{Run, message, seen};

    /// Returns a run in which a message with delay level 1 is received `ms` after it was sent.
    fn seen_after(ms: u64) -> (Run, [usize; 2]) {
        let mut run = Run::new(CHECK, Flush::Sync);
        let id = Identity::new(1, 0, 0);
        let began = run.event(What::send_started(&message(id), Kind::Delayed(Delay::Level(1))));
        run.pass(ms - 1);
        let delivered = run.deliver(seen(id, 0));
        (run, [began, delivered])
    }

    #[test]
    fn delivery_at_the_due_time_passes() {
        seen_after(1_000).0.assert_green();
        let mut log = DelayedLog::default();
        let of = log.put(Put::level(0, 2, 1_000));
        log.put(Put { made_of: Some(of), ..Put::plain(0, 6_001) });
        let mut run = Run::new(CHECK, Flush::Sync);
        run.quiet(&[log.disk()]);
        run.assert_green();
    }

    #[test]
    fn early_delivery_fails_in_the_log_and_at_the_client() {
        let (run, events) = seen_after(999);
        run.assert_red(&events);
        for (pending, at_ms) in
            [(Put::timer(0, 6_000, 1_000), 5_999), (Put::level(0, 2, 1_000), 6_000)]
        {
            let mut log = DelayedLog::default();
            let of = log.put(pending);
            log.put(Put { made_of: Some(of), ..Put::plain(0, at_ms) });
            let mut run = Run::new(CHECK, Flush::Sync);
            run.quiet(&[log.disk()]);
            run.assert_red(&[]);
        }
    }
}

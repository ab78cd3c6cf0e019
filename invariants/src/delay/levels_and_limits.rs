//! Y4: the broker applies the requested delay exactly, and rejects a delay that is too long.

use crate::disk::Delayed;
use crate::due::{Delay, LEVEL_MAX, WAIT_MS_MAX, level_ms};
use crate::history::{Kind, Outcome};
use crate::outcome::Class;
use crate::prelude::*;

/// The response code `MESSAGE_ILLEGAL`.
const ILLEGAL: i32 = 13;
/// The clock difference between client and broker that the check of the maximum delay tolerates, in
/// ms.
const CLOCK_SKEW_MS_MAX: i64 = 366 * 24 * 3_600_000;
/// The maximum time from the start of a request until its message is stored, in ms.
const IN_FLIGHT_MS_MAX: u64 = 120_000;

/// Checks invariant Y4; see [`CLAIM`].
pub(super) const CHECK: Stateless = Stateless { on_event, on_model, ..Stateless::new(&CLAIM) };

const CLAIM: Claim = Claim {
    id: "Y4",
    sentence: "A message is delayed as requested: a level above 18 is treated and queued as level \
               18, a delivery time is exact to the millisecond, and a delay above ten years is \
               rejected instead of overflowing.",
    source: "internals.md §10; RocketMQ #10872: a huge delay overflows into the past",
    limits: "Checks the ten-year limit with a tolerance of one year, because clocks may differ. \
             Covers first deliveries; R1 checks retries.",
};

fn on_event(world: &World<'_>, event: &Event, found: &mut Found) {
    let What::SendEnded { id, outcome } = &event.what else { return };
    let Some(sent) = world.history.sent(*id) else { return };
    let Kind::Delayed(delay) = sent.kind else { return };
    let wait_ms = match delay {
        Delay::Level(_) => 0,
        Delay::After(ms) => ms,
        Delay::At(ms) => ms.saturating_sub_unsigned(sent.started_ms),
    };
    let is_illegal = matches!(outcome, Outcome::Rejected { code } if *code == ILLEGAL);
    let is_stored = matches!(outcome.class(), Class::Ok | Class::Weak);
    let holds = match wait_ms {
        _ if wait_ms > WAIT_MS_MAX.saturating_add(CLOCK_SKEW_MS_MAX) => !is_stored,
        _ if wait_ms < WAIT_MS_MAX - CLOCK_SKEW_MS_MAX => !is_illegal,
        _ => true,
    };
    found.check(holds, sent.indices(), || {
        format!("the send of {id} with {delay:?} had the wrong outcome {outcome:?}")
    });
}

fn on_model(model: &Model<'_>, found: &mut Found) {
    model.logs.iter().for_each(|log| check(model, &log.complete, found));
}

fn check(model: &Model<'_>, disk: &NodeDisk, found: &mut Found) {
    for waiting in Delayed::of(&disk.log).waiting.values() {
        let record = waiting.record;
        // Skip retries and rewritten or moved records, because their due time does not come from the
        // producer's request.
        if record.failures > 0 || record.made_of.is_some() || model.is_moved(&disk.node, record) {
            continue;
        }
        let Some(sent) = record.id.and_then(|id| model.history.sent(id)) else { continue };
        let Kind::Delayed(delay) = sent.kind else { continue };
        let stored_ms = record.store_timestamp;
        let holds = match delay {
            Delay::Level(asked) => {
                let level = asked.clamp(1, LEVEL_MAX);
                waiting.due_ms == stored_ms + level_ms(level) && record.queue_id == level - 1
            }
            Delay::After(ms) => {
                // The delay counts from when the broker received the request, shortly before it
                // stored the message.
                let latest_ms = stored_ms.saturating_add_signed(ms);
                (latest_ms.saturating_sub(IN_FLIGHT_MS_MAX)..=latest_ms).contains(&waiting.due_ms)
            }
            Delay::At(ms) => u64::try_from(ms) == Ok(waiting.due_ms),
        };
        found.check(holds, sent.indices(), || {
            let (id, due_ms) = (sent.id, waiting.due_ms);
            format!("{id} with {delay:?} was stored at {stored_ms} ms, but is due at {due_ms} ms")
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delayed_log::{DelayedLog, Put};
    use crate::testing::{Run, message, placed};

    fn sent(delay: Delay, outcome: Outcome) -> (Run, [usize; 2]) {
        let mut run = Run::new(CHECK, Flush::Sync);
        let id = Identity::new(1, 0, 0);
        let began = run.event(What::send_started(&message(id), Kind::Delayed(delay)));
        let ended = run.end(id, outcome);
        (run, [began, ended])
    }

    #[test]
    fn requested_due_time_passes() {
        for (delay, put) in [
            (Delay::Level(99), Put::level(0, 18, 1_000)),
            (Delay::After(5_000), Put::timer(0, 5_999, 1_000)),
            (Delay::At(7_000), Put::timer(0, 7_000, 1_000)),
        ] {
            let (mut run, _) = sent(delay, Outcome::Ok(placed(0)));
            let mut log = DelayedLog::default();
            log.put(put);
            run.quiet(&[log.disk()]);
            run.assert_green();
        }
        sent(Delay::After(i64::MAX), Outcome::Rejected { code: ILLEGAL }).0.assert_green();
    }

    #[test]
    fn wrong_due_time_fails() {
        for (delay, put) in [
            (Delay::Level(99), Put::level(0, 17, 1_000)),
            (Delay::Level(18), Put { queue_id: 3, ..Put::level(0, 18, 1_000) }),
            (Delay::After(5_000), Put::timer(0, 6_001, 1_000)),
            (Delay::At(7_000), Put::timer(0, 6_000, 1_000)),
        ] {
            let (mut run, events) = sent(delay, Outcome::Ok(placed(0)));
            let mut log = DelayedLog::default();
            log.put(put);
            run.quiet(&[log.disk()]);
            run.assert_red(&events);
        }
    }

    #[test]
    fn accepting_an_excessive_delay_or_rejecting_a_valid_delay_fails() {
        for (delay, outcome) in [
            (Delay::After(i64::MAX), Outcome::Ok(placed(0))),
            (Delay::At(i64::MAX), Outcome::Weak(placed(0))),
            (Delay::After(5), Outcome::Rejected { code: ILLEGAL }),
            (Delay::At(-5), Outcome::Rejected { code: ILLEGAL }),
        ] {
            let (run, events) = sent(delay, outcome);
            run.assert_red(&events);
        }
    }
}

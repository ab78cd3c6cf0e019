//! Y6: delayed messages are delivered in the order of their due times.

use std::collections::BTreeMap;

use crate::disk::{Delayed, Drops};
use crate::fault_free::Faults;
use crate::model::Log;
use crate::prelude::*;

/// Checks invariant Y6; see [`CLAIM`].
pub(super) const CHECK: Stateless = Stateless { on_model, ..Stateless::new(&CLAIM) };

const CLAIM: Claim = Claim {
    id: "Y6",
    sentence: "When a delayed message is delivered, no message that was stored before it and is \
               due earlier is still pending.",
    source: "RocketMQ #9654: one unreadable message blocks all others; #1869: a delay level is \
             stuck forever",
    limits: "A disk error excuses the messages that are pending, because their reads are retried later.",
};

fn on_model(model: &Model<'_>, found: &mut Found) {
    model.logs.iter().for_each(|log| check(model, log, found));
}

fn check(model: &Model<'_>, log: &Log<'_>, found: &mut Found) {
    let disk = &log.complete;
    let delayed = Delayed::of(&disk.log);
    let drops = Drops::of(&disk.log);
    let by_due = |(address, waiting): (&u64, &crate::disk::Waiting<'_>)| {
        ((waiting.due_ms, *address), (waiting.record.id, log.written_ms(waiting.record)))
    };
    let waiting = delayed.waiting.iter().filter(|(at, _)| !delayed.recalled.contains(at));
    let mut left: BTreeMap<(u64, u64), _> = waiting.map(by_due).collect();
    for (of, delivery) in &delayed.made {
        let Some(waiting) = delayed.waiting.get(of) else { continue };
        left.remove(&(waiting.due_ms, *of));
        let mut earlier = left.range(..(waiting.due_ms, 0));
        let passed = earlier.find(|((_, address), (_, stored_ms))| {
            address < of
                && !drops.contains(&delayed.waiting[address], delivery.address)
                && !lacks_segment(model, log, *stored_ms, log.written_ms(delivery))
                && model.is_fault_free(Faults::Disks, (*stored_ms, log.written_ms(delivery)))
        });
        found.check(passed.is_none(), [], || {
            let (id, passed) = (waiting.record.id, passed.and_then(|(_, (id, _))| *id));
            format!("{}: {id:?} was delivered before {passed:?}, which was due earlier", disk.node)
        });
    }
}

/// Returns true if, at `at_ms`, a replica lacked a segment that can contain a record from `stored_ms`.
fn lacks_segment(model: &Model<'_>, log: &Log<'_>, stored_ms: u64, at_ms: u64) -> bool {
    let mut entries = log.broker.copies.iter().flat_map(|replica| model.ledger.of(&replica.node));
    entries.any(|entry| {
        matches!(&entry.fault, Fault::Network { what, .. } if what.starts_with("MissingSegments"))
            && (stored_ms..=at_ms).contains(&entry.at_ms)
            && at_ms <= entry.ends_ms()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delayed_log::{DelayedLog, Put};
    use crate::testing::Run;

    /// Returns a run with two messages that are due at `dues_ms` and are delivered in `order`.
    fn delivered(dues_ms: [u64; 2], order: &[usize]) -> Run {
        let mut log = DelayedLog::default();
        let waiting = [0, 1].map(|op| log.put(Put::timer(op as u32, dues_ms[op], 1_000)));
        for op in order {
            let made_of = Some(waiting[*op]);
            log.put(Put { made_of, ..Put::plain(*op as u32, 9_000) });
        }
        let mut run = Run::new(CHECK, Flush::Sync);
        run.quiet(&[log.disk()]);
        run
    }

    #[test]
    fn due_order_passes_and_a_message_stored_later_may_follow() {
        delivered([5_000, 4_000], &[1, 0]).assert_green();
        delivered([5_000, 4_000], &[0, 1]).assert_green();
        delivered([5_000, 6_000], &[0]).assert_green();
        delivered([5_000, 5_000], &[1, 0]).assert_green();
    }

    #[test]
    fn message_of_a_deleted_topic_is_no_longer_pending() {
        let skipped = |steps: &[&str]| {
            let mut log = DelayedLog::default();
            for step in steps {
                match *step {
                    "store" => drop(log.put(Put::timer(0, 4_000, 1_000).meant_for("old"))),
                    "deliver a later one" => {
                        let made_of = Some(log.put(Put::timer(1, 5_000, 1_000)));
                        log.put(Put { made_of, ..Put::plain(1, 9_000) });
                    }
                    change => log.change(change),
                }
            }
            let mut run = Run::new(CHECK, Flush::Sync);
            run.quiet(&[log.disk()]);
            run
        };
        let (store, deliver) = ("store", "deliver a later one");
        let delete = r#"{"deleteTopic":{"topic":"old"}}"#;
        let create = r#"{"putTopic":{"config":{"topicName":"old"}}}"#;
        let purge = r#"{"deleteMessages":{"topic":"old","ifAbsent":false}}"#;
        skipped(&[store, delete, deliver]).assert_green();
        skipped(&[store, purge, deliver]).assert_green();
        skipped(&[delete, store, create, deliver]).assert_green();
        skipped(&[delete, create, store, deliver]).assert_red(&[]);
        skipped(&[purge, store, deliver]).assert_red(&[]);
        skipped(&[store, deliver, delete]).assert_red(&[]);
        skipped(&[store, r#"{"deleteTopic":{"topic":"other"}}"#, deliver]).assert_red(&[]);
    }

    #[test]
    fn skipping_an_earlier_message_fails() {
        delivered([4_000, 5_000], &[1, 0]).assert_red(&[]);
        delivered([4_000, 5_000], &[1]).assert_red(&[]);
    }
}

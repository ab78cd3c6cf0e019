//! R1: each retry is delayed by the next higher delay level.

use std::collections::{BTreeMap, BTreeSet};

use message::{MessageQueue, QueueOffset};

use super::RETRY;
use crate::disk::Delayed;
use crate::due::{LEVEL_MAX, level_ms};
use crate::prelude::*;

/// Checks invariant R1; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct RetryBackoff {
    /// The true time in ms and the event index of the first failure, by group, message and retry
    /// count.
    failed: BTreeMap<(String, Identity, u32), (u64, usize)>,
    /// The retry records that each group has received. If a send-back fails, the client redelivers
    /// the same record without a new retry record.
    copies: BTreeSet<(String, MessageQueue, QueueOffset)>,
}

const CLAIM: Claim = Claim {
    id: "R1",
    sentence: "The k-th retry of a message is delayed by level k + 2: 10 s, 30 s, 1 min, and so on \
               up to 2 h. An idle consumer receives a due retry within 10 s.",
    source: "internals.md §11.1",
    limits: "Covers guaranteed messages. Deliveries are compared with true time until the first \
             clock fault. No workload requests a different delay level. The upper bound requires \
             65 s without a fault.",
};

/// Returns the delay level of the retry that follows failure number `failures`.
fn level(failures: u32) -> u32 {
    failures.saturating_add(2).min(LEVEL_MAX)
}

impl Invariant for RetryBackoff {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_response(&mut self, model: &Model<'_>, event: &Event, found: &mut Found) {
        match &event.what {
            What::Failed { group, id, failures, .. } => {
                let key = (group.clone(), *id, *failures);
                self.failed.entry(key).or_insert((event.at_ms, event.index));
            }
            What::Delivered { group, seen, .. } if seen.queue.topic.starts_with(RETRY) => {
                let is_new = self.copies.insert((group.clone(), seen.queue.clone(), seen.offset));
                if !is_new || !model.history.is_retry(group, seen) {
                    return;
                }
                let before = seen.failures.saturating_sub(1);
                let Some(id) = seen.id.filter(|_| model.clocks_hold(event.at_ms)) else { return };
                // A message that the broker lost cannot be sent back, so the consumer retries it
                // locally.
                if model.history.sent(id).is_some_and(|sent| !model.contains(sent, event.at_ms)) {
                    return;
                }
                // R2 checks that the earlier failure exists.
                let Some((failed_ms, failed)) = self.failed.get(&(group.clone(), id, before))
                else {
                    return;
                };
                let (waited_ms, least_ms) = (event.at_ms - failed_ms, level_ms(level(before + 1)));
                found.check(waited_ms >= least_ms, [*failed, event.index], || {
                    let failures = seen.failures;
                    format!("{group} received retry {failures} of {id} after only {waited_ms} ms")
                });
            }
            _ => {}
        }
    }

    fn on_model(&mut self, model: &Model<'_>, found: &mut Found) {
        model.logs.iter().for_each(|log| check(&log.complete, found));
        super::retry_is_timely::check(model, found);
    }
}

fn check(disk: &NodeDisk, found: &mut Found) {
    let delayed = Delayed::of(&disk.log);
    for waiting in delayed.waiting.values().filter(|waiting| waiting.topic.starts_with(RETRY)) {
        let Some(asked) = waiting.level else { continue };
        let record = waiting.record;
        found.check(asked == level(record.failures), [], || {
            let (id, topic, failures) = (record.id, waiting.topic, record.failures);
            format!(
                "{}: {id:?} is pending for {topic} at level {asked}, but has retry count \
                 {failures}",
                disk.node
            )
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delayed_log::{DelayedLog, Put};
    use crate::disk::DiskImage;
    use crate::history::Seen;
    use crate::testing::{LOG, Run, append_record, queue, seen};

    fn retried_after(ms: u64) -> (Run, [usize; 2]) {
        let mut run = Run::new(RetryBackoff::default(), Flush::Sync);
        let id = run.send(0, 0);
        let (group, consumer) = ("g".to_owned(), "c".to_owned());
        let failed = run.event(What::Failed { group, consumer, id, failures: 1 });
        run.pass(ms - 1);
        let queue = message::MessageQueue { topic: "%RETRY%g".into(), ..queue() };
        let delivered = run.deliver(Seen { queue, failures: 2, ..seen(id, 0) });
        (run, [failed, delivered])
    }

    #[test]
    fn second_retry_after_thirty_seconds_passes() {
        retried_after(30_000).0.assert_green();
        let mut log = DelayedLog::default();
        log.put(Put { failures: 1, ..Put::level(0, 3, 1_000).meant_for("%RETRY%g") });
        log.put(Put { failures: 16, ..Put::level(0, 18, 1_000).meant_for("%RETRY%g") });
        let mut run = Run::new(RetryBackoff::default(), Flush::Sync);
        run.quiet(&[log.disk()]);
        run.assert_green();
    }

    #[test]
    fn local_redelivery_after_a_failed_send_back_may_be_early() {
        let (mut run, _) = retried_after(30_000);
        let id = run.send(1, 1);
        let queue = message::MessageQueue { topic: "%RETRY%g".into(), ..queue() };
        run.deliver(Seen { queue: queue.clone(), failures: 1, ..seen(id, 1) });
        let (group, consumer) = ("g".to_owned(), "c".to_owned());
        run.event(What::Failed { group, consumer, id, failures: 1 });
        run.pass(4_000);
        run.deliver(Seen { queue, failures: 2, ..seen(id, 1) });
        run.assert_green();
    }

    #[test]
    fn early_retry_or_wrong_level_fails() {
        let (run, events) = retried_after(29_999);
        run.assert_red(&events);
        let mut log = DelayedLog::default();
        log.put(Put { failures: 2, ..Put::level(0, 3, 1_000).meant_for("%RETRY%g") });
        let mut run = Run::new(RetryBackoff::default(), Flush::Sync);
        run.quiet(&[log.disk()]);
        run.assert_red(&[]);
    }

    #[test]
    fn due_retry_may_be_late_only_after_a_fault() {
        let is_violation = |late_ms, has_fault| {
            let mut run = Run::new(RetryBackoff::default(), Flush::Sync);
            let queue = MessageQueue::new("%RETRY%g", "b", 0);
            let to = QueueOffset(0);
            run.event(What::Rewound {
                group: "g".into(),
                consumer: "c".into(),
                queue: queue.clone(),
                to,
            });
            let mut log = Vec::new();
            append_record(&mut log, &queue.topic, "m", "");
            log.extend([0; 8]);
            let image = DiskImage::from([(LOG.to_owned(), log.into())]);
            run.write("n", &image);
            if has_fault {
                run.fault(Fault::Stall { for_ms: 1 });
            }
            run.pass(late_ms);
            run.deliver(Seen { queue, ..seen(Identity::new(1, 0, 0), 0) });
            run.pass(60_000);
            run.event(What::Rebalanced {
                group: "g".into(),
                consumer: "c".into(),
                queues: Vec::new(),
            });
            run.quiet(&[NodeDisk::new("n", image)]);
            run.has_violation()
        };
        assert!(!is_violation(1_000, false));
        assert!(!is_violation(11_000, true));
        assert!(is_violation(11_000, false));
    }
}

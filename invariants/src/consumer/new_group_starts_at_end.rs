//! C6: a new group that consumes from the last offset starts at the end of each queue.

use std::collections::BTreeMap;

use message::{MessageQueue, QueueOffset, topic};

use crate::fault_free::Faults;
use crate::outcome::Class;
use crate::prelude::*;
use crate::world::SETTLE_MS;

/// Checks invariant C6; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct NewGroupStartsAtEnd {
    /// The time and event index at which the first consumer joined, by group.
    joined: BTreeMap<String, (u64, usize)>,
    /// The time at which each consumer joined.
    consumers: BTreeMap<String, u64>,
    /// The time at which each group first started each queue.
    begun: BTreeMap<(String, MessageQueue), u64>,
}

impl NewGroupStartsAtEnd {
    /// Returns true if the broker of `queue` may have been absent from the first route of `consumer`.
    /// The consumer cannot distinguish such a queue from a new queue, of which it must skip nothing.
    fn may_look_new(&self, model: &Model<'_>, consumer: &str, queue: &MessageQueue) -> bool {
        self.consumers.get(consumer).is_some_and(|joined_ms| {
            let period = (joined_ms.saturating_sub(SETTLE_MS), *joined_ms);
            !model.is_fault_free(Faults::OnRoute(&queue.broker_name), period)
        })
    }

    /// Returns true if a legal truncation may have removed the first offsets of `group`, after it had
    /// started another queue of that topic and broker.
    fn has_lost_start(
        &self,
        model: &Model<'_>,
        group: &str,
        queue: &MessageQueue,
        at_ms: u64,
    ) -> bool {
        let starts = self.begun.iter().filter(|((name, other), _)| {
            name == group && other.topic == queue.topic && other.broker_name == queue.broker_name
        });
        let first_ms = starts.map(|(_, start_ms)| *start_ms).min().unwrap_or(at_ms);
        !model.keeps_reads(&queue.broker_name, (first_ms, at_ms))
    }
}

/// Returns true if retention had expired all messages of `queue` before `offset` by `at_ms`.
fn is_queue_start(
    model: &Model<'_>,
    queue: &MessageQueue,
    offset: QueueOffset,
    at_ms: u64,
) -> bool {
    let log = model.log(&queue.broker_name);
    let mut records = log.queues.get(&(queue.topic.clone(), queue.queue_id)).into_iter().flatten();
    records.all(|written| written.record.queue_offset >= offset.0 || log.is_trimmed(written, at_ms))
}

const CLAIM: Claim = Claim {
    id: "C6",
    sentence: "A new group that consumes from the last offset starts each queue after all messages \
               that were acknowledged before its first consumer joined.",
    source: "RocketMQ #4909: ConsumeFromWhere and its exception",
    limits: "Checks only the group's first start in each queue, against the OK messages of the \
             final log that the master had then. C3 covers groups that start at the first message. A consumer that joined while \
             the broker was down may read its queues from their first message, and so may a group \
             whose first offsets were legally truncated.",
};

impl Invariant for NewGroupStartsAtEnd {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_response(&mut self, model: &Model<'_>, event: &Event, found: &mut Found) {
        match &event.what {
            What::JoinedLate { group, consumer, .. } => {
                self.consumers.entry(consumer.clone()).or_insert(event.at_ms);
                self.joined.entry(group.clone()).or_insert((event.at_ms, event.index));
            }
            What::Rewound { group, consumer, queue, to } if !topic::is_retry(&queue.topic) => {
                let Some((joined_ms, joined)) = self.joined.get(group) else { return };
                let key = (group.clone(), queue.clone());
                if self.begun.contains_key(&key) {
                    return;
                }
                self.begun.insert(key, event.at_ms);
                let may_read_all = self.has_lost_start(model, group, queue, event.at_ms)
                    || self.may_look_new(model, consumer, queue);
                if may_read_all && is_queue_start(model, queue, *to, event.at_ms) {
                    return;
                }
                let before = model.history.all_sent().filter_map(|sent| {
                    let is_before = sent.ended.as_ref().is_some_and(|it| it.at_ms < *joined_ms);
                    let placed = sent.placed().filter(|it| is_before && it.queue == *queue);
                    // A message without a full acknowledgement may not be visible yet.
                    let is_visible =
                        || sent.class() == Class::Ok && model.serves(sent, event.at_ms);
                    placed.filter(|it| it.offset < *to || is_visible())
                });
                let last = before.map(|placed| placed.offset).max();
                found.check(last.is_none_or(|last| *to > last), [*joined, event.index], || {
                    let last = last.unwrap_or(QueueOffset(0));
                    format!(
                        "{group} started {queue} at offset {to}, but offset {last} predates the \
                         group"
                    )
                });
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Run, queue};

    /// Returns a run in which a group joins after two messages and starts the queue at offset `at`.
    fn begins(at: u64) -> (Run, usize, usize) {
        let mut run = Run::new(NewGroupStartsAtEnd::default(), Flush::Sync);
        run.send(0, 0);
        run.send(1, 1);
        run.pass(1);
        let (group, consumer) = ("late".to_owned(), "c.0".to_owned());
        let who = (group.clone(), consumer.clone());
        let joined = run.event(What::JoinedLate { group: who.0, consumer: who.1, tags: None });
        let to = QueueOffset(at);
        let event = run.event(What::Rewound { group, consumer, queue: queue(), to });
        (run, joined, event)
    }

    #[test]
    fn starting_at_the_end_passes_and_starting_earlier_fails() {
        begins(2).0.assert_green();
        let (run, joined, event) = begins(1);
        run.assert_red(&[joined, event]);
    }

    #[test]
    fn a_master_cannot_skip_the_messages_that_only_its_successor_has() {
        for is_replaced in [false, true] {
            let mut run = Run::pair(NewGroupStartsAtEnd::default());
            run.send(0, 0);
            run.pass(2 * SETTLE_MS);
            if is_replaced {
                run.fault_on("slave", Fault::Leads { held_to: 0 });
            }
            run.pass(2 * SETTLE_MS);
            let (group, consumer) = ("late".to_owned(), "c.0".to_owned());
            run.event(What::JoinedLate {
                group: group.clone(),
                consumer: consumer.clone(),
                tags: None,
            });
            run.event(What::Rewound { group, consumer, queue: queue(), to: QueueOffset(0) });
            assert_eq!(run.has_violation(), !is_replaced);
        }
    }

    #[test]
    fn a_restart_after_the_first_start_does_not_permit_reading_a_whole_queue() {
        for (restarts, at, is_legal) in [(true, 2, true), (true, 0, false), (false, 0, false)] {
            let mut run = Run::new(NewGroupStartsAtEnd::default(), Flush::Sync);
            run.send(0, 0);
            run.send(1, 1);
            run.pass(1);
            let (group, consumer) = (|| "late".to_owned(), || "c.0".to_owned());
            let joined =
                run.event(What::JoinedLate { group: group(), consumer: consumer(), tags: None });
            let start =
                |queue, to| What::Rewound { group: group(), consumer: consumer(), queue, to };
            let mut other = queue();
            other.queue_id += 1;
            run.event(start(other, QueueOffset(0)));
            if restarts {
                run.fault(Fault::ProcessKill);
                run.fault(Fault::Started);
            }
            let event = run.event(start(queue(), QueueOffset(at)));
            if is_legal {
                run.assert_green();
            } else {
                run.assert_red(&[joined, event]);
            }
        }
    }

    #[test]
    fn consumer_that_joined_without_the_broker_may_read_a_whole_queue() {
        for (is_down, at, is_legal) in [(true, 0, true), (true, 1, false), (false, 0, false)] {
            let mut run = Run::new(NewGroupStartsAtEnd::default(), Flush::Sync);
            run.send(0, 0);
            run.send(1, 1);
            run.fault(Fault::ProcessKill);
            if !is_down {
                run.fault(Fault::Started);
            }
            run.pass(60_000);
            let (group, consumer) = (|| "late".to_owned(), || "c.0".to_owned());
            run.event(What::JoinedLate { group: group(), consumer: consumer(), tags: None });
            run.pass(1);
            if is_down {
                run.fault(Fault::Started);
            }
            let to = QueueOffset(at);
            run.event(What::Rewound { group: group(), consumer: consumer(), queue: queue(), to });
            assert_eq!(run.has_violation(), !is_legal, "{is_down} {at}");
        }
    }

    #[test]
    fn full_disk_does_not_permit_reading_a_whole_queue() {
        let mut run = Run::new(NewGroupStartsAtEnd::default(), Flush::Sync);
        run.send(0, 0);
        run.fault(Fault::NoSpace);
        run.pass(1);
        let (group, consumer) = (|| "late".to_owned(), || "c.0".to_owned());
        let joined =
            run.event(What::JoinedLate { group: group(), consumer: consumer(), tags: None });
        let to = QueueOffset(0);
        let start =
            run.event(What::Rewound { group: group(), consumer: consumer(), queue: queue(), to });
        run.assert_red(&[joined, start]);
    }

    #[test]
    fn a_truncated_message_does_not_count() {
        for flush in [Flush::Async, Flush::Sync] {
            let mut run = Run::new(NewGroupStartsAtEnd::default(), flush);
            run.send(0, 0);
            if flush == Flush::Async {
                run.lose_tail();
            }
            let (group, consumer) = (|| "late".to_owned(), || "c.0".to_owned());
            run.event(What::JoinedLate { group: group(), consumer: consumer(), tags: None });
            let to = QueueOffset(0);
            run.event(What::Rewound { group: group(), consumer: consumer(), queue: queue(), to });
            assert_eq!(run.has_violation(), flush == Flush::Sync);
        }
    }
}

//! Keeps a consumer from processing one record of its retry topic twice.
//!
//! In a group with different filters, such a record arrives with a pull or directly from the broker.
//! The queue's position covers only the pulls, and a broker that lost a response sends the record again.
//!
//! The notification of a reset can be lost, and a duplicate is better than a suppressed replay. A queue's
//! records are therefore also forgotten when the broker sets its position or reports another reset.

use std::collections::{BTreeMap, VecDeque};

use message::{MessageExt, MessageQueue, QueueOffset, topic};
use runtime::sync::Mutex;

use super::listener::Delivery;

const REMEMBERED_MAX: usize = 4096;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Source {
    Pull,
    Direct,
}

/// The position and the id of a message. A broker that loses its log's tail reuses positions.
type Key = (MessageQueue, QueueOffset, String);

#[derive(Default)]
pub(crate) struct ProcessedRetries(Mutex<Entries>);

#[derive(Default)]
struct Entries {
    sources: BTreeMap<Key, Source>,
    oldest_first: VecDeque<Key>,
    /// The latest reset that a direct delivery has reported for each queue.
    resets: BTreeMap<MessageQueue, u64>,
}

impl Entries {
    fn forget(&mut self, queue: &MessageQueue) {
        self.sources.retain(|(known, ..), _| known != queue);
        self.oldest_first.retain(|(known, ..)| known != queue);
    }
}

impl ProcessedRetries {
    /// Records a successful delivery.
    pub(crate) fn record(&self, delivery: &Delivery, source: Source) {
        if !topic::is_retry(&delivery.queue.topic) {
            return;
        }
        let mut entries = self.0.lock();
        for message in &delivery.messages {
            let key = key(&delivery.queue, message);
            if entries.sources.insert(key.clone(), source).is_none() {
                entries.oldest_first.push_back(key);
            }
            if entries.oldest_first.len() > REMEMBERED_MAX
                && let Some(oldest) = entries.oldest_first.pop_front()
            {
                entries.sources.remove(&oldest);
            }
        }
    }

    /// Returns the delivery without its processed messages, or `None` if it has none. A second pull
    /// follows a rewind, so it keeps the messages of the first.
    pub(crate) fn remainder(&self, delivery: &Delivery, source: Source) -> Option<Delivery> {
        if !topic::is_retry(&delivery.queue.topic) {
            return None;
        }
        let entries = self.0.lock();
        let is_processed = |message: &MessageExt| {
            let earlier = entries.sources.get(&key(&delivery.queue, message));
            earlier.is_some_and(|earlier| [*earlier, source].contains(&Source::Direct))
        };
        delivery.messages.iter().any(is_processed).then(|| {
            let mut remainder = delivery.clone();
            remainder.messages.retain(|message| !is_processed(message));
            remainder
        })
    }

    /// Forgets the records of a queue whose position may be the result of a reset.
    pub(crate) fn forget(&self, queue: &MessageQueue) {
        if topic::is_retry(&queue.topic) {
            self.0.lock().forget(queue);
        }
    }

    /// Forgets the records of a queue, unless the reset at log offset `position` is already known.
    pub(crate) fn observe_reset(&self, queue: &MessageQueue, position: u64) {
        let mut entries = self.0.lock();
        if entries.resets.insert(queue.clone(), position) != Some(position) {
            entries.forget(queue);
        }
    }

    /// Lets a reset of the retry topic deliver every message again.
    pub(crate) fn clear(&self) {
        *self.0.lock() = Entries::default();
    }
}

fn key(queue: &MessageQueue, message: &MessageExt) -> Key {
    (queue.clone(), message.queue_offset, message.message_id())
}

#[cfg(test)]
mod tests {
    use message::{Message, PhysicalOffset, SysFlag};

    use super::*;

    fn delivery(offsets: std::ops::Range<u64>) -> Delivery {
        let host = "127.0.0.1:1".parse().expect("an address");
        let message = |offset| MessageExt {
            message: Message::new("t", "body"),
            queue_id: 0,
            queue_offset: QueueOffset(offset),
            physical_offset: PhysicalOffset(offset),
            store_size: 0,
            body_crc: 0,
            sys_flag: SysFlag(0),
            born_timestamp: 0,
            born_host: host,
            store_timestamp: 0,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: PhysicalOffset(0),
        };
        let queue = MessageQueue::new("%RETRY%g", "b", 0);
        Delivery { queue, messages: offsets.map(message).collect(), failures: 0 }
    }

    #[test]
    fn reported_reset_repeats_a_record_only_once() {
        let processed = ProcessedRetries::default();
        let record = delivery(0..1);
        for (position, is_suppressed) in [(7, false), (7, true), (9, false)] {
            processed.record(&record, Source::Direct);
            processed.observe_reset(&record.queue, position);
            assert_eq!(processed.remainder(&record, Source::Direct).is_some(), is_suppressed);
        }
    }

    #[test]
    fn only_a_second_pull_or_a_reset_repeats_a_record() {
        use Source::{Direct, Pull};
        for (first, second) in [(Direct, Direct), (Direct, Pull), (Pull, Direct), (Pull, Pull)] {
            let processed = ProcessedRetries::default();
            processed.record(&delivery(0..1), first);
            let remainder = processed.remainder(&delivery(0..2), second);
            let expected = ((first, second) != (Pull, Pull)).then(|| delivery(1..2).messages);
            assert_eq!(remainder.map(|remainder| remainder.messages), expected);
            processed.clear();
            assert!(processed.remainder(&delivery(0..2), second).is_none());
        }
    }
}

//! `duplicateSendWindow`: a message that its producer sends again is stored once.
//!
//! Scenario: 1. the leader stores a message and dies before it answers; 2. the client sends it again, with
//! the same UNIQ_KEY; 3. the new leader has read the end of its log, finds the message here, and answers with
//! the offsets that it has.
//!
//! *Invariant:* it is asked and changed under the append lock, and knows only what this broker's log has.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use md5::{Digest, Md5};
use message::property;
use runtime::{Clock, Monotonic};
use store::{Appended, QueueHandle, Store};

/// The most messages that are remembered, at about 150 bytes each.
const REMEMBERED_MAX: usize = 1 << 20;
/// The most bytes of the log that are read at startup, while nothing is served.
const READ_LEN_MAX: u64 = 256 << 20;

/// What a message has in common with its repetitions, and with no other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Fingerprint([u8; 16]);

impl Fingerprint {
    /// Of a message as it is stored. `None` without a unique key, and for delayed, transactional and retried
    /// messages, of which brokers and operators make copies on purpose.
    pub(crate) fn of(topic: &str, body_crc: u32, properties: &[u8]) -> Option<Self> {
        let names = [property::UNIQ_KEY, property::REAL_TOPIC, property::ORIGIN_MESSAGE_ID];
        let [Some(_), None, None] = property::find_all(properties, names) else { return None };
        // The Go client writes them in another order each time.
        let mut pairs: Vec<_> = property::iter(properties).collect();
        pairs.sort_unstable();
        let mut digest = Md5::new_with_prefix(body_crc.to_be_bytes()).chain_update(topic);
        for (name, value) in pairs {
            [&[2], name, &[1], value].iter().for_each(|part| digest.update(part));
        }
        Some(Self(digest.finalize().into()))
    }
}

/// The messages that were stored lately.
pub(crate) struct Duplicates {
    clock: Clock,
    window: Duration,
    remembered: Mutex<Remembered>,
}

#[derive(Default)]
struct Remembered {
    messages: BTreeMap<Fingerprint, (QueueHandle, Appended)>,
    /// Oldest first: since when each is remembered, and the end of its record.
    order: VecDeque<(Monotonic, Fingerprint, u64)>,
}

impl Duplicates {
    /// Those of the last `window` of a log that has just been opened.
    ///
    /// # Errors
    /// What the disk says.
    pub(crate) async fn load(store: &Store, clock: Clock, window: Duration) -> io::Result<Self> {
        let duplicates = Self { clock, window, remembered: Mutex::default() };
        let read = store.each_newest(window, READ_LEN_MAX, |record| {
            let Some(key) = Fingerprint::of(record.topic, record.body_crc, record.properties)
            else {
                return;
            };
            let place = Appended {
                physical: record.physical_offset,
                end: record.physical_offset.0 + u64::from(record.store_size),
                queue_offset: record.queue_offset,
                store_timestamp: record.store_timestamp,
                len: record.store_size,
            };
            duplicates.remember(key, &store.queue(record.topic, record.queue_id), place);
        });
        read.await?;
        Ok(duplicates)
    }

    /// The queue id and the offsets of this message, if it was stored within the window and is still there.
    pub(crate) fn find(&self, key: Fingerprint) -> Option<(u32, Appended)> {
        let mut remembered = self.remembered.lock().unwrap_or_else(PoisonError::into_inner);
        let now = self.clock.monotonic();
        while remembered.order.front().is_some_and(|(since, ..)| now.since(*since) > self.window) {
            remembered.forget_oldest();
        }
        let (queue, place) = remembered.messages.get(&key)?;
        (place.queue_offset >= queue.min_offset()).then(|| (queue.queue_id(), *place))
    }

    /// Notes a message that was just appended.
    pub(crate) fn remember(&self, key: Fingerprint, queue: &QueueHandle, place: Appended) {
        let mut remembered = self.remembered.lock().unwrap_or_else(PoisonError::into_inner);
        if remembered.order.len() == REMEMBERED_MAX {
            remembered.forget_oldest();
        }
        remembered.messages.insert(key, (queue.clone(), place));
        remembered.order.push_back((self.clock.monotonic(), key, place.end));
    }
}

impl Remembered {
    fn forget_oldest(&mut self) {
        // Unless it was stored again since: in another batch, or after its topic was deleted.
        if let Some((_, key, end)) = self.order.pop_front()
            && self.messages.get(&key).is_some_and(|(_, place)| place.end == end)
        {
            self.messages.remove(&key);
        }
    }
}

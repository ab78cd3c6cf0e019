//! Send deduplication (`duplicateSendWindow`): a message that its producer resends is stored only
//! once.
//!
//! For example, a leader stores a message and crashes before responding, and the client resends it
//! with the same UNIQ_KEY. The new leader has indexed the tail of its log at startup, so it finds
//! the message and responds with the original offsets.
//!
//! *Invariant:* the index is read and updated only under the append lock, and contains only
//! messages that are in this broker's log.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::time::Duration;

use md5::{Digest, Md5};
use message::property;
use runtime::sync::Mutex;
use runtime::{Clock, Monotonic};
use store::{Appended, QueueHandle, Store};

/// The maximum number of indexed messages. Each entry takes about 150 bytes.
const REMEMBERED_MAX: usize = 1 << 20;
/// The maximum number of log bytes that are scanned at startup, before any request is served.
const READ_LEN_MAX: u64 = 256 << 20;

/// A digest that identifies a message across resends.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Fingerprint([u8; 16]);

impl Fingerprint {
    /// Computes the fingerprint of a message in its stored form. Returns `None` if the message has
    /// no unique key, and for delayed, transactional and retried messages, which brokers and
    /// operators duplicate on purpose.
    pub(crate) fn of(topic: &str, body_crc: u32, properties: &[u8]) -> Option<Self> {
        let names = [property::UNIQ_KEY, property::REAL_TOPIC, property::ORIGIN_MESSAGE_ID];
        let [Some(_), None, None] = property::find_all(properties, names) else { return None };
        // The Go client writes the properties in a different order each time.
        let mut pairs: Vec<_> = property::iter(properties).collect();
        // The trace properties depend on the settings and the version of the broker.
        pairs.retain(|(name, _)| !matches!(*name, b"MSG_REGION" | b"TRACE_ON"));
        pairs.sort_unstable();
        let mut digest = Md5::new_with_prefix(body_crc.to_be_bytes()).chain_update(topic);
        for (name, value) in pairs {
            [&[2], name, &[1], value].iter().for_each(|part| digest.update(part));
        }
        Some(Self(digest.finalize().into()))
    }
}

/// An index of recently stored messages.
pub(crate) struct Deduplicator {
    clock: Clock,
    window: Duration,
    remembered: Mutex<Remembered>,
}

#[derive(Default)]
struct Remembered {
    messages: BTreeMap<Fingerprint, (QueueHandle, Appended)>,
    /// The insertion time, fingerprint and record end of each entry, oldest first.
    order: VecDeque<(Monotonic, Fingerprint, u64)>,
}

impl Deduplicator {
    /// Builds the index from the last `window` of a log that has just been opened.
    ///
    /// # Errors
    /// Returns an error if the log cannot be read.
    pub(crate) async fn load(store: &Store, clock: Clock, window: Duration) -> io::Result<Self> {
        let deduplicator = Self { clock, window, remembered: Mutex::default() };
        let read = store.each_newest(window, READ_LEN_MAX, |record| {
            let Some(key) = Fingerprint::of(record.topic, record.body_crc, record.properties)
            else {
                return;
            };
            let location = Appended {
                physical: record.physical_offset,
                end: record.physical_offset.0 + u64::from(record.store_size),
                queue_offset: record.queue_offset,
                store_timestamp: record.store_timestamp,
                len: record.store_size,
            };
            deduplicator.remember(key, &store.queue(record.topic, record.queue_id), location);
        });
        read.await?;
        Ok(deduplicator)
    }

    /// Returns the queue ID and offsets of the message if it was stored within the window and has
    /// not been deleted.
    pub(crate) fn find(&self, key: Fingerprint) -> Option<(u32, Appended)> {
        let mut remembered = self.remembered.lock();
        let now = self.clock.monotonic();
        while remembered.order.front().is_some_and(|(since, ..)| now.since(*since) > self.window) {
            remembered.forget_oldest();
        }
        let (queue, location) = remembered.messages.get(&key)?;
        (location.queue_offset >= queue.min_offset()).then(|| (queue.queue_id(), *location))
    }

    /// Frees the index when its role has ended.
    pub(crate) fn clear(&self) {
        *self.remembered.lock() = Remembered::default();
    }

    /// Adds a message that has just been appended.
    pub(crate) fn remember(&self, key: Fingerprint, queue: &QueueHandle, location: Appended) {
        let mut remembered = self.remembered.lock();
        if remembered.order.len() == REMEMBERED_MAX {
            remembered.forget_oldest();
        }
        remembered.messages.insert(key, (queue.clone(), location));
        remembered.order.push_back((self.clock.monotonic(), key, location.end));
    }
}

impl Remembered {
    fn forget_oldest(&mut self) {
        // Keep the entry if the message was stored again, in another batch or after its topic was
        // deleted.
        if let Some((_, key, end)) = self.order.pop_front()
            && self.messages.get(&key).is_some_and(|(_, location)| location.end == end)
        {
            self.messages.remove(&key);
        }
    }
}

//! Send deduplication (`duplicateSendWindow`): a message that its producer resends is stored only
//! once.
//!
//! For example, a leader stores a message and crashes before responding, and the client resends it
//! with the same UNIQ_KEY. The new leader has indexed the tail of its log at startup, so it finds
//! the message and responds with the original offsets.
//!
//! *Invariant:* the index is searched and updated only under the append lock, and contains only
//! messages that are in this broker's log. Repaired messages are added without that lock, because no
//! send is looked up while the index is [incomplete](Deduplicator::is_incomplete).
//!
//! *Invariant:* a send is dropped only after a comparison with the stored record, so a hash collision
//! cannot lose a message.

use std::io;
use std::num::NonZeroU64;
use std::ops::Range;
use std::sync::MutexGuard;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use message::record::View;
use message::{PhysicalOffset, property};
use runtime::sync::Mutex;
use runtime::{Clock, Monotonic, Rng};
use store::{Append, Appended, Store};
use twox_hash::XxHash64;

use crate::commit::fingerprint_table::{Fingerprint, FingerprintTable};

/// The interval between two attempts to read the messages that await a repair.
const REPAIR_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The maximum number of log bytes that are scanned at startup, before any request is served.
const READ_LEN_MAX: u64 = 256 << 20;

/// An index of recently stored messages.
pub(crate) struct Deduplicator {
    /// A random seed, so that a producer cannot choose the slots of its messages.
    seed: u64,
    table: Mutex<FingerprintTable>,
    /// The corrupt ranges of the window at startup, which a repair may restore.
    skipped: Vec<Range<u64>>,
    /// The time at which the messages in `skipped` have left the window.
    skipped_until: Monotonic,
    /// True until each message in `skipped` is indexed or known to be lost.
    has_skipped: AtomicBool,
}

/// The stored messages that a send repeats.
pub(crate) struct Originals {
    /// The queue of the first message.
    pub(crate) queue_id: u32,
    pub(crate) locations: Vec<Appended>,
}

impl Deduplicator {
    /// Builds the index from the last `window` of a log that has just been opened.
    ///
    /// # Errors
    /// Returns an error if the log cannot be read.
    pub(crate) async fn load(
        store: &Store,
        clock: &Clock,
        rng: &Rng,
        window: Duration,
    ) -> io::Result<Self> {
        store.keep_newest_local(window, READ_LEN_MAX);
        let seed = rng.stream("deduplication").next_u64();
        let deduplicator = Self {
            seed,
            table: Mutex::new(FingerprintTable::new(window)),
            skipped: Vec::new(),
            skipped_until: clock.monotonic() + window,
            has_skipped: AtomicBool::new(false),
        };
        let read = store.each_newest(window, READ_LEN_MAX, |record| {
            if let Some(key) =
                deduplicator.fingerprint(record.topic, record.body_crc, record.properties)
            {
                deduplicator.table.lock().insert(key, record.physical_offset.0, clock.monotonic());
            }
        });
        let skipped = read.await?;
        Ok(Self { has_skipped: AtomicBool::new(!skipped.is_empty()), skipped, ..deduplicator })
    }

    /// Returns true if the original of any send may be in a corrupt range. The caller must then
    /// [index the repaired messages](Self::index_repaired) first.
    pub(crate) fn is_incomplete(&self, now: Monotonic) -> bool {
        self.has_skipped.load(Ordering::Acquire) && now < self.skipped_until
    }

    /// Indexes the corrupt messages as soon as they are repaired.
    pub(crate) async fn complete(&self, store: &Store, clock: &Clock) {
        while self.is_incomplete(clock.monotonic()) {
            if self.index_repaired(store, clock).await.is_err() {
                clock.sleep(REPAIR_POLL_INTERVAL).await;
            }
        }
    }

    /// Completes the index with the messages that were corrupt at startup.
    ///
    /// # Errors
    /// Returns an error if such a message cannot be read now, or awaits a repair.
    pub(crate) async fn index_repaired(&self, store: &Store, clock: &Clock) -> io::Result<()> {
        for range in &self.skipped {
            let insert = |record: &View<'_>| {
                let offset = record.physical_offset.0;
                if let Some(key) =
                    self.fingerprint(record.topic, record.body_crc, record.properties)
                {
                    self.table.lock().insert_earlier(key, offset, clock.monotonic());
                }
            };
            store.each_repaired(range.clone(), insert).await?;
        }
        self.has_skipped.store(false, Ordering::Release);
        Ok(())
    }

    /// Computes the fingerprint of a message in its stored form. Returns `None` if the message has
    /// no unique key, and for delayed, transactional and retried messages, which brokers and
    /// operators duplicate on purpose.
    pub(crate) fn fingerprint(
        &self,
        topic: &str,
        body_crc: u32,
        properties: &[u8],
    ) -> Option<Fingerprint> {
        let seed = XxHash64::oneshot(self.seed ^ u64::from(body_crc), topic.as_bytes());
        let mut sum = 0_u64;
        let mut has_key = false;
        for (name, pair) in identifying_pairs(properties) {
            if name == property::REAL_TOPIC.as_bytes()
                || name == property::ORIGIN_MESSAGE_ID.as_bytes()
            {
                return None;
            }
            has_key |= name == property::UNIQ_KEY.as_bytes();
            // The Go client writes the properties in a different order each time.
            sum = sum.wrapping_add(XxHash64::oneshot(seed, pair));
        }
        has_key.then_some(Fingerprint(NonZeroU64::new(sum).unwrap_or(NonZeroU64::MIN)))
    }

    /// Loads the slots of `keys` into the CPU cache. Call this before taking the append lock.
    pub(crate) fn prefetch(&self, keys: impl Iterator<Item = Fingerprint>) {
        let table = self.table.lock();
        keys.for_each(|key| table.prefetch(key));
    }

    /// Locks the index for a series of appends. Call this under the append lock.
    pub(crate) fn lock(&self) -> LockedIndex<'_> {
        LockedIndex(self.table.lock())
    }

    /// Frees the index when its role has ended.
    pub(crate) fn clear(&self) {
        self.table.lock().clear();
    }
}

/// Exclusive access to the index of a [`Deduplicator`].
pub(crate) struct LockedIndex<'a>(MutexGuard<'a, FingerprintTable>);

impl LockedIndex<'_> {
    /// Returns the log offsets for [`confirm`] if the window contains all of `keys`.
    pub(crate) fn find(
        &mut self,
        keys: impl Iterator<Item = Fingerprint>,
        now: Monotonic,
    ) -> Option<Vec<u64>> {
        keys.map(|key| self.0.find(key, now)).collect()
    }

    /// Adds messages that have just been appended.
    pub(crate) fn remember(
        &mut self,
        keys: impl Iterator<Item = Fingerprint>,
        locations: &[Appended],
        now: Monotonic,
    ) {
        for (key, location) in keys.zip(locations) {
            self.0.insert(key, location.physical.0, now);
        }
    }
}

/// Compares `messages` with the records at `offsets`. Returns `None` if a record differs, or is lost
/// or deleted.
///
/// # Errors
/// Returns an error if a record cannot be read now, but may still be delivered.
pub(crate) async fn confirm(
    store: &Store,
    messages: &[Append<'_>],
    offsets: &[u64],
) -> io::Result<Option<Originals>> {
    let mut queue_id = None;
    let mut locations = Vec::with_capacity(messages.len());
    for (message, offset) in messages.iter().zip(offsets) {
        let Some(bytes) = store.appended_record_at(PhysicalOffset(*offset)).await? else {
            return Ok(None);
        };
        let record = View::parse(&bytes).map_err(io::Error::other)?;
        let is_deleted =
            record.queue_offset < store.queue(record.topic, record.queue_id).min_offset();
        if is_deleted || !is_resend(message, &record) {
            return Ok(None);
        }
        queue_id.get_or_insert(record.queue_id);
        locations.push(Appended {
            physical: record.physical_offset,
            end: offset + u64::from(record.store_size),
            queue_offset: record.queue_offset,
            store_timestamp: record.store_timestamp,
            len: record.store_size,
        });
    }
    Ok(queue_id.map(|queue_id| Originals { queue_id, locations }))
}

fn is_resend(message: &Append<'_>, record: &View<'_>) -> bool {
    let properties = message.properties.concat();
    let [sent, stored] = [&properties[..], record.properties].map(|properties| {
        let mut pairs: Vec<_> = identifying_pairs(properties).collect();
        pairs.sort_unstable();
        pairs
    });
    message.queue.topic() == record.topic && message.body == record.body && sent == stored
}

/// Returns the name and the encoded pair of each property that a resend must repeat.
fn identifying_pairs(properties: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    property::pairs(properties).filter_map(|pair| {
        let (name, value) = property::split_pair(pair);
        // The trace properties depend on the settings and the version of the broker.
        let is_ignored = value.is_empty() || matches!(name, b"" | b"MSG_REGION" | b"TRACE_ON");
        (!is_ignored).then_some((name, pair))
    })
}

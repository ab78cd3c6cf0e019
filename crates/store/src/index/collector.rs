//! Collects message keys during dispatch. Keys are published after each chunk and written in
//! batches.

use std::io;
use std::sync::Arc;

use message::property;
use message::record::View;

use super::key::{Key, hash_below, keys_among, prefix_hash};
use super::set::Index;
use crate::checkpoint::IndexMark;

/// The number of buffered keys (24 bytes each) that forces a write. The limit can be exceeded by
/// the keys of one record, which may number in the thousands.
const KEYS_BUFFERED_MAX: usize = 256 << 10;

/// The interface through which dispatch adds keys to the index.
pub(crate) struct KeyCollector {
    index: Arc<Index>,
    /// The keys that are not published yet.
    keys: Vec<Key>,
    /// An upper bound on the number of keys that are published but not written.
    unwritten: usize,
    /// The last record's topic and its cached prefix hash. Consecutive messages often have the same
    /// topic.
    topic: String,
    prefix: i32,
    /// The keys of records below this log offset are already collected or indexed.
    next: u64,
}

impl KeyCollector {
    /// Creates an empty collector.
    pub(crate) fn new(index: Arc<Index>) -> Self {
        let next = index.start();
        let (keys, topic) = (Vec::new(), String::new());
        Self { index, keys, unwritten: 0, topic, prefix: prefix_hash(""), next }
    }

    /// Collects the keys of a record unless they are already indexed. `found` contains the values
    /// of its UNIQ_KEY and KEYS properties.
    pub(crate) fn put<'a>(&mut self, view: &View<'a>, found: [Option<&'a [u8]>; 2]) {
        let physical = view.physical_offset.0;
        if physical < self.next || !self.index.is_enabled() {
            return;
        }
        self.next = physical + u64::from(view.store_size);
        if found == [None, None] {
            return;
        }
        if self.topic != view.topic {
            view.topic.clone_into(&mut self.topic);
            self.prefix = prefix_hash(view.topic);
        }
        let (prefix, store_timestamp) = (self.prefix, view.store_timestamp);
        keys_among(view, found).for_each(|key| {
            self.keys.push(Key { hash: hash_below(prefix, key), physical, store_timestamp });
        });
    }

    /// Returns true if the keys must be written before more are collected.
    pub(crate) fn is_buffer_full(&self) -> bool {
        self.unwritten + self.keys.len() >= KEYS_BUFFERED_MAX
    }

    /// Makes the collected keys visible to queries.
    pub(crate) fn publish(&mut self) {
        if !self.keys.is_empty() {
            self.unwritten = self.index.publish(&mut self.keys);
        }
    }

    /// Writes the collected keys, including any left over from a failed attempt. Returns the index
    /// state that a checkpoint may record after the next fsync.
    ///
    /// # Errors
    /// Returns an error if a write fails. The call can be retried.
    pub(crate) async fn commit(&mut self) -> io::Result<IndexMark> {
        self.publish();
        let max = KEYS_BUFFERED_MAX + property::LEN_MAX;
        runtime::always!(self.unwritten <= max, "{} keys are in memory", self.unwritten);
        let mark = self.index.commit().await?;
        self.unwritten = 0;
        Ok(mark)
    }
}

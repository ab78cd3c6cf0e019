//! The keys that dispatch collects: shown chunk by chunk, committed many at a time.

use std::io;
use std::sync::Arc;

use message::property;
use message::record::View;

use super::key::{Key, hash_below, keys_among, prefix_hash};
use super::set::Index;
use crate::checkpoint::IndexMark;

/// So many keys are gathered, 24 bytes each, and those of one more record, before they are written. A
/// record can have thousands.
const KEYS_GATHERED_MAX: usize = 256 << 10;

/// Dispatch's end of the index.
pub(crate) struct Gather {
    index: Arc<Index>,
    /// Not shown yet.
    keys: Vec<Key>,
    /// How many are shown and not committed, at most.
    unwritten: usize,
    /// The topic of the last record and the hash that its keys go onto: messages of one topic tend
    /// to follow each other.
    topic: String,
    prefix: i32,
    /// The keys of records before this offset were taken or are there.
    next: u64,
}

impl Gather {
    /// An end without anything collected.
    pub(crate) fn new(index: Arc<Index>) -> Self {
        let next = index.start();
        let (keys, topic) = (Vec::new(), String::new());
        Self { index, keys, unwritten: 0, topic, prefix: prefix_hash(""), next }
    }

    /// Collects the keys of a record, unless the index has them; `found` are the values of its
    /// properties UNIQ_KEY and KEYS.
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

    /// Whether no more may be gathered before it is committed.
    pub(crate) fn has_enough(&self) -> bool {
        self.unwritten + self.keys.len() >= KEYS_GATHERED_MAX
    }

    /// Lets lookups find what was collected.
    pub(crate) fn show(&mut self) {
        if !self.keys.is_empty() {
            self.unwritten = self.index.show(&mut self.keys);
        }
    }

    /// Commits what was collected, and what an earlier try left. Gives what a checkpoint may say
    /// of it once it is synced.
    ///
    /// # Errors
    /// What the disk says; to be tried again.
    pub(crate) async fn commit(&mut self) -> io::Result<IndexMark> {
        self.show();
        let max = KEYS_GATHERED_MAX + property::LEN_MAX;
        runtime::always!(self.unwritten <= max, "{} keys are in memory", self.unwritten);
        let mark = self.index.commit().await?;
        self.unwritten = 0;
        Ok(mark)
    }
}

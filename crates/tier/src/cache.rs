//! A cache in memory that evicts the least recently used entries.
//!
//! *Invariant:* loaded and loading entries together never exceed the capacity.

use std::collections::BTreeMap;
use std::sync::Arc;

use runtime::sync::Mutex;
use tokio::sync::OnceCell;

/// The memory that an entry needs in addition to its contents.
const ENTRY_OVERHEAD: u64 = 256;
/// Unread entries may fill one part in this many of the cache, so that reading ahead for many
/// consumers does not evict the blocks that they are reading.
const AHEAD_SHARE: u64 = 4;

/// A value that is loaded at most once, however many readers wait for it.
pub(crate) type Slot<V> = Arc<OnceCell<V>>;

struct Entry<V> {
    slot: Slot<V>,
    len: u64,
    used_at: u64,
    is_unread: bool,
}

struct Entries<K, V> {
    by_key: BTreeMap<K, Entry<V>>,
    by_use: BTreeMap<u64, K>,
    uses: u64,
    len: u64,
    unread_len: u64,
}

pub(crate) struct Cache<K, V> {
    capacity: u64,
    entries: Mutex<Entries<K, V>>,
}

impl<K: Ord + Copy, V> Entries<K, V> {
    fn remove(&mut self, key: &K) -> Option<Slot<V>> {
        let entry = self.by_key.remove(key)?;
        self.by_use.remove(&entry.used_at);
        self.len -= entry.len;
        self.unread_len -= if entry.is_unread { entry.len } else { 0 };
        Some(entry.slot)
    }

    fn insert(&mut self, key: K, (slot, len): (Slot<V>, u64), is_unread: bool, capacity: u64) {
        if len > capacity {
            return;
        }
        while self.len + len > capacity
            && let Some((_, oldest)) = self.by_use.pop_first()
        {
            self.remove(&oldest);
        }
        self.uses += 1;
        self.len += len;
        self.unread_len += if is_unread { len } else { 0 };
        self.by_use.insert(self.uses, key);
        self.by_key.insert(key, Entry { slot, len, used_at: self.uses, is_unread });
    }
}

impl<K: Ord + Copy, V> Cache<K, V> {
    pub(crate) fn new(capacity: u64) -> Self {
        let (by_key, by_use) = Default::default();
        let entries = Entries { by_key, by_use, uses: 0, len: 0, unread_len: 0 };
        Self { capacity, entries: Mutex::new(entries) }
    }

    /// Returns the slot of `key`, and reserves `len` bytes for it if it is new.
    pub(crate) fn slot(&self, key: K, len: u64) -> Slot<V> {
        let mut entries = self.entries.lock();
        let slot = entries.remove(&key).unwrap_or_default();
        entries.insert(key, (slot.clone(), len + ENTRY_OVERHEAD), false, self.capacity);
        slot
    }

    /// Returns a new slot for reading ahead, unless `key` has a slot or too much is unread.
    pub(crate) fn slot_ahead(&self, key: K, len: u64) -> Option<Slot<V>> {
        let (mut entries, len) = (self.entries.lock(), len + ENTRY_OVERHEAD);
        if entries.by_key.contains_key(&key)
            || entries.unread_len + len > self.capacity / AHEAD_SHARE
        {
            return None;
        }
        let slot = Slot::default();
        entries.insert(key, (slot.clone(), len), true, self.capacity);
        Some(slot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEN: u64 = 1_000 - ENTRY_OVERHEAD;

    #[test]
    fn least_recently_used_entries_are_evicted_at_the_capacity() {
        let cache = Cache::new(3_000);
        for key in [1, 2, 3, 1, 4] {
            let _ = cache.slot(key, LEN).set(key);
        }
        cache.slot(5, 3_000).set(5).unwrap();
        let entries = cache.entries.lock();
        let values: Vec<_> = entries.by_key.values().map(|it| it.slot.get().copied()).collect();
        assert_eq!((values, entries.len), (vec![Some(1), Some(3), Some(4)], 3_000));
    }

    #[test]
    fn reading_ahead_waits_until_earlier_entries_are_read() {
        let cache = Cache::<u32, ()>::new(8_000);
        let is_granted = |key| cache.slot_ahead(key, LEN).is_some();
        assert_eq!([1, 1, 2, 3].map(is_granted), [true, false, true, false]);
        cache.slot(1, LEN);
        assert_eq!([1, 3, 4].map(is_granted), [false, true, false]);
    }
}

//! A hash table from the fingerprints of recent messages to their log offsets.
//!
//! Entries are never removed individually. An entry has expired if its offset precedes the start of
//! the window, and a shard drops such entries when it fills up.

use std::collections::VecDeque;
use std::num::NonZeroU64;
use std::time::Duration;

use runtime::Monotonic;

/// The number of entries after which an entry expires early. Each takes about 40 bytes.
const ENTRIES_MAX: usize = 1 << 20;
/// A shard is rebuilt under the append lock, so it must be small.
const SHARDS: usize = 256;
/// The window advances in this many steps. An entry expires at most one step late.
const STEPS: u32 = 1_024;
/// The number of slots in a cache line of 64 bytes.
const SLOTS_PER_LINE: usize = 64 / size_of::<Slot>();
/// The search for a new message visits up to eight slots on average, depending on the shard's load.
const PREFETCHED_LINES: usize = 3;

/// A hash that is equal for a message and its resends. Different messages can also share it.
#[derive(Clone, Copy)]
pub(crate) struct Fingerprint(pub(super) NonZeroU64);

impl Fingerprint {
    fn shard(self) -> usize {
        self.0.get() as usize % SHARDS
    }
}

#[derive(Clone, Copy, Default)]
struct Slot {
    /// 0 in an empty slot.
    hash: u64,
    offset: u64,
}

/// A table with linear probing. At least one slot is always empty.
#[derive(Clone)]
struct Shard {
    slots: Vec<Slot>,
    /// The number of entries, including expired ones.
    used: usize,
}

impl Shard {
    fn with_room_for(entries: usize) -> Self {
        Self { slots: vec![Slot::default(); entries * 5 / 2 + 2], used: 0 }
    }

    /// Returns the index at which the search for `hash` starts.
    fn home(&self, hash: u64) -> usize {
        (((hash >> 32) * self.slots.len() as u64) >> 32) as usize
    }

    /// Returns the index of the slot that contains `hash`, or else of the empty slot for it.
    fn search(&self, hash: u64) -> usize {
        let mut index = self.home(hash);
        while self.slots[index].hash != hash && self.slots[index].hash != 0 {
            index = if index + 1 == self.slots.len() { 0 } else { index + 1 };
        }
        index
    }

    fn insert(&mut self, slot: Slot) {
        let index = self.search(slot.hash);
        self.used += usize::from(self.slots[index].hash == 0);
        self.slots[index] = slot;
    }

    /// Drops the entries before the log offset `start`, and resizes the shard for the others.
    #[cold]
    fn rebuild(&mut self, start: u64) {
        let mut live = std::mem::take(&mut self.slots);
        live.retain(|slot| slot.hash != 0 && slot.offset >= start);
        *self = Self::with_room_for(live.len());
        live.into_iter().for_each(|slot| self.insert(slot));
    }
}

/// Consecutive entries that expire together.
struct Step {
    /// No entry of this step was inserted after this time.
    until: Monotonic,
    last_offset: u64,
    entries: usize,
}

/// The log offsets of the messages within the window.
pub(super) struct FingerprintTable {
    window: Duration,
    shards: Vec<Shard>,
    /// The steps of the window, oldest first.
    steps: VecDeque<Step>,
    /// The number of entries in `steps`.
    entries: usize,
    /// The log offset before which entries have expired.
    start: u64,
}

impl FingerprintTable {
    pub(super) fn new(window: Duration) -> Self {
        let shards = vec![Shard::with_room_for(0); SHARDS];
        Self { window, shards, steps: VecDeque::new(), entries: 0, start: 0 }
    }

    /// Removes all entries and frees their memory.
    pub(super) fn clear(&mut self) {
        *self = Self::new(self.window);
    }

    /// Loads the slots that a search for `key` usually visits into the CPU cache.
    pub(super) fn prefetch(&self, key: Fingerprint) {
        let shard = &self.shards[key.shard()];
        let home = shard.home(key.0.get());
        for line in 0..PREFETCHED_LINES {
            let index = (home + line * SLOTS_PER_LINE).min(shard.slots.len() - 1);
            std::hint::black_box(shard.slots[index].hash);
        }
    }

    /// Returns the log offset of the last message with `key`, unless it has expired.
    pub(super) fn find(&mut self, key: Fingerprint, now: Monotonic) -> Option<u64> {
        let shard = &self.shards[key.shard()];
        let slot = shard.slots[shard.search(key.0.get())];
        if slot.hash == 0 {
            return None;
        }
        self.expire(now);
        (slot.offset >= self.start).then_some(slot.offset)
    }

    /// Adds a message. Offsets must increase from one call to the next.
    pub(super) fn insert(&mut self, key: Fingerprint, offset: u64, now: Monotonic) {
        match self.steps.back_mut() {
            Some(step) if now <= step.until && step.entries < ENTRIES_MAX / STEPS as usize => {
                step.last_offset = offset;
                step.entries += 1;
            }
            _ => {
                self.expire(now);
                let until = now + self.window / STEPS;
                self.steps.push_back(Step { until, last_offset: offset, entries: 1 });
            }
        }
        self.entries += 1;
        let shard = &mut self.shards[key.shard()];
        if shard.used >= shard.slots.len() * 3 / 4 {
            shard.rebuild(self.start);
        }
        shard.insert(Slot { hash: key.0.get(), offset });
    }

    /// Adds a message that may precede the last one. It expires with the newest step.
    pub(super) fn insert_earlier(&mut self, key: Fingerprint, offset: u64, now: Monotonic) {
        let last_offset = self.steps.back().map_or(self.start, |step| step.last_offset);
        self.insert(key, offset, now);
        if let Some(step) = self.steps.back_mut() {
            step.last_offset = last_offset.max(offset);
        }
    }

    fn expire(&mut self, now: Monotonic) {
        while let Some(step) = self.steps.front()
            && (now.since(step.until) > self.window || self.entries - step.entries >= ENTRIES_MAX)
        {
            self.start = step.last_offset + 1;
            self.entries -= step.entries;
            self.steps.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: u64) -> Fingerprint {
        Fingerprint(NonZeroU64::new((number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15)).unwrap())
    }

    fn at(ms: u64) -> Monotonic {
        Monotonic(Duration::from_millis(ms))
    }

    #[test]
    fn fingerprints_last_for_the_window_and_then_free_their_slots() {
        let mut table = FingerprintTable::new(Duration::from_secs(10));
        for ms in 0..100_000 {
            assert_eq!(table.find(key(ms), at(ms)), None);
            table.insert(key(ms), ms, at(ms));
            let oldest = ms.saturating_sub(10_000);
            assert_eq!(table.find(key(oldest), at(ms)), Some(oldest));
            if let Some(expired) = oldest.checked_sub(10) {
                assert_eq!(table.find(key(expired), at(ms)), None);
            }
        }
        let slots: usize = table.shards.iter().map(|shard| shard.slots.len()).sum();
        assert!(slots < 30_000, "{slots}");
    }

    #[test]
    fn a_flood_expires_only_the_fingerprints_beyond_the_limit() {
        let mut table = FingerprintTable::new(Duration::from_secs(10));
        for number in 0..ENTRIES_MAX as u64 + 2_000 {
            table.insert(key(number), number, at(0));
        }
        assert_eq!(table.find(key(1_000), at(0)), None);
        assert_eq!(table.find(key(2_000), at(0)), Some(2_000));
    }
}

//! Tracks durable log ranges that no longer parse as records, because of bit rot or a lost segment.
//! Such ranges are logged and skipped, but never truncated once they are checkpointed.
//! In a replica group, readers wait at a range until it is repaired or every voter has responded
//! that it has no valid copy.
//!
//! *Invariant:* a range starts where a record is expected and ends at a record or at the start of a
//! segment, so that a scan of the log can skip it. Ranges never overlap.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use runtime::sync::{RwLock, Watermark};
use runtime::{Clock, Disk};
use serde::{Deserialize, Serialize};

use crate::checked_file;
use crate::consume_queue::Queue;

/// The maximum number of corrupt queue entries that are remembered, to avoid examining them again.
const CORRUPT_ENTRIES_MAX: usize = 4096;

/// A corrupt range of the log that once contained valid records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Quarantined {
    /// The offset of the first unreadable record.
    pub from: u64,
    /// The offset at which the log continues.
    pub to: u64,
    /// A description of the corruption.
    pub cause: String,
    /// When the corruption was found, in ms.
    pub found_at_ms: u64,
}

/// The kinds of quarantined range that recovery and repairs distinguish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Defect {
    Corrupt,
    /// A member of a replica group found the range beyond its commit point. Recovery truncates such a
    /// range unless the checkpoint covers it.
    Uncommitted,
    /// Reads fail, so the bytes may be valid.
    Unreadable,
}

impl Defect {
    /// Returns the start of [`Quarantined::cause`], which is the stored form in all released versions.
    fn prefix(self) -> &'static str {
        match self {
            Self::Corrupt => "",
            Self::Uncommitted => "corrupt before its commit: ",
            Self::Unreadable => "the disk cannot read the range: ",
        }
    }

    /// Returns the cause of a range with this defect.
    pub(crate) fn cause(self, detail: impl std::fmt::Display) -> String {
        format!("{}{detail}", self.prefix())
    }

    fn of(cause: &str) -> Self {
        let mut marked = [Self::Uncommitted, Self::Unreadable].into_iter();
        marked.find(|defect| cause.starts_with(defect.prefix())).unwrap_or(Self::Corrupt)
    }
}

impl Quarantined {
    pub(crate) fn defect(&self) -> Defect {
        Defect::of(&self.cause)
    }
}

/// The contents of `quarantine.json`: `{"ranges":[…]}`.
#[derive(Default, Serialize, Deserialize)]
struct Page {
    ranges: Vec<Quarantined>,
    /// The start offsets of the ranges that no voter can supply.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    lost: BTreeSet<u64>,
}

/// The corrupt log ranges and queue entries of one store.
pub(crate) struct Quarantine {
    clock: Clock,
    path: String,
    ranges: RwLock<BTreeMap<u64, Quarantined>>,
    /// The start offsets of the ranges that no voter can supply.
    lost: RwLock<BTreeSet<u64>>,
    /// Whether there is any corrupt range or queue entry. Reads check this first, to avoid taking
    /// the locks.
    is_used: AtomicBool,
    /// The number of changes to `ranges`, and how many of them have been written to the file.
    changes: Watermark,
    written: AtomicU64,
    /// The corrupt queue entries, as (topic, queue id, queue offset).
    corrupt_entries: RwLock<BTreeSet<(String, u32, u64)>>,
    /// The number of messages that readers have skipped because they are unreadable.
    skipped: AtomicU64,
}

impl Quarantine {
    /// Reads the file. A missing or unparsable file yields an empty list, because readers will
    /// detect the corrupt ranges again.
    pub(crate) async fn open(disk: &Disk, clock: Clock, path: String) -> io::Result<Self> {
        let file = checked_file::read::<Page>(disk, &path).await?;
        let page =
            file.or_rebuild(&path, "reads find the corrupt ranges again").unwrap_or_default();
        // Older versions wrote overlapping ranges.
        let mut ranges = BTreeMap::new();
        page.ranges.iter().for_each(|range| insert_uncovered(&mut ranges, range));
        Ok(Self {
            clock,
            path,
            is_used: AtomicBool::new(!ranges.is_empty()),
            ranges: RwLock::new(ranges),
            lost: RwLock::new(page.lost),
            changes: Watermark::default(),
            written: AtomicU64::new(0),
            corrupt_entries: RwLock::default(),
            skipped: AtomicU64::new(0),
        })
    }

    /// Returns false if no corrupt range or queue entry is known. Takes no lock.
    pub(crate) fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Acquire)
    }

    /// Returns the number of changes to the ranges since the store opened.
    pub(crate) fn changes(&self) -> &Watermark {
        &self.changes
    }

    /// Returns true if no range is quarantined.
    pub(crate) fn is_empty(&self) -> bool {
        self.ranges.read().is_empty()
    }

    /// Returns the end of the quarantined range that contains `offset`, if there is one.
    pub(crate) fn end_of(&self, offset: u64) -> Option<u64> {
        if !self.is_used() {
            return None;
        }
        let ranges = self.ranges.read();
        let (_, range) = ranges.range(..=offset).next_back()?;
        (offset < range.to).then_some(range.to)
    }

    /// Returns the start of the first quarantined range after `offset`, if there is one.
    pub(crate) fn next_start(&self, offset: u64) -> Option<u64> {
        let ranges = self.ranges.read();
        ranges.range(offset + 1..).next().map(|(from, _)| *from)
    }

    /// Returns the cause of the quarantined range that contains `offset`, if there is one.
    pub(crate) fn cause_at(&self, offset: u64) -> Option<String> {
        self.end_of(offset)?;
        let ranges = self.ranges.read();
        ranges.range(..=offset).next_back().map(|(_, range)| range.cause.clone())
    }

    /// Returns the defect of the quarantined range that contains `offset`, if there is one.
    pub(crate) fn defect_at(&self, offset: u64) -> Option<Defect> {
        self.cause_at(offset).as_deref().map(Defect::of)
    }

    /// Records whether every voter lacks a valid record at `from`.
    pub(crate) fn set_lost(&self, from: u64, is_lost: bool) {
        let mut lost = self.lost.write();
        let has_changed = if is_lost { lost.insert(from) } else { lost.remove(&from) };
        if has_changed {
            self.changes.raise_to(self.changes.reached() + 1);
        }
    }

    /// Returns true if `within` overlaps a quarantined range that is not known to be lost.
    pub(crate) fn has_repairable(&self, within: std::ops::Range<u64>) -> bool {
        let (ranges, lost) = (self.ranges.read(), self.lost.read());
        let mut overlapping =
            ranges.range(..within.end).rev().take_while(|it| it.1.to > within.start);
        !within.is_empty() && overlapping.any(|(from, _)| !lost.contains(from))
    }

    /// Forgets that the entry at `queue_offset` was corrupt.
    pub(crate) fn note_rebuilt_entry(&self, queue: &Queue, queue_offset: u64) {
        let key = (queue.topic().to_owned(), queue.queue_id(), queue_offset);
        self.corrupt_entries.write().remove(&key);
    }

    /// Returns true if the entry at `queue_offset` is known to be corrupt.
    pub(crate) fn is_corrupt_entry(&self, queue: &Queue, queue_offset: u64) -> bool {
        if !self.is_used() {
            return false;
        }
        let key = (queue.topic().to_owned(), queue.queue_id(), queue_offset);
        self.corrupt_entries.read().contains(&key)
    }

    /// Records and logs that the durable entry at `queue_offset` does not point to its message.
    pub(crate) fn note_corrupt_entry(&self, queue: &Queue, queue_offset: u64, cause: &str) {
        let (topic, queue_id) = (queue.topic(), queue.queue_id());
        tracing::error!(
            topic,
            queue_id,
            queue_offset,
            cause,
            "a ConsumeQueue entry is corrupt, so its message is skipped; to rebuild the queue \
             from the CommitLog, stop the broker, remove the queue's directory and restart"
        );
        let mut corrupt_entries = self.corrupt_entries.write();
        if corrupt_entries.len() >= CORRUPT_ENTRIES_MAX {
            corrupt_entries.pop_first();
        }
        corrupt_entries.insert((topic.to_owned(), queue_id, queue_offset));
        drop(corrupt_entries);
        self.is_used.store(true, Ordering::Release);
    }

    /// Quarantines a range and logs it. [`Quarantine::write`] persists the change.
    pub(crate) fn add(&self, from: u64, to: u64, cause: &str) {
        tracing::error!(
            from,
            to,
            cause,
            "a CommitLog range is corrupt and was quarantined; start any stopped replica, which \
             may repair it. If no replica has it, restore the segment from a backup"
        );
        let range = Quarantined { from, to, cause: cause.into(), found_at_ms: self.clock.now_ms() };
        let mut ranges = self.ranges.write();
        insert_uncovered(&mut ranges, &range);
        drop(ranges);
        self.is_used.store(true, Ordering::Release);
        self.changes.raise_to(self.changes.reached() + 1);
    }

    /// Removes `repaired`, which is the start or all of a range. Returns the rest of that range.
    pub(crate) fn release(&self, repaired: std::ops::Range<u64>) -> Option<Quarantined> {
        let mut ranges = self.ranges.write();
        self.lost.write().remove(&repaired.start);
        let range = ranges.remove(&repaired.start).filter(|range| repaired.end < range.to);
        let rest = range.map(|range| Quarantined { from: repaired.end, ..range });
        ranges.extend(rest.clone().map(|rest| (rest.from, rest)));
        drop(ranges);
        self.changes.raise_to(self.changes.reached() + 1);
        rest
    }

    /// Drops the parts of the ranges that retention has deleted or that are after the end of `log`.
    pub(crate) fn keep_within(&self, log: std::ops::Range<u64>) {
        let mut ranges = self.ranges.write();
        if ranges.values().any(|range| range.to > log.end) {
            // The file must change too, because new records will reuse the truncated offsets.
            self.changes.raise_to(self.changes.reached() + 1);
        }
        ranges.retain(|_, range| range.from < log.end && log.start < range.to);
        ranges.values_mut().for_each(|range| range.to = range.to.min(log.end));
        self.lost.write().retain(|from| ranges.contains_key(from));
        let has_corrupt_entries = !self.corrupt_entries.read().is_empty();
        self.is_used.store(has_corrupt_entries || !ranges.is_empty(), Ordering::Release);
    }

    /// Adds `count` to the number of skipped messages.
    pub(crate) fn note_skipped(&self, count: u64) {
        self.skipped.fetch_add(count, Ordering::Relaxed);
    }

    /// Returns the number of messages skipped since the store opened.
    pub(crate) fn skipped(&self) -> u64 {
        self.skipped.load(Ordering::Relaxed)
    }

    /// Returns all quarantined ranges in log order.
    pub(crate) fn all(&self) -> Vec<Quarantined> {
        let ranges = self.ranges.read();
        ranges.values().cloned().collect()
    }

    /// Writes the file if the ranges have changed. Call this before writing a checkpoint that
    /// covers a new range.
    ///
    /// # Errors
    /// Returns an error if the write fails. The old file remains valid.
    pub(crate) async fn write(&self, disk: &Disk) -> io::Result<()> {
        let changes = self.changes.reached();
        if self.written.load(Ordering::Acquire) == changes {
            return Ok(());
        }
        let ranges = self.all();
        let lost =
            ranges.iter().map(|it| it.from).filter(|it| self.lost.read().contains(it)).collect();
        checked_file::write(disk, &self.path, &Page { ranges, lost }).await?;
        self.written.store(changes, Ordering::Release);
        Ok(())
    }
}

/// Inserts the parts of `new` that no range in `ranges` covers yet.
fn insert_uncovered(ranges: &mut BTreeMap<u64, Quarantined>, new: &Quarantined) {
    let mut from = new.from;
    while from < new.to {
        from = match ranges.range(..=from).next_back() {
            Some((_, known)) if from < known.to => known.to,
            _ => {
                let to = ranges.range(from..new.to).next().map_or(new.to, |(next, _)| *next);
                ranges.insert(from, Quarantined { from, to, ..new.clone() });
                to
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn corruption_around_a_quarantined_range_is_quarantined_on_both_sides() {
        let world = sim::World::new(1);
        let runtime = world.runtime(&world.node("broker"));
        world.block_on(async {
            let (disk, path) = (runtime.disk, "quarantine.json");
            let open = || Quarantine::open(&disk, runtime.clock.clone(), path.to_owned());
            let added = open().await.expect("a missing file is not an error");
            added.add(20, 30, "rot");
            added.add(10, 40, "rot");
            let nested = br#"{"ranges":[{"from":10,"to":40,"cause":"","foundAtMs":0},
                {"from":20,"to":30,"cause":"","foundAtMs":0}]}"#;
            disk.replace(path, nested).await.expect("the disk has space");
            for quarantine in [added, open().await.expect("the file is valid")] {
                let covered: Vec<u64> =
                    (0..50).filter(|at| quarantine.end_of(*at).is_some()).collect();
                assert_eq!(covered, (10..40).collect::<Vec<_>>());
            }
        });
    }

    #[test]
    fn range_added_during_a_write_is_persisted_by_the_next_write() {
        let world = sim::World::new(1);
        let runtime = world.runtime(&world.node("broker"));
        world.block_on(async {
            let (disk, path) = (runtime.disk, "quarantine.json");
            let open = || Quarantine::open(&disk, runtime.clock.clone(), path.to_owned());
            let quarantine = open().await.expect("a missing file is not an error");
            quarantine.add(10, 20, "rot");
            let found_meanwhile = async { quarantine.add(30, 40, "rot") };
            let (written, ()) = tokio::join!(quarantine.write(&disk), found_meanwhile);
            written.expect("the disk has space");
            quarantine.write(&disk).await.expect("the disk has space");
            let ranges = open().await.expect("the file is valid").all();
            assert_eq!(ranges.iter().map(|it| it.from).collect::<Vec<_>>(), [10, 30]);
        });
    }
}

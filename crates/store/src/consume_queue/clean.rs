//! Retention for one queue: advances its minimum offset and removes files whose records have been
//! deleted from the log.

use std::io;
use std::ops::Range;

use super::entry::Entry;
use super::queue::Queue;
use crate::segment_set::FileError;

/// The longest run of filler entries that is treated as a gap inside a queue. A longer run is
/// assumed to be the padding before the queue's first message.
const HOLE_LEN_MAX: u64 = 4_096;

/// The number of entries before a binary search result that are checked for being out of order.
const LOOK_BACK_LEN: u64 = 64;

/// Returns the offset up to which a queue has expired, if `expired.json` determines it.
pub(crate) type ExpiredTo<'a> = &'a (dyn Fn(&Queue) -> Option<u64> + Sync);

impl Queue {
    /// Drops the entries that point below `min_physical`, whose records are deleted or about to be.
    /// First advances the queue's minimum offset. Then durably removes the files below it, oldest
    /// first, but never the last file. `durable_to` is the offset up to which the log is durable.
    ///
    /// # Errors
    /// Returns a [`FileError`]. The call can be retried unless the error is a failed fsync.
    pub(crate) async fn clean(
        &self,
        min_physical: u64,
        durable_to: u64,
        expired: ExpiredTo<'_>,
    ) -> Result<(), FileError> {
        let end = self.end();
        if end == 0 {
            return Ok(());
        }
        let min = self.first_unexpired(min_physical, end, expired).await;
        self.raise_min(min.map_err(FileError::Change)?);
        loop {
            let spans = self.spans();
            let Some(first) = spans.first().filter(|_| spans.len() > 1) else { break };
            if self.min_offset() < first.end_offset() {
                break;
            }
            let is_needed = self.is_only_record_of_end(first.end_offset(), durable_to).await;
            if is_needed.map_err(FileError::Change)?
                || self.is_only_record_of_start(first.end_offset())
            {
                self.clean_again();
                break;
            }
            self.remove_first(*first).await?;
        }
        Ok(())
    }

    /// Like [`Queue::first_at`], but passes the `expired` offsets only over fillers, because corrupt
    /// entries look expired too.
    async fn first_unexpired(
        &self,
        log_start: u64,
        end: u64,
        expired: ExpiredTo<'_>,
    ) -> io::Result<u64> {
        let found = self.first_at(log_start, end).await?;
        let start = expired(self).map_or(found, |start| start.max(self.min_offset()));
        Ok(if found <= start || self.follows_filler(found).await? { found } else { start })
    }

    /// Returns true if the entry before `offset`, which must be positive, is a filler.
    pub(crate) async fn follows_filler(&self, offset: u64) -> io::Result<bool> {
        Ok(self.entry(offset - 1).await?.is_some_and(|entry| entry.is_filler()))
    }

    /// Returns the log offset in the written entry at `at`, unless the entry is a filler or missing.
    /// Caches the entry of a deleted message, which retention needs again for each segment.
    pub(crate) async fn physical_at(&self, at: u64) -> io::Result<Option<u64>> {
        if let Some((offset, physical)) = self.with_summary(|summary| summary.last_deleted)
            && offset == at
            && self.span(at).is_some()
        {
            return Ok(physical);
        }
        let Some(entry) = self.entry(at).await? else { return Ok(None) };
        let physical = (!entry.is_filler()).then_some(entry.physical);
        if at < self.min_offset() {
            self.with_summary(|summary| summary.last_deleted = Some((at, physical)));
        }
        Ok(physical)
    }

    /// Returns true if the file that ends at `end` would be the only evidence of the queue's end
    /// offset after a power loss. Such a file must be kept, to prevent this sequence:
    ///
    /// 1. Retention deletes every message of a queue whose last file is full.
    /// 2. The next message starts a new file, and the old file is removed.
    /// 3. The power fails before that message is flushed.
    /// 4. Recovery finds neither a message nor an entry, and the queue restarts at offset 0.
    async fn is_only_record_of_end(&self, end: u64, durable_to: u64) -> io::Result<bool> {
        if self.min_offset() > end {
            return Ok(false);
        }
        // Check two entries, because a corrupt one can permanently point beyond the log.
        for offset in (end..self.end()).take(2) {
            if self.entry(offset).await?.is_some_and(|next| next.end() <= durable_to) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns the queue offsets of the messages in `range` of the log, which must be dispatched.
    pub(crate) async fn offsets_in(&self, range: Range<u64>) -> io::Result<Range<u64>> {
        let end = self.first_at(range.end, self.end()).await?;
        Ok(self.first_at(range.start, end).await?..end)
    }

    /// Returns the first queue offset before `end` whose record is at or after `min_physical`, or
    /// `end` if there is none. A queue's entries are in log order, so this is a binary search. A
    /// filler is treated like the next real entry, so that a gap does not hide earlier messages.
    ///
    /// # Errors
    /// Returns an error if a queue file cannot be read.
    pub(crate) async fn first_at(&self, min_physical: u64, end: u64) -> io::Result<u64> {
        let first = self.spans().first().map_or(end, |span| span.first());
        let from = first.max(self.min_offset()).min(end);
        // Recovery passes an `end` that the queue does not have yet.
        if from < self.end() && !self.may_start_before(from, min_physical) {
            return Ok(from);
        }
        let mut found = end;
        // A corrupt entry is out of order and can make the search overshoot. If entries shortly
        // before the result still point into the log, repeat the search below them.
        loop {
            found = self.binary_search(min_physical, from, found).await?;
            match self.in_log_before(min_physical, from, found).await? {
                Some(queue_offset) => found = queue_offset,
                None => return Ok(found),
            }
        }
    }

    /// Returns the lowest queue offset shortly before `found` whose record is at or after
    /// `min_physical`. There is none if the queue's entries are in order.
    async fn in_log_before(
        &self,
        min_physical: u64,
        from: u64,
        found: u64,
    ) -> io::Result<Option<u64>> {
        let mut at = from.max(found.saturating_sub(LOOK_BACK_LEN));
        while at < found {
            let entries = self.entries(at, found - at).await?;
            if entries.is_empty() {
                return Ok(None);
            }
            for bytes in entries.as_chunks().0 {
                let entry = Entry::decode(bytes);
                let entry = entry.filter(|entry| !entry.is_filler());
                if entry.is_some_and(|entry| entry.physical >= min_physical) {
                    return Ok(Some(at));
                }
                at += 1;
            }
        }
        Ok(None)
    }

    /// Performs the binary search of [`Queue::first_at`] over `first..end`, assuming that the
    /// entries are in order. Returns `end` if no entry qualifies.
    async fn binary_search(&self, min_physical: u64, first: u64, end: u64) -> io::Result<u64> {
        let (mut low, mut high) = (first, end);
        let mut found = end;
        while low < high {
            // Probe the first entry first, because usually none of the queue's records were
            // deleted.
            let middle = if low == first { low } else { low.midpoint(high) };
            match self.message_from(middle, high).await? {
                Some((queue_offset, entry)) if entry.physical >= min_physical => {
                    (high, found) = (middle, queue_offset);
                }
                // There are only fillers from here to `high`.
                None if high - middle <= HOLE_LEN_MAX => high = middle,
                _ => low = middle + 1,
            }
        }
        Ok(found)
    }

    /// Returns the first entry in `at..to` that is not a filler, with its queue offset. Reads at
    /// most [`HOLE_LEN_MAX`] entries, because a longer run of fillers precedes the first message.
    pub(crate) async fn message_from(&self, at: u64, to: u64) -> io::Result<Option<(u64, Entry)>> {
        let to = to.min(at + HOLE_LEN_MAX);
        let (mut at, mut count) = (at, 1);
        while at < to {
            let entries = self.entries(at, count.min(to - at)).await?;
            if entries.is_empty() {
                return Ok(None);
            }
            for bytes in entries.as_chunks().0 {
                let entry = Entry::decode(bytes);
                match entry.filter(|entry| !entry.is_filler()) {
                    Some(entry) => return Ok(Some((at, entry))),
                    None => at += 1,
                }
            }
            count = HOLE_LEN_MAX;
        }
        Ok(None)
    }
}

//! Reads the entries of a queue, and searches a queue by store time.

use std::ops::Range;

use bytes::Bytes;
use message::record::View;
use message::{PhysicalOffset, QueueOffset};

use super::Store;
use crate::consume_queue::{Entry, MessageTime, QueueHandle};
use crate::error::ReadError;
use crate::rebuild_entry::{belongs_to, rebuild_entry};
use crate::search::referenced_record_at;

/// A message stored within this many ms of the search time is considered a match, even if the clock
/// has stepped back.
const CLOSE_MS: u64 = 3_600_000;

/// Selects the message that a search by time returns when no message, or several, have exactly that
/// time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Boundary {
    /// The first message stored at or after the time, or the end of the queue if there is none.
    #[default]
    Lower,
    /// The last message stored at or before the time, or the start of the queue if there is none.
    Upper,
}

/// The ConsumeQueue entry of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueEntry {
    /// The CommitLog offset of the record.
    pub physical: PhysicalOffset,
    /// The length of the record in bytes.
    pub len: u32,
    /// The hash of the message's tags, or the due time of a delayed message.
    pub tags_code: i64,
}

impl Store {
    /// Returns up to `count` visible entries of a queue starting at `from`. Returns fewer at the end of
    /// a file.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if a read fails.
    pub async fn queue_entries(
        &self,
        queue: &QueueHandle,
        from: QueueOffset,
        count: u64,
    ) -> Result<Vec<QueueEntry>, ReadError> {
        let visible = queue.max_offset().0.saturating_sub(from.0);
        let bytes = queue.queue().entries(from.0, count.min(visible)).await;
        // The log offset is unknown, because the entry that contains it could not be read.
        let bytes =
            bytes.map_err(|source| ReadError::Disk { offset: PhysicalOffset(0), source })?;
        let (entries, _) = bytes.as_chunks();
        let entries = entries.iter().filter_map(Entry::decode);
        Ok(entries
            .map(|entry| QueueEntry {
                physical: PhysicalOffset(entry.physical),
                len: entry.len,
                tags_code: entry.tags_code,
            })
            .collect())
    }

    /// Returns the store time in ms of the message at queue offset `at`, or `None` if it is not stored.
    /// The time of the newest message and recently requested times come from memory.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if a read fails or the message is corrupt.
    pub async fn store_time(
        &self,
        queue: &QueueHandle,
        at: QueueOffset,
    ) -> Result<Option<u64>, ReadError> {
        let log = &self.0.log;
        if (queue.min_offset()..queue.max_offset()).contains(&at)
            && let Some(cached) = queue.queue().with_summary(|summary| summary.time(at.0))
            && log.segments.find(cached.physical).is_some()
            && log.quarantine.end_of(cached.physical).is_none()
        {
            return Ok(Some(cached.stored_ms));
        }
        let Some(message) = self.read_time(queue, at).await? else { return Ok(None) };
        queue.queue().with_summary(|summary| summary.record_time(message));
        Ok(Some(message.stored_ms))
    }

    /// Caches the store times of messages in idle queues. [`Store::store_time`] would open each queue's
    /// file separately, and evict the files of active queues. Errors are left for it to report.
    pub async fn preload_times(&self, messages: &[(QueueHandle, QueueOffset)]) {
        let mut missing = Vec::new();
        let mut ranges = Vec::new();
        for (queue, at) in messages {
            if (queue.min_offset()..queue.max_offset()).contains(at)
                && queue.queue().with_summary(|summary| summary.time(at.0).is_none())
                && let Some(range) = queue.queue().closed_entry_location(at.0)
            {
                missing.push((queue, *at));
                ranges.push(range);
            }
        }
        if ranges.is_empty() {
            return;
        }
        let entries = self.0.disk.read_ranges(ranges).await;
        for ((queue, at), bytes) in missing.into_iter().zip(entries) {
            let entry = bytes.and_then(|bytes| Entry::decode(bytes.first_chunk()?));
            if let Ok(Some(record)) = self.record_of_entry(queue, at, entry).await
                && let Ok(view) = View::parse(&record)
            {
                let time = MessageTime {
                    offset: at.0,
                    physical: view.physical_offset.0,
                    stored_ms: view.store_timestamp,
                };
                queue.queue().with_summary(|summary| summary.record_time(time));
            }
        }
    }

    /// Like [`Store::store_time`], but bypasses the cache, which one binary search would fill.
    async fn read_time(
        &self,
        queue: &QueueHandle,
        at: QueueOffset,
    ) -> Result<Option<MessageTime>, ReadError> {
        if at < queue.min_offset() || at >= queue.max_offset() {
            return Ok(None);
        }
        // The log offset is unknown, because the entry that contains it could not be read.
        let failed = |source| ReadError::Disk { offset: PhysicalOffset(0), source };
        let mut entry = queue.queue().entry(at.0).await.map_err(failed)?;
        let mut record = self.record_of_entry(queue, at, entry).await?;
        let log_first = self.0.log.segments.first().map_or(0, |first| first.base);
        let is_gone = entry.is_some_and(|entry| entry.is_filler() || entry.physical < log_first);
        // Rebuild a corrupt entry, because a wrong or missing time would derail a binary search.
        if record.is_none()
            && !is_gone
            && self.0.log.refusal().is_none()
            && queue.queue().require_durable(at.0)
            && rebuild_entry(&self.0.log, queue.queue(), at.0).await.map_err(failed)?
        {
            entry = queue.queue().entry(at.0).await.map_err(failed)?;
            record = self.record_of_entry(queue, at, entry).await?;
        }
        if let Some(entry) = entry.filter(|_| record.is_none() && !is_gone) {
            // The message exists but its store time is unknown. `None` would make a search treat it as
            // deleted and therefore old.
            let offset = PhysicalOffset(entry.physical);
            let cause = format!("the entry at queue offset {at} does not point to its record");
            return Err(ReadError::Damaged { offset, cause });
        }
        let stored_ms =
            record.and_then(|record| View::parse(&record).ok().map(|view| view.store_timestamp));
        Ok(entry.zip(stored_ms).map(|(entry, stored_ms)| MessageTime {
            offset: at.0,
            physical: entry.physical,
            stored_ms,
        }))
    }

    /// Returns the record that `entry` points to, if that record belongs to queue offset `at`.
    async fn record_of_entry(
        &self,
        queue: &QueueHandle,
        at: QueueOffset,
        entry: Option<Entry>,
    ) -> Result<Option<Bytes>, ReadError> {
        let Some(entry) = entry else { return Ok(None) };
        let record = referenced_record_at(&self.0.log, PhysicalOffset(entry.physical)).await?;
        Ok(record.filter(|record| belongs_to(record, queue.queue(), at.0)))
    }

    /// Returns the first offset in `queue_offsets` whose message is not corrupt, and its store time.
    /// Corrupt messages and the gaps that they leave are skipped, because their time is unknown.
    async fn readable_time(
        &self,
        queue: &QueueHandle,
        queue_offsets: Range<u64>,
    ) -> Result<Option<(u64, Option<u64>)>, ReadError> {
        let failed = |source| ReadError::Disk { offset: PhysicalOffset(0), source };
        let mut at = queue_offsets.start;
        while at < queue_offsets.end {
            match self.read_time(queue, QueueOffset(at)).await {
                Err(ReadError::Damaged { .. }) => at += 1,
                Ok(None) => {
                    match queue.queue().message_from(at, queue_offsets.end).await.map_err(failed)? {
                        Some((next, _)) if next > at => at = next,
                        None if at >= queue.min_offset().0 => return Ok(None),
                        _ => return Ok(Some((at, None))),
                    }
                }
                stored => return Ok(Some((at, stored?.map(|message| message.stored_ms)))),
            }
        }
        Ok(None)
    }

    /// Returns the store time in ms of the queue's first readable message, or `None` if there is none.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if a read fails.
    pub async fn earliest_time(&self, queue: &QueueHandle) -> Result<Option<u64>, ReadError> {
        let queue_offsets = queue.min_offset().0..queue.max_offset().0;
        Ok(self.readable_time(queue, queue_offsets).await?.and_then(|(_, stored)| stored))
    }

    /// Returns the queue offset of the message stored at or nearest to `timestamp_ms`.
    ///
    /// Backward clock steps split the queue into runs of increasing store times. The result is in the
    /// first run (the last, for the upper boundary) that has a message with exactly that time, or that
    /// spans the time and has a message within one hour of it. Every message is thus found by its
    /// own time, and a run in which the clock jumped a year ahead does not capture searches for the
    /// skipped year. If no run qualifies, the nearest message is returned. The lower boundary of a time
    /// before all messages is the start of the queue.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if a read fails.
    pub async fn search_offset(
        &self,
        queue: &QueueHandle,
        timestamp_ms: u64,
        boundary: Boundary,
    ) -> Result<QueueOffset, ReadError> {
        let mut runs = self.runs(queue).await?;
        if let [run] = &runs[..] {
            let after = self.first_after(queue, timestamp_ms, boundary, run.clone()).await?;
            return Ok(QueueOffset(match boundary {
                Boundary::Lower => after,
                Boundary::Upper => after.saturating_sub(1).max(run.start),
            }));
        }
        let (min, max) = (runs[0].start, runs[runs.len() - 1].end);
        if boundary == Boundary::Upper {
            runs.reverse();
        }
        // The best candidate so far, as (time difference, queue offset).
        let mut nearest: Option<(u64, u64)> = None;
        let mut precedes_all = true;
        for run in runs {
            let after = self.first_after(queue, timestamp_ms, boundary, run.clone()).await?;
            precedes_all &= after == run.start;
            let found = match boundary {
                Boundary::Lower => Some(after).filter(|at| *at < run.end),
                Boundary::Upper => after.checked_sub(1).filter(|at| *at >= run.start),
            };
            let Some(found) = found else {
                // The time is later than every message stored since the last clock step, and the
                // current clock is trusted.
                if boundary == Boundary::Lower && run.end == max {
                    return Ok(QueueOffset(max));
                }
                continue;
            };
            let off_by = match self.readable_time(queue, found..run.end).await? {
                Some((_, Some(stored))) => stored.abs_diff(timestamp_ms),
                _ => u64::MAX,
            };
            let is_within = run.start < after && after < run.end;
            if off_by == 0 || (is_within && off_by <= CLOSE_MS) {
                return Ok(QueueOffset(found));
            }
            if nearest.is_none_or(|(nearest, _)| off_by < nearest) {
                nearest = Some((off_by, found));
            }
        }
        if boundary == Boundary::Lower && precedes_all {
            return Ok(QueueOffset(min));
        }
        // Without a candidate, the time is before or after all messages.
        let nothing = if boundary == Boundary::Lower { max } else { min };
        Ok(QueueOffset(nearest.map_or(nothing, |(_, found)| found)))
    }

    /// Returns the offset of the queue's first message that was not stored before `cutoff_ms`, or
    /// the end of the queue.
    ///
    /// A message with a time in the future was stored before the clock stepped back. It expires
    /// with the first later message, so that it cannot block expiry.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if a read fails.
    pub async fn first_unexpired(
        &self,
        queue: &QueueHandle,
        cutoff_ms: u64,
    ) -> Result<QueueOffset, ReadError> {
        let mut first = queue.min_offset().0;
        // Usually no message has expired. The search below handles an unreadable first message.
        if let Ok(Some(stored_ms)) = self.store_time(queue, QueueOffset(first)).await
            && (cutoff_ms..=self.clock().now_ms()).contains(&stored_ms)
        {
            return Ok(QueueOffset(first));
        }
        for run in self.runs(queue).await? {
            let after = self.first_after(queue, cutoff_ms, Boundary::Lower, run.clone()).await?;
            if after > run.start {
                first = after;
            }
            if let Some((_, Some(stored))) = self.readable_time(queue, after..run.end).await?
                && stored <= self.clock().now_ms()
            {
                break;
            }
        }
        Ok(QueueOffset(first))
    }

    /// Splits a queue into ranges of increasing store times, oldest first. Returns at least one range.
    async fn runs(&self, queue: &QueueHandle) -> Result<Vec<Range<u64>>, ReadError> {
        let (min, max) = (queue.min_offset().0, queue.max_offset().0);
        let (mut start, max) = (min, max.max(min));
        let mut runs = Vec::new();
        for step in self.0.log.clock_steps.after(self.0.log.min_offset()) {
            let at = queue.queue().first_at(step, max).await;
            let at =
                at.map_err(|source| ReadError::Disk { offset: PhysicalOffset(step), source })?;
            if start < at && at < max {
                runs.push(start..at);
                start = at;
            }
        }
        runs.push(start..max);
        Ok(runs)
    }

    /// Returns the first offset in `run` that was stored at or after `timestamp_ms` (lower boundary),
    /// or strictly after it (upper boundary).
    async fn first_after(
        &self,
        queue: &QueueHandle,
        timestamp_ms: u64,
        boundary: Boundary,
        run: Range<u64>,
    ) -> Result<u64, ReadError> {
        let is_after = |stored: u64| match boundary {
            Boundary::Lower => stored >= timestamp_ms,
            Boundary::Upper => stored > timestamp_ms,
        };
        let (mut low, mut high) = (run.start, run.end);
        while low < high {
            let middle = low + (high - low) / 2;
            // A deleted message is treated as older than every stored message.
            match self.readable_time(queue, middle..high).await? {
                None => high = middle,
                Some((at, stored)) if stored.is_none_or(|stored| !is_after(stored)) => low = at + 1,
                Some(_) => high = middle,
            }
        }
        Ok(low)
    }
}

//! Iterates over the records of the log.

use std::io;

use bytes::Bytes;
use runtime::sync::yield_now;

use super::log::CommitLog;
use super::read::{BadRecord, Found, next_at};
use super::scan::next_valid_offset;
use crate::quarantine::Quarantine;
use crate::segment_set::SegmentSet;

/// The number of bytes loaded at a time and scanned between yields.
const LOOK_LEN: u64 = 1 << 20;

/// An iterator over the validated records in a range of the log. Skips quarantined ranges.
pub(crate) struct Walk<'a> {
    segments: &'a SegmentSet,
    quarantine: &'a Quarantine,
    /// The offset of the next record.
    pub(crate) at: u64,
    /// The offset at which iteration stops.
    end: u64,
    loaded_to: u64,
}

impl<'a> Walk<'a> {
    /// Creates an iterator over `range`, which must start on a record boundary.
    pub(crate) fn new(
        segments: &'a SegmentSet,
        quarantine: &'a Quarantine,
        range: std::ops::Range<u64>,
    ) -> Self {
        Self { segments, quarantine, at: range.start, end: range.end, loaded_to: range.start }
    }

    /// Returns the next record, or `None` after the last segment or the end of the range. An error
    /// describes the invalid data at `at` and does not advance the iterator.
    pub(crate) fn next(&mut self) -> Result<Option<Bytes>, BadRecord> {
        loop {
            if let Some(to) = self.quarantine.end_of(self.at) {
                self.at = to;
                continue;
            }
            if self.at >= self.end {
                return Ok(None);
            }
            let Some(segment) = self.segments.find(self.at) else { return Ok(None) };
            match next_at(&segment, self.at)? {
                Found::Record(record) => {
                    self.at += record.len() as u64;
                    return Ok(Some(record));
                }
                Found::SegmentEnd => self.at = segment.end(),
            }
        }
    }

    /// Like [`Walk::next`], but does not block the thread. Loads the upcoming data and yields once
    /// every [`LOOK_LEN`] bytes.
    pub(crate) async fn next_loaded(
        &mut self,
        log: &CommitLog,
    ) -> Result<Option<Bytes>, BadRecord> {
        if self.at >= self.loaded_to
            && let Some(segment) = self.segments.find(self.at)
        {
            self.loaded_to = (self.at + LOOK_LEN).min(segment.end());
            if !segment.is_loaded(self.at..self.loaded_to) {
                log.load(&segment, self.at..self.loaded_to).await;
            }
            yield_now().await;
        }
        self.next()
    }

    /// Quarantines the corrupt range at `at` and advances to the next valid record, or to `limit`
    /// if there is none before it.
    pub(crate) fn pass(&mut self, bad: &BadRecord, limit: u64) -> io::Result<()> {
        let to = next_valid_offset(self.segments, self.at + 1, limit)?;
        self.quarantine.add(self.at, to, &bad.to_string());
        self.at = to;
        Ok(())
    }
}

//! Iterates over the CommitLog's records and continues after corrupt ranges.
//!
//! This is deliberately separate from recovery's iterator. Recovery stops at the first invalid
//! byte, whereas a check must report what follows it.

use std::io;

use bytes::Bytes;
use message::record::{MAGIC_BLANK, MAGIC_V1, MAGIC_V2, PHYSICAL_OFFSET_AT, RecordError, View};
use runtime::Disk;

use super::survey::SegmentInfo;
use super::window::Window;
use crate::commit_log::Found;
use crate::layout::{BLANK_HEAD_LEN, PAGE_LEN, u32_at};

/// The number of bytes needed to recognize a record: its header up to and including the offset
/// field.
const HEAD_LEN: u64 = PHYSICAL_OFFSET_AT as u64 + 8;

/// The reason why there is no record at an offset.
#[derive(Debug, thiserror::Error)]
pub(super) enum Cause {
    /// The bytes are zero, so nothing was ever written there.
    #[error("the bytes are zero")]
    Zeros,
    /// The bytes do not parse as a record.
    #[error("{0}")]
    Record(#[from] RecordError),
    /// The record's offset field does not match its location.
    #[error("the record's offset field is {0}")]
    Position(u64),
    /// The blank marker does not extend to the end of the segment.
    #[error("the blank marker covers {len} bytes, but the segment has {left} left")]
    Blank { len: u32, left: u64 },
    /// No segment contains a record at the offset.
    #[error("the log has no record at this offset")]
    Outside,
    /// The read failed.
    #[error("{0}")]
    Disk(#[from] io::Error),
}

/// The result of one step through the log.
pub(super) enum Step {
    /// A record whose offset field matches its location. Its body has not been checked.
    Record(Bytes),
    /// The blank marker at the end of a segment.
    Blank,
    /// Invalid data.
    Bad(Bad),
    /// The end of the last segment.
    End,
}

/// An offset that has no valid record.
pub(super) struct Bad {
    /// The reason why there is no record.
    pub(super) cause: Cause,
    /// The offset of the next record, if there is one. Iteration continues there.
    pub(super) next: Option<u64>,
    /// The offset of the first nonzero byte between the invalid offset and `next`.
    pub(super) residue: Option<u64>,
}

/// An iterator over the records in a sequence of segments.
pub(super) struct Walk<'a> {
    disk: &'a Disk,
    segments: &'a [SegmentInfo],
    index: usize,
    window: Option<Window>,
    /// The offset of the next step.
    at: u64,
}

impl<'a> Walk<'a> {
    /// Creates an iterator at `at`, which must be the start of a record or precede all segments.
    pub(super) fn new(disk: &'a Disk, segments: &'a [SegmentInfo], at: u64) -> Self {
        let index =
            segments.iter().position(|segment| at < segment.end()).unwrap_or(segments.len());
        let at = segments.get(index).map_or(at, |segment| at.max(segment.base));
        Self { disk, segments, index, window: None, at }
    }

    /// Returns the start offset of the first segment.
    pub(super) fn start(&self) -> u64 {
        self.segments.first().map_or(0, |segment| segment.base)
    }

    /// Returns the offset of the next step.
    pub(super) fn at(&self) -> u64 {
        self.at
    }

    /// Returns the file that contains log offset `at` and the byte position within it.
    pub(super) fn file_of(&self, at: u64) -> (String, u64) {
        let segment =
            self.segments.iter().rfind(|segment| segment.base <= at).or(self.segments.first());
        let unknown = || ("commitlog".to_owned(), at);
        segment
            .map_or_else(unknown, |segment| (segment.path.clone(), at.saturating_sub(segment.base)))
    }

    /// Reads the next item and advances past it.
    pub(super) async fn step(&mut self) -> Step {
        let segments = self.segments;
        let Some(segment) = segments.get(self.index) else { return Step::End };
        let at = self.at;
        let found = match self.window_of(segment).await {
            Ok(window) => found_at(window, segment, at),
            Err(error) => Err(error.into()),
        };
        match found {
            Ok(Found::Record(record)) => {
                self.move_to(self.at + record.len() as u64);
                Step::Record(record)
            }
            Ok(Found::SegmentEnd) => {
                self.move_to(segment.end());
                Step::Blank
            }
            Err(cause) => {
                let (next, residue) = self.search(self.at).await;
                match next {
                    Some(next) => self.move_to(next),
                    None => self.index = self.segments.len(),
                }
                Step::Bad(Bad { cause, next, residue })
            }
        }
    }

    /// Seeks to `at` and returns the record there.
    pub(super) async fn record_at(&mut self, at: u64) -> Result<Bytes, Cause> {
        let holds = |segment: &SegmentInfo| segment.base <= at && at < segment.end();
        let segments = self.segments;
        let Some(index) = segments.iter().position(holds) else { return Err(Cause::Outside) };
        if index != self.index {
            self.window = None;
        }
        (self.index, self.at) = (index, at);
        let segment = &segments[index];
        let window = self.window_of(segment).await?;
        match found_at(window, segment, at)? {
            Found::Record(record) => Ok(record),
            Found::SegmentEnd => Err(Cause::Outside),
        }
    }

    /// Moves to `at`, which is the start of a record or the end of a segment.
    fn move_to(&mut self, at: u64) {
        self.at = at;
        while let Some(segment) =
            self.segments.get(self.index).filter(|segment| segment.end() <= at)
        {
            self.index += 1;
            self.window = None;
            self.at = self.at.max(segment.end());
        }
        if let Some(segment) = self.segments.get(self.index) {
            self.at = self.at.max(segment.base);
        }
    }

    async fn window_of(&mut self, segment: &SegmentInfo) -> io::Result<&mut Window> {
        let window = match self.window.take() {
            Some(window) => window,
            None => Window::open(self.disk, &segment.path).await?,
        };
        Ok(self.window.insert(window))
    }

    /// Returns the offset of the first record after `from`, and that of the first nonzero byte at
    /// or after `from`.
    pub(super) async fn search(&self, from: u64) -> (Option<u64>, Option<u64>) {
        let mut residue = None;
        for segment in &self.segments[self.index.min(self.segments.len())..] {
            // Skip a segment that cannot be opened, because none of its records are readable.
            let Ok(mut window) = Window::open(self.disk, &segment.path).await else { continue };
            let found = search_segment(&mut window, segment, from, &mut residue);
            if found.is_some() {
                return (found, residue);
            }
        }
        (None, residue)
    }
}

/// Reads the record or end-of-segment marker at log offset `at` in `segment`.
fn found_at(window: &mut Window, segment: &SegmentInfo, at: u64) -> Result<Found, Cause> {
    let left = segment.end() - at;
    if left < BLANK_HEAD_LEN {
        return Ok(Found::SegmentEnd);
    }
    let head = window.get(at - segment.base, BLANK_HEAD_LEN)?;
    let (len, magic) = (u32_at(&head, 0), u32_at(&head, 4));
    if magic == MAGIC_BLANK {
        let fits = u64::from(len) == left;
        return if fits { Ok(Found::SegmentEnd) } else { Err(Cause::Blank { len, left }) };
    }
    if (len, magic) == (0, 0) {
        return Err(Cause::Zeros);
    }
    if magic != MAGIC_V1 && magic != MAGIC_V2 {
        return Err(RecordError::Magic(magic).into());
    }
    if u64::from(len) > left {
        return Err(RecordError::Short { needed: len as usize, have: left as usize }.into());
    }
    let record = window.get(at - segment.base, u64::from(len).max(BLANK_HEAD_LEN))?;
    let view = View::parse(&record)?;
    if view.physical_offset.0 != at {
        return Err(Cause::Position(view.physical_offset.0));
    }
    Ok(Found::Record(record))
}

/// Returns the offset of the first record after `from` in one segment.
fn search_segment(
    window: &mut Window,
    segment: &SegmentInfo,
    from: u64,
    residue: &mut Option<u64>,
) -> Option<u64> {
    let end = segment.base + window.data_end();
    let mut at = from.max(segment.base);
    while at < end {
        let chunk = window.readable(at - segment.base);
        let first = chunk.iter().position(|byte| *byte != 0);
        if let (None, Some(first)) = (&residue, first) {
            *residue = Some(at + first as u64);
        }
        for start in first.map_or(0..0, |_| 0..chunk.len().saturating_sub(HEAD_LEN as usize)) {
            let candidate = at + start as u64;
            let is_record = candidate != from
                && may_start(&chunk[start..], candidate)
                && matches!(found_at(window, segment, candidate), Ok(Found::Record(_)));
            if is_record {
                return Some(candidate);
            }
        }
        if chunk.is_empty() {
            // Skip the unreadable page.
            at = segment.base + (at - segment.base + 1).next_multiple_of(PAGE_LEN);
            continue;
        }
        let read = chunk.len() as u64;
        // Overlap the windows, so that a header at the end of this one is complete in the next.
        at += if at + read >= end || read <= HEAD_LEN { read } else { read - HEAD_LEN };
    }
    None
}

/// Returns true if `bytes` start with a record's magic and an offset field equal to `at`.
fn may_start(bytes: &[u8], at: u64) -> bool {
    // Test the first byte, which both magics share, to reject most positions quickly.
    bytes[4] == (MAGIC_V1 >> 24) as u8
        && matches!(u32_at(bytes, 4), MAGIC_V1 | MAGIC_V2)
        && bytes[PHYSICAL_OFFSET_AT..][..8] == at.to_be_bytes()
}

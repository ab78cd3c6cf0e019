//! One log as a copy of another: reading what is appended and not yet visible, and taking over what
//! was read elsewhere, byte for byte.
//!
//! *Invariant:* a copy holds whole records, each checked before it is taken, at the same offsets and
//! in segments that end where the original's do.

use std::io;

use bytes::Bytes;
use message::PhysicalOffset;
use message::record::{MAGIC_BLANK, RecordError, View};

use super::append::{Appender, takes_place};
use super::log::CommitLog;
use super::read::{Found, check, next_at};
use crate::consume_queue::Known;
use crate::error::{AppendError, CopyError};
use crate::layout::BLANK_HEAD_LEN;
use crate::segment_set::Segment;

/// A piece of a log, on its way to a copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part {
    /// Whole records of one segment, and the head of the blank behind them where the segment ends.
    Records {
        /// The offset of the first one.
        from: u64,
        /// Their bytes.
        bytes: Bytes,
        /// Where the log goes on.
        next: u64,
    },
    /// Nothing readable stands here; the log goes on at `to`.
    Damaged {
        /// Where the range begins.
        from: u64,
        /// Where the log goes on.
        to: u64,
    },
}

impl Part {
    /// What is left of it behind `at`, up to where a copy has taken it.
    pub fn behind(self, at: u64) -> Self {
        match self {
            Self::Records { from, bytes, next } if at > from => {
                let taken = bytes.len().min((at - from) as usize);
                Self::Records { from: at, bytes: bytes.slice(taken..), next }
            }
            other => other,
        }
    }

    /// Where the log goes on behind it.
    pub fn next(&self) -> u64 {
        match self {
            Self::Records { next, .. } => *next,
            Self::Damaged { to, .. } => *to,
        }
    }
}

/// What a copy has taken over of some records.
pub(crate) struct Taken {
    /// The length of their bytes.
    pub len: usize,
    /// The length of the record behind them, when it is damaged although it looks sound.
    pub damaged: Option<u64>,
}

impl CommitLog {
    /// What stands at `from`, up to `bytes_max` bytes of it or one record; `None` at the end of what
    /// can be read, whether it is visible or not.
    ///
    /// # Errors
    /// What the disk says; `NotFound` when the segment was cleaned away.
    pub(crate) async fn part(&self, from: u64, bytes_max: u64) -> io::Result<Option<Part>> {
        // Each record is checked that may have changed since it was written.
        self.read_part(from, bytes_max, self.recent().contains(&from)).await
    }

    /// The same; what `is_recent` is taken to be in memory and sound.
    pub(crate) async fn read_part(
        &self,
        from: u64,
        bytes_max: u64,
        is_recent: bool,
    ) -> io::Result<Option<Part>> {
        let limit = self.committed.reached();
        if from >= limit {
            return Ok(None);
        }
        if from < self.min_offset() {
            let cause = format!("offset {from} of the CommitLog was cleaned away");
            return Err(io::Error::new(io::ErrorKind::NotFound, cause));
        }
        let Some(segment) = self.segments.find(from) else {
            return Err(io::Error::new(io::ErrorKind::NotFound, "there is no segment"));
        };
        let end = limit.min(segment.end());
        if let Some(to) = self.quarantine().end_of(from) {
            return Ok(Some(Part::Damaged { from, to: to.min(end) }));
        }
        if !is_recent && !segment.is_loaded(from..end.min(from + bytes_max)) {
            self.load(&segment, from..end.min(from + bytes_max)).await;
        }
        // A copy that keeps up takes all there is, which ends where a record ends.
        let is_all = is_recent && end - from <= bytes_max && end + BLANK_HEAD_LEN <= segment.end();
        let is_all = is_all && !self.quarantine().all().iter().any(|damage| damage.to > from);
        let (mut at, mut next) = (if is_all { end } else { from }, None);
        while at < end && next.is_none() {
            if segment.end() - at < BLANK_HEAD_LEN || self.quarantine().end_of(at).is_some() {
                break;
            }
            let len = match is_recent {
                true => record_len(&segment, at)?,
                false => match next_at(&segment, at) {
                    Ok(Found::Record(record)) => Some(record.len() as u64),
                    Ok(Found::SegmentEnd) => None,
                    Err(_) if at > from => break,
                    Err(bad) => return self.damaged_part(from, end, &bad.to_string()).await,
                },
            };
            match len {
                None => {
                    at += BLANK_HEAD_LEN;
                    next = Some(segment.end());
                }
                Some(len) if at > from && at + len - from > bytes_max => break,
                Some(len) => at += len,
            }
        }
        let next = next.unwrap_or(match segment.end() - at < BLANK_HEAD_LEN {
            true => segment.end(),
            false => at,
        });
        Ok(Some(Part::Records { from, bytes: segment.slice(from..at)?, next }))
    }

    /// What cannot be read at `from` is put on record, if it was durable; until it is, it may be
    /// anything.
    async fn damaged_part(&self, from: u64, end: u64, cause: &str) -> io::Result<Option<Part>> {
        if !self.examine(from).await? {
            return Err(io::Error::new(io::ErrorKind::InvalidData, cause.to_owned()));
        }
        let to = self.quarantine().end_of(from).unwrap_or(end);
        Ok(Some(Part::Damaged { from, to: to.min(end) }))
    }

    /// Where the next part of a copy must begin.
    pub(crate) fn copied_to(&self) -> u64 {
        let tail = self.locked();
        behind(&tail.segment, tail.end)
    }

    /// Takes over as many records of a part as there is room for, at most up to a damaged one.
    /// `from` is where the part begins.
    ///
    /// # Errors
    /// [`CopyError`]; what stands before the record that caused it was taken.
    pub(crate) fn copy_some(
        &self,
        queues: &mut Known,
        from: u64,
        bytes: &[u8],
    ) -> Result<Taken, CopyError> {
        let mut appender = self.appender();
        if let Some(closed) = &appender.tail.refusal {
            return Err(AppendError::Poisoned(closed.clone()).into());
        }
        if let Some(busy) = self.busy(&appender.tail) {
            return Err(busy.into());
        }
        let expected = behind(&appender.tail.segment, appender.tail.end);
        if from != expected {
            return Err(misfit(expected, format!("it begins at {from}")));
        }
        let mut len = 0;
        while len < bytes.len() {
            let damaged = far_record(queues, &bytes[len..]);
            if damaged.is_some() {
                return Ok(Taken { len, damaged });
            }
            match appender.copy_one(queues, &bytes[len..]) {
                Ok(one) => len += one,
                Err(CopyError::Append(AppendError::SegmentNotReady)) => break,
                Err(error) => return Err(error),
            }
        }
        Ok(Taken { len, damaged: None })
    }

    /// Steps over a range that the original cannot read, to `to` in the same segment or its end.
    ///
    /// # Errors
    /// [`CopyError`].
    pub(crate) async fn copy_damage(&self, from: u64, to: u64) -> Result<(), CopyError> {
        let expected = self.copied_to();
        if from != expected || to <= from {
            return Err(misfit(expected, format!("a damaged range from {from} to {to}")));
        }
        // On record before anything stands behind it.
        self.quarantine().add(from, to, "the master cannot read it");
        self.quarantine().write(&self.disk).await?;
        let mut appender = self.appender();
        appender.leave_full_segment()?;
        let end = appender.tail.segment.end();
        if to > end {
            return Err(misfit(from, format!("a damaged range to {to}, beyond the segment")));
        }
        appender.check_blocks(&appender.tail.segment, from, to - from)?;
        appender.tail.end = to;
        Ok(())
    }
}

impl Appender<'_> {
    /// Takes the record, or the head of a blank, that `bytes` begin with; gives its length.
    fn copy_one(&mut self, queues: &mut Known, bytes: &[u8]) -> Result<usize, CopyError> {
        self.leave_full_segment()?;
        let (at, segment_end) = (self.tail.end, self.tail.segment.end());
        let view = match View::parse(bytes) {
            Ok(view) => view,
            Err(RecordError::Blank { len }) if u64::from(len) == segment_end - at => {
                // As much as is left here does not fit: whoever waits is to wait for the next one.
                let next = self.next_segment(segment_end - at)?;
                self.check_blocks(&self.tail.segment, at, 0)?;
                self.write(&[&bytes[..BLANK_HEAD_LEN as usize]])?;
                self.enter(next)?;
                return Ok(BLANK_HEAD_LEN as usize);
            }
            Err(error) => return Err(misfit(at, error.to_string())),
        };
        check(&view, at).map_err(|bad| misfit(at, bad.to_string()))?;
        let len = u64::from(view.store_size);
        if at + len + BLANK_HEAD_LEN > segment_end {
            let cause = format!("a record of {len} bytes; segments are of another size there");
            return Err(misfit(at, cause));
        }
        self.check_blocks(&self.tail.segment, at, len)?;
        self.write(&[&bytes[..len as usize]])?;
        self.tail.end += len;
        if takes_place(view.sys_flag) {
            // A master that follows must not give the place again.
            let queue = queues.get(view.topic, view.queue_id);
            queue.assign_from(queue.next_offset().max(view.queue_offset.0 + 1));
        }
        Ok(len as usize)
    }

    /// Goes on in the next segment where not even a blank fits behind the last record.
    fn leave_full_segment(&mut self) -> Result<(), AppendError> {
        let left = self.tail.segment.end() - self.tail.end;
        if left < BLANK_HEAD_LEN {
            let next = self.next_segment(left)?;
            self.enter(next)?;
        }
        Ok(())
    }
}

/// The length of the record that `bytes` begin with, when its place in the queue must be damaged: no
/// checksum covers it.
fn far_record(queues: &mut Known, bytes: &[u8]) -> Option<u64> {
    let view = View::parse(bytes).ok().filter(|view| takes_place(view.sys_flag))?;
    let queue = queues.get(view.topic, view.queue_id);
    queue.is_far(view.queue_offset.0).then_some(u64::from(view.store_size))
}

/// Where the log goes on behind a record that ends at `end`.
fn behind(segment: &Segment, end: u64) -> u64 {
    if segment.end() - end < BLANK_HEAD_LEN { segment.end() } else { end }
}

/// The length of the record at `at`, which is known to be one; `None` for a blank.
fn record_len(segment: &Segment, at: u64) -> io::Result<Option<u64>> {
    let head = segment.slice(at..at + BLANK_HEAD_LEN)?;
    let (len, magic) = head.split_at(4);
    let len = u32::from_be_bytes([len[0], len[1], len[2], len[3]]);
    Ok((magic != MAGIC_BLANK.to_be_bytes()).then_some(u64::from(len)))
}

fn misfit(at: u64, cause: String) -> CopyError {
    CopyError::Misfit { at: PhysicalOffset(at), cause }
}

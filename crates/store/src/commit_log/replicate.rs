//! Log replication: reads appended records, visible or not, on the master, and appends them byte
//! for byte on a replica.
//!
//! *Invariant:* a replica contains only whole, validated records, at the same offsets and with the
//! same segment boundaries as the master.

use std::io;

use bytes::Bytes;
use message::PhysicalOffset;
use message::record::{Checksum, MAGIC_BLANK, RecordError, View};

use super::append::{Appender, has_queue_offset};
use super::log::CommitLog;
use super::read::{Found, check, next_at};
use super::state_feed::{StateEntry, is_state_record};
use super::tenure::Tenure;
use crate::consume_queue::{Queue, QueueCache};
use crate::deleted::Deleted;
use crate::error::{AppendError, ReplicateError};
use crate::flow::Busy;
use crate::layout::BLANK_HEAD_LEN;
use crate::segment_set::Segment;

/// A contiguous part of a log, as it is sent to a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part {
    /// Whole records from one segment, followed by the blank marker if the segment ends there.
    Records {
        /// The offset of the first record.
        from: u64,
        /// The bytes of the records.
        bytes: Bytes,
        /// The offset at which the log continues.
        next: u64,
    },
    /// A corrupt range without readable records. The log continues at `to`.
    Damaged {
        /// The start of the corrupt range.
        from: u64,
        /// The offset at which the log continues.
        to: u64,
    },
}

impl Part {
    /// Returns the rest of this part for a replica that has already appended it up to `at`.
    pub fn behind(self, at: u64) -> Self {
        match self {
            Self::Records { from, bytes, next } if at > from => {
                let taken = bytes.len().min((at - from) as usize);
                Self::Records { from: at, bytes: bytes.slice(taken..), next }
            }
            other => other,
        }
    }

    /// Returns the offset at which the log continues after this part.
    pub fn next(&self) -> u64 {
        match self {
            Self::Records { next, .. } => *next,
            Self::Damaged { to, .. } => *to,
        }
    }
}

/// The result of appending replicated records.
pub(crate) struct Taken {
    /// The number of bytes appended.
    pub len: usize,
    /// The length of the next record, if it passes validation but has a corrupt queue offset.
    pub corrupt: Option<u64>,
}

impl CommitLog {
    /// Reads whole records starting at `from`, whether or not they are visible. Returns at most
    /// `bytes_max` bytes, but at least one record. Returns `None` at the end of the readable log.
    ///
    /// # Errors
    /// Returns an I/O error if the read fails, or `NotFound` if retention has deleted the segment.
    pub(crate) async fn part(&self, from: u64, bytes_max: u64) -> io::Result<Option<Part>> {
        // Validate all but the most recent records, because older ones may have been corrupted on
        // disk.
        if self.recent().contains(&from)
            && let Ok(part) = self.read_part(from, bytes_max, true).await
        {
            return Ok(part);
        }
        // A recent page can also be evicted and unreadable, which only the validating read handles.
        self.read_part(from, bytes_max, false).await
    }

    /// Like [`CommitLog::part`]. If `is_recent` is true, the records are assumed to be valid and in
    /// memory.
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
            let cause = format!("CommitLog offset {from} has been deleted by retention");
            return Err(io::Error::new(io::ErrorKind::NotFound, cause));
        }
        let Some(segment) = self.segments.find(from) else {
            return Err(io::Error::new(io::ErrorKind::NotFound, "no segment contains the offset"));
        };
        let end = limit.min(segment.end());
        if let Some(to) = self.quarantine.end_of(from) {
            return Ok(Some(Part::Damaged { from, to: to.min(end) }));
        }
        if !is_recent && !segment.is_loaded(from..end.min(from + bytes_max)) {
            self.load(&segment, from..end.min(from + bytes_max)).await;
        }
        // Fast path: a replica that keeps up gets all remaining bytes, which end on a record
        // boundary.
        let is_all = is_recent && end - from <= bytes_max && end + BLANK_HEAD_LEN <= segment.end();
        let is_all = is_all && !self.quarantine.all().iter().any(|corruption| corruption.to > from);
        let (mut at, mut next) = (if is_all { end } else { from }, None);
        while at < end && next.is_none() {
            if segment.end() - at < BLANK_HEAD_LEN || self.quarantine.end_of(at).is_some() {
                break;
            }
            // Even a recent record can have a corrupt length, which must not be followed.
            let unchecked = if is_recent { Some(record_len(&segment, at)?) } else { None };
            let fits = |len: u64| (BLANK_HEAD_LEN..=end - at).contains(&len);
            let len = match unchecked.filter(|len| len.is_none_or(fits)) {
                Some(len) => len,
                None => match next_at(&segment, at) {
                    Ok(Found::Record(record)) => Some(record.len() as u64),
                    Ok(Found::SegmentEnd) => None,
                    Err(_) if at > from => break,
                    Err(bad) => return self.corrupt_part(from, end, &bad.to_string()).await,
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

    /// Quarantines the unreadable range at `from` and returns it as a part. Returns an error if the
    /// range is not durable yet, because it cannot be classified as corrupt until then.
    async fn corrupt_part(&self, from: u64, end: u64, cause: &str) -> io::Result<Option<Part>> {
        if !self.examine(from).await? {
            return Err(io::Error::new(io::ErrorKind::InvalidData, cause.to_owned()));
        }
        let to = self.quarantine.end_of(from).unwrap_or(end);
        Ok(Some(Part::Damaged { from, to: to.min(end) }))
    }

    /// Returns the offset at which the next replicated part must start.
    pub(crate) fn replicated_to(&self) -> u64 {
        let tail = self.locked();
        next_record_offset(&tail.segment, tail.end)
    }

    /// Calls [`Queue::continue_at`] under the append lock.
    pub(crate) fn continue_queue(&self, queue: &Queue, next: u64) -> bool {
        let _tail = self.locked();
        queue.continue_at(next)
    }

    /// Appends as many replicated records as there is space for, stopping at a corrupt one. `from`
    /// is the log offset of `bytes`.
    ///
    /// # Errors
    /// Returns a [`ReplicateError`]. The records before the one that caused it have been appended.
    pub(crate) fn replicate_records(
        &self,
        tenure: &Tenure,
        queues: &mut QueueCache,
        deleted: &Deleted,
        from: u64,
        bytes: &[u8],
    ) -> Result<Taken, ReplicateError> {
        let mut appender = self.appender();
        if let Some(closed) = &appender.tail.refusal {
            return Err(AppendError::Poisoned(closed.clone()).into());
        }
        check_active(tenure)?;
        if let Some(busy) = self.flush_backlog(&appender.tail) {
            return Err(busy.into());
        }
        let expected = next_record_offset(&appender.tail.segment, appender.tail.end);
        if from != expected {
            return Err(misfit(expected, format!("the data starts at {from}")));
        }
        let mut len = 0;
        while len < bytes.len() {
            let is_message = || View::parse(&bytes[len..]).is_ok_and(|it| !is_state_record(&it));
            if let Some(partition) = self.guard.full_for_replication(is_message) {
                let why = partition.cause().into();
                return Err(AppendError::Busy { cause: Busy::Disk, why }.into());
            }
            let corrupt = implausible_record_len(queues, &bytes[len..]);
            if corrupt.is_some() {
                return Ok(Taken { len, corrupt });
            }
            match appender.replicate_record(queues, deleted, &bytes[len..]) {
                Ok(one) => len += one,
                Err(ReplicateError::Append(AppendError::SegmentNotReady)) => break,
                Err(error) => return Err(error),
            }
        }
        Ok(Taken { len, corrupt: None })
    }

    /// Skips a range that the master cannot read. `to` must be in the same segment as `from`, or at
    /// its end.
    ///
    /// # Errors
    /// Returns a [`ReplicateError`] if the range does not continue this log or cannot be recorded.
    pub(crate) async fn skip_corrupt_range(
        &self,
        tenure: &Tenure,
        from: u64,
        to: u64,
    ) -> Result<(), ReplicateError> {
        check_active(tenure)?;
        let expected = self.replicated_to();
        if from != expected || to <= from {
            return Err(misfit(expected, format!("unexpected corrupt range from {from} to {to}")));
        }
        // Persist the quarantine entry before anything is appended after the range.
        self.quarantine.set_lost(from, self.config.is_in_group());
        self.quarantine.add(from, to, "the range is unreadable on the master");
        self.quarantine.write(&self.disk).await?;
        let mut appender = self.appender();
        check_active(tenure)?;
        appender.leave_full_segment()?;
        let end = appender.tail.segment.end();
        if to > end {
            return Err(misfit(
                from,
                format!("the corrupt range ends at {to}, beyond the segment"),
            ));
        }
        appender.check_blocks(&appender.tail.segment, from, to - from)?;
        appender.tail.end = to;
        self.state_feed.push(to, StateEntry::Corrupt(from..to));
        Ok(())
    }
}

impl Appender<'_> {
    /// Appends the record or blank marker at the start of `bytes`. Returns its length.
    fn replicate_record(
        &mut self,
        queues: &mut QueueCache,
        deleted: &Deleted,
        bytes: &[u8],
    ) -> Result<usize, ReplicateError> {
        runtime::sim_assert!(
            !self.log.tenure().has_ended(),
            "a record was replicated between two roles"
        );
        self.leave_full_segment()?;
        let (at, segment_end) = (self.tail.end, self.tail.segment.end());
        let view = match View::parse(bytes) {
            Ok(view) => view,
            Err(RecordError::Blank { len }) if u64::from(len) == segment_end - at => {
                // Request more space than this segment has left, so that `segment_ready` waits for
                // the next segment.
                let next = self.next_segment(segment_end - at)?;
                self.check_blocks(&self.tail.segment, at, 0)?;
                self.write(&[&bytes[..BLANK_HEAD_LEN as usize]])?;
                self.enter(next)?;
                return Ok(BLANK_HEAD_LEN as usize);
            }
            Err(error) => return Err(misfit(at, error.to_string())),
        };
        check(&view, bytes, at).map_err(|bad| misfit(at, bad.to_string()))?;
        if has_queue_offset(view.sys_flag) {
            check_queue_offset(queues.get(view.topic, view.queue_id), deleted, &view)?;
        }
        let len = u64::from(view.store_size);
        if at + len + BLANK_HEAD_LEN > segment_end {
            let cause = format!(
                "a record of {len} bytes does not fit; the master has a different segment size"
            );
            return Err(misfit(at, cause));
        }
        self.check_blocks(&self.tail.segment, at, len)?;
        self.write(&[&bytes[..len as usize]])?;
        self.tail.end += len;
        if has_queue_offset(view.sys_flag) {
            // Track the queue offset, so that this replica does not assign it again if it becomes
            // the master.
            let queue = queues.get(view.topic, view.queue_id);
            queue.assign_from(queue.next_offset().max(view.queue_offset.0 + 1));
        } else if is_state_record(&view) {
            self.log.state_feed.push(self.tail.end, StateEntry::of(&view));
        }
        Ok(len as usize)
    }

    /// Rolls over to the next segment if not even a blank marker fits after the last record.
    fn leave_full_segment(&mut self) -> Result<(), AppendError> {
        let left = self.tail.segment.end() - self.tail.end;
        if left < BLANK_HEAD_LEN {
            let next = self.next_segment(left)?;
            self.enter(next)?;
        }
        Ok(())
    }
}

/// Rejects a record that dispatch would leave out of its queue, because the queue has already used
/// its offset or cannot reach it. A smaller gap is allowed, because corrupt records leave gaps.
fn check_queue_offset(
    queue: &Queue,
    deleted: &Deleted,
    view: &View<'_>,
) -> Result<(), ReplicateError> {
    let (topic, queue_id) = (view.topic, view.queue_id);
    let (offset, next) = (view.queue_offset.0, queue.next_offset());
    // A replica can know of a deletion before it receives the deleted messages.
    let is_reused = offset < next && offset >= deleted.first(topic, queue_id);
    let is_unreachable = queue.is_implausible_offset(offset) && !queue.has_no_files();
    if !is_reused && !is_unreachable {
        return Ok(());
    }
    let cause = format!(
        "the record has offset {offset} in queue {queue_id} of {topic}, but that queue continues \
         at {next} on this replica; see \"Conflicting queue offsets\" in docs/operate/upgrading.md"
    );
    Err(misfit(view.physical_offset.0, cause))
}

/// Returns an error if `tenure` has ended.
fn check_active(tenure: &Tenure) -> Result<(), AppendError> {
    if tenure.has_ended() { Err(AppendError::IsCopy) } else { Ok(()) }
}

/// Returns the length of the record at the start of `bytes` if its queue offset is implausibly far
/// ahead. That is the only sign of this corruption in a record without a record checksum.
fn implausible_record_len(queues: &mut QueueCache, bytes: &[u8]) -> Option<u64> {
    let view = View::parse(bytes).ok().filter(|view| has_queue_offset(view.sys_flag))?;
    let queue = queues.get(view.topic, view.queue_id);
    let is_corrupt = queue.is_implausible_offset(view.queue_offset.0)
        && view.checksum(bytes) == Checksum::Absent;
    is_corrupt.then_some(u64::from(view.store_size))
}

/// Returns the offset at which the log continues after a record that ends at `end`.
fn next_record_offset(segment: &Segment, end: u64) -> u64 {
    if segment.end() - end < BLANK_HEAD_LEN { segment.end() } else { end }
}

/// Returns the length of the record at `at` without validating it, or `None` for a blank marker.
fn record_len(segment: &Segment, at: u64) -> io::Result<Option<u64>> {
    let head = segment.slice(at..at + BLANK_HEAD_LEN)?;
    let (len, magic) = head.split_at(4);
    let len = u32::from_be_bytes([len[0], len[1], len[2], len[3]]);
    Ok((magic != MAGIC_BLANK.to_be_bytes()).then_some(u64::from(len)))
}

fn misfit(at: u64, cause: String) -> ReplicateError {
    ReplicateError::Misfit { at: PhysicalOffset(at), cause }
}

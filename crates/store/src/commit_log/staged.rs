//! The staging buffer for the records appended under one acquisition of the append lock.
//!
//! Records are buffered and written in one call, because the kernel's overhead per write equals the
//! cost of about ten messages. *Invariant:* the buffer is empty when the lock is released, unless
//! the write is [deferred](super::combine).
//!
//! Records that cannot be written for lack of space move to a backlog; see [`super::full_disk`].

use std::collections::VecDeque;
use std::io;

use crate::segment_set::Segment;

/// The maximum number of buffered bytes. A longer record is written directly from the receive
/// buffer.
const BUFFERED_MAX: usize = 256 << 10;

/// Records that have not been written to their segment yet.
#[derive(Default)]
pub(super) struct Staged {
    /// The log offset of the first buffered byte.
    from: u64,
    bytes: Vec<u8>,
    /// The writes that wait for free space, in log order, as (segment, log offset, bytes).
    backlog: VecDeque<(Segment, u64, Vec<u8>)>,
}

impl Staged {
    /// Buffers `parts` as the contents of `segment` at `at`, which must directly follow the
    /// buffered records.
    ///
    /// # Errors
    /// Returns an error if a write fails other than for lack of space. The buffered records may then
    /// be partly written.
    pub(super) fn put(&mut self, segment: &Segment, at: u64, parts: &[&[u8]]) -> io::Result<()> {
        let len: usize = parts.iter().map(|part| part.len()).sum();
        if self.bytes.len() + len > BUFFERED_MAX {
            self.write(segment)?;
            if len > BUFFERED_MAX {
                return self.append(segment, at, parts);
            }
        }
        if self.bytes.is_empty() {
            self.from = at;
        }
        parts.iter().for_each(|part| self.bytes.extend_from_slice(part));
        Ok(())
    }

    /// Writes the buffered records, which must all belong to `segment`.
    ///
    /// # Errors
    /// Same as [`Staged::put`].
    pub(super) fn write(&mut self, segment: &Segment) -> io::Result<()> {
        if self.bytes.is_empty() {
            return Ok(());
        }
        let mut bytes = std::mem::take(&mut self.bytes);
        let written = self.append(segment, self.from, &[&bytes]);
        bytes.clear();
        self.bytes = bytes;
        written
    }

    /// Returns true if records are buffered and their write can be deferred.
    pub(super) fn can_wait(&self) -> bool {
        !self.bytes.is_empty() && !self.has_backlog()
    }

    /// Returns true if some records wait for free space.
    pub(super) fn has_backlog(&self) -> bool {
        !self.backlog.is_empty()
    }

    /// Writes the backlog in log order.
    ///
    /// # Errors
    /// Returns the error of the first failed write, which stays in the backlog.
    pub(super) fn write_backlog(&mut self) -> io::Result<()> {
        while let Some((segment, at, bytes)) = self.backlog.front() {
            segment.append(*at, &[bytes])?;
            self.backlog.pop_front();
        }
        Ok(())
    }

    /// Writes `parts`, or adds them to the backlog if the disk is full.
    fn append(&mut self, segment: &Segment, at: u64, parts: &[&[u8]]) -> io::Result<()> {
        if !self.has_backlog() {
            match segment.append(at, parts) {
                Err(error) if error.kind() == io::ErrorKind::StorageFull => {}
                written => return written,
            }
        }
        self.backlog.push_back((segment.clone(), at, parts.concat()));
        Ok(())
    }
}

//! The staging buffer for the records appended under one acquisition of the append lock.
//!
//! Records are buffered and written in one call, because the kernel's overhead per write equals the
//! cost of about ten messages. *Invariant:* the buffer is empty when the lock is released.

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
}

impl Staged {
    /// Buffers `parts` as the contents of `segment` at `at`, which must directly follow the
    /// buffered records.
    ///
    /// # Errors
    /// Returns an error if a write fails. The buffered records may then be partly written.
    pub(super) fn put(&mut self, segment: &Segment, at: u64, parts: &[&[u8]]) -> io::Result<()> {
        let len: usize = parts.iter().map(|part| part.len()).sum();
        if self.bytes.len() + len > BUFFERED_MAX {
            self.write(segment)?;
            if len > BUFFERED_MAX {
                return segment.append(at, parts);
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
        let written = segment.append(self.from, &[&self.bytes]);
        self.bytes.clear();
        written
    }
}

//! What one hold of the append lock has appended, on its way into the segment.
//!
//! Records are gathered in memory and written in one piece: the kernel's part of a write costs as much as
//! that of some ten messages. *Invariant:* nothing is left here when the lock is given back.

use std::io;

use crate::segment_set::Segment;

/// The most bytes that are gathered. What is as long by itself is written from where it was received.
const GATHERED_MAX: usize = 256 << 10;

/// Records that stand in no segment yet.
#[derive(Default)]
pub(super) struct Staged {
    /// The offset in the log of the first byte.
    from: u64,
    bytes: Vec<u8>,
}

impl Staged {
    /// Takes the parts, which stand at `at` of the segment from now on, behind those before.
    ///
    /// # Errors
    /// What the disk says: what was gathered stands there in part or not at all.
    pub(super) fn put(&mut self, segment: &Segment, at: u64, parts: &[&[u8]]) -> io::Result<()> {
        let len: usize = parts.iter().map(|part| part.len()).sum();
        if self.bytes.len() + len > GATHERED_MAX {
            self.write(segment)?;
            if len > GATHERED_MAX {
                return segment.append(at, parts);
            }
        }
        if self.bytes.is_empty() {
            self.from = at;
        }
        parts.iter().for_each(|part| self.bytes.extend_from_slice(part));
        Ok(())
    }

    /// Writes what was gathered, all of which belongs to the segment.
    ///
    /// # Errors
    /// As for [`Staged::put`].
    pub(super) fn write(&mut self, segment: &Segment) -> io::Result<()> {
        if self.bytes.is_empty() {
            return Ok(());
        }
        let written = segment.append(self.from, &[&self.bytes]);
        self.bytes.clear();
        written
    }
}

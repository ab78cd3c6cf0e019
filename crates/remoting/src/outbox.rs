//! A connection's write buffer. Small slices are coalesced, and large slices are queued without
//! copying.

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::{Buf, Bytes, BytesMut};
use protocol::RemotingCommand;
use protocol::frame::FRAME_SIZE_MAX;

/// Slices up to this length are copied, because an extra entry in a vectored write costs more than
/// the copy.
const COPIED_MAX: usize = 1024;

/// An empty buffer with a larger capacity than this is freed.
const BUFFER_KEPT_MAX: usize = 1 << 20;

/// A command exceeds the frame size limit. A peer would close the connection on receiving it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a frame of {len} bytes exceeds the limit of {FRAME_SIZE_MAX}; send less in one command")]
pub struct FrameTooLarge {
    /// The length of the whole frame, in bytes.
    pub len: usize,
}

/// A queue of complete frames to send.
///
/// *Invariant:* `chunks` are sent before `tail`, and no chunk is empty.
#[derive(Default)]
pub struct Outbox {
    chunks: VecDeque<Bytes>,
    chunks_len: usize,
    tail: BytesMut,
}

impl Outbox {
    /// Creates an empty outbox.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the buffer at the end of the queue, into which small responses can be encoded
    /// directly.
    pub fn buffer(&mut self) -> &mut BytesMut {
        &mut self.tail
    }

    /// Appends a slice. Only small slices are copied.
    pub fn push_bytes(&mut self, bytes: Bytes) {
        if bytes.len() <= COPIED_MAX {
            self.tail.extend_from_slice(&bytes);
            return;
        }
        if !self.tail.is_empty() {
            let before = self.tail.split().freeze();
            self.push_chunk(before);
        }
        self.push_chunk(bytes);
    }

    /// Appends one frame that consists of the command, the command's own body, and then `body`.
    ///
    /// # Errors
    /// Returns [`FrameTooLarge`] if the frame exceeds the limit. Nothing is appended in that case.
    pub fn push_command(
        &mut self,
        command: &RemotingCommand,
        body: Vec<Bytes>,
    ) -> Result<(), FrameTooLarge> {
        let body_len = command.body.len() + body.iter().map(Bytes::len).sum::<usize>();
        if body_len > FRAME_SIZE_MAX {
            return Err(FrameTooLarge { len: body_len });
        }
        let before = self.tail.len();
        command.encode_head(body_len, &mut self.tail);
        let len = self.tail.len() - before + body_len;
        if len > FRAME_SIZE_MAX {
            self.tail.truncate(before);
            return Err(FrameTooLarge { len });
        }
        self.push_bytes(command.body.clone());
        body.into_iter().for_each(|slice| self.push_bytes(slice));
        Ok(())
    }

    /// Returns the number of queued bytes.
    pub fn len_bytes(&self) -> usize {
        self.chunks_len + self.tail.len()
    }

    /// Returns true if no bytes are queued.
    pub fn is_empty(&self) -> bool {
        self.len_bytes() == 0
    }

    /// Frees the buffers, unless data is queued.
    pub(crate) fn release_memory(&mut self) {
        if self.is_empty() {
            *self = Self::new();
        }
    }

    /// Moves all data from `other` to the end of this outbox.
    pub(crate) fn append(&mut self, other: &mut Outbox) {
        if self.is_empty() {
            std::mem::swap(self, other);
            return;
        }
        while let Some(chunk) = other.chunks.pop_front() {
            self.push_bytes(chunk);
        }
        other.chunks_len = 0;
        let tail = other.tail.split().freeze();
        self.push_bytes(tail);
    }

    /// Returns a copy of all queued bytes.
    pub(crate) fn into_bytes(mut self) -> Bytes {
        self.chunks.push_back(self.tail.freeze());
        self.chunks.make_contiguous().concat().into()
    }

    /// Returns all queued bytes if they are a single slice.
    pub(crate) fn contiguous(&self) -> Option<&[u8]> {
        match self.chunks.front() {
            None => Some(&self.tail),
            Some(chunk) => (chunk.len() == self.len_bytes()).then_some(chunk),
        }
    }

    /// Fills `into` with slices from the front of the queue, and returns the number of slices.
    pub(crate) fn slices<'a>(&'a self, into: &mut [IoSlice<'a>]) -> usize {
        let tail = Some(&self.tail[..]).filter(|tail| !tail.is_empty());
        let parts = self.chunks.iter().map(|chunk| &chunk[..]).chain(tail);
        into.iter_mut().zip(parts).map(|(slot, part)| *slot = IoSlice::new(part)).count()
    }

    /// Discards the first `len` bytes after they have been written.
    pub(crate) fn advance(&mut self, mut len: usize) {
        while len > 0 {
            let Some(chunk) = self.chunks.front_mut() else { break };
            let taken = len.min(chunk.len());
            chunk.advance(taken);
            if chunk.is_empty() {
                self.chunks.pop_front();
            }
            self.chunks_len -= taken;
            len -= taken;
        }
        self.tail.advance(len);
        if self.tail.is_empty() && self.tail.capacity() > BUFFER_KEPT_MAX {
            self.tail = BytesMut::new();
        }
    }

    fn push_chunk(&mut self, chunk: Bytes) {
        self.chunks_len += chunk.len();
        self.chunks.push_back(chunk);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn content(outbox: &Outbox) -> Vec<u8> {
        let mut slots = [IoSlice::new(&[]); 16];
        let count = outbox.slices(&mut slots);
        slots[..count].iter().flat_map(|slice| slice.to_vec()).collect()
    }

    #[test]
    fn bytes_leave_in_order_for_any_write_size() {
        let large = Bytes::from(vec![7; COPIED_MAX + 1]);
        let mut expected = b"head".to_vec();
        expected.extend_from_slice(&large);
        expected.extend_from_slice(b"tail");
        for step in [1, 3, 1000, expected.len()] {
            let mut outbox = Outbox::new();
            outbox.buffer().extend_from_slice(b"head");
            outbox.push_bytes(large.clone());
            outbox.push_bytes(Bytes::from_static(b"tail"));
            let mut taken = Vec::new();
            while !outbox.is_empty() {
                let now = content(&outbox);
                assert_eq!(now.len(), outbox.len_bytes());
                let part = step.min(now.len());
                taken.extend_from_slice(&now[..part]);
                outbox.advance(part);
            }
            assert_eq!(taken, expected);
        }
    }

    #[test]
    fn a_large_slice_is_not_copied() {
        let large = Bytes::from(vec![7; COPIED_MAX + 1]);
        let mut outbox = Outbox::new();
        outbox.push_bytes(large.clone());
        assert_eq!(outbox.chunks[0].as_ptr(), large.as_ptr());
    }

    #[test]
    fn appending_keeps_the_order_of_both() {
        for first in [0, 4, COPIED_MAX * 2] {
            let (mut one, mut two) = (Outbox::new(), Outbox::new());
            one.push_bytes(Bytes::from(vec![1; first]));
            two.push_bytes(Bytes::from(vec![2; COPIED_MAX * 3]));
            two.push_bytes(Bytes::from(vec![3; 5]));
            one.append(&mut two);
            assert!(two.is_empty());
            let mut expected = vec![1; first];
            expected.extend(vec![2; COPIED_MAX * 3]);
            expected.extend([3; 5]);
            assert_eq!(content(&one), expected);
        }
    }
}

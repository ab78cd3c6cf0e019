//! A connection's read buffer, which adapts its size to the traffic and splits the data into
//! frames.

use std::io;
use std::pin::pin;
use std::task::{Context, Poll};

use bytes::{BufMut, BytesMut};
use protocol::frame::{Frame, FrameError, frame_size, next_frame};
use runtime::Stream;
use tokio::io::AsyncReadExt;

/// The initial read size. It is small so that idle connections use little memory.
const READ_BYTES_MIN: usize = 4 << 10;

/// The number of consecutive small reads after which the read size is halved.
const SMALL_READS_MAX: u8 = 16;

/// The maximum number of bytes allocated in advance for the rest of a frame, so that a peer cannot
/// force a large allocation just by declaring a large frame.
const AHEAD_BYTES_MAX: usize = 1 << 20;

/// Received bytes that have not been split into frames yet.
pub(crate) struct ReadBuffer {
    buffer: BytesMut,
    /// The unused part of the last reservation. It limits a read instead of the buffer's capacity,
    /// which another connection may have set.
    reserved: usize,
    read_bytes: usize,
    read_bytes_max: usize,
    small_reads: u8,
}

impl ReadBuffer {
    /// Creates an empty buffer whose reads grow up to `read_bytes_max`.
    pub(crate) fn new(read_bytes_max: usize) -> Self {
        let read_bytes = READ_BYTES_MIN.min(read_bytes_max).max(64);
        Self { buffer: BytesMut::new(), reserved: 0, read_bytes, read_bytes_max, small_reads: 0 }
    }

    /// Reads once and returns the number of bytes read, or 0 at the end of the stream.
    pub(crate) fn poll_read(
        &mut self,
        stream: &mut Stream,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        let missing = self.missing().min(AHEAD_BYTES_MAX);
        if self.reserved < missing.max(self.read_bytes / 2) {
            self.reserved = missing.max(self.read_bytes);
        }
        let len_max = self.reserved;
        self.buffer.reserve(len_max);
        let mut free = (&mut self.buffer).limit(len_max);
        // `read_buf` keeps no state between polls, so it is safe to create a new future each time.
        let read = pin!(stream.read_buf(&mut free)).poll(context);
        if let Poll::Ready(Ok(len)) = read {
            self.reserved -= len;
            self.adapt(len, len_max);
        }
        read
    }

    /// Removes and returns the next complete frame, if any.
    pub(crate) fn next_frame(&mut self) -> Result<Option<Frame>, FrameError> {
        next_frame(&mut self.buffer)
    }

    /// Returns the declared length of the partial frame, if its length prefix has arrived.
    pub(crate) fn partial_frame_len(&self) -> Option<usize> {
        frame_size(&self.buffer).ok().flatten()
    }

    /// Returns the number of bytes received of the partial frame.
    pub(crate) fn partial_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Returns true if the unread data begins like the preface of an HTTP/2 connection.
    pub(crate) fn is_http2(&self) -> bool {
        self.buffer.starts_with(b"PRI ")
    }

    /// Returns to the initial size, unless part of a frame has been received.
    pub(crate) fn release_memory(&mut self) {
        if self.buffer.is_empty() {
            *self = Self::new(self.read_bytes_max);
        }
    }

    /// Returns the underlying buffer.
    pub(crate) fn bytes(&mut self) -> &mut BytesMut {
        &mut self.buffer
    }

    /// Returns the number of bytes still missing from the partial frame, or 0 if its length is
    /// unknown.
    fn missing(&self) -> usize {
        self.partial_frame_len().unwrap_or(0).saturating_sub(self.buffer.len())
    }

    fn adapt(&mut self, len: usize, len_max: usize) {
        if len == len_max {
            self.small_reads = 0;
            self.read_bytes = (self.read_bytes * 2).min(self.read_bytes_max);
        } else if len < self.read_bytes / 4 {
            self.small_reads += 1;
            if self.small_reads >= SMALL_READS_MAX {
                self.small_reads = 0;
                self.read_bytes = (self.read_bytes / 2).max(READ_BYTES_MIN);
            }
        } else {
            self.small_reads = 0;
        }
    }
}

//! The non-blocking, buffered connection used by pipelines.

use std::io;
use std::pin::pin;
use std::task::{Context, Poll};

use acl::Signer;
use bytes::{Buf, BytesMut};
use protocol::Frame;
use protocol::frame::next_frame;
use runtime::Stream;
use tokio::io::{AsyncReadExt, AsyncWrite};

use super::error::PipelineError;

/// A stream with a write buffer and a read buffer.
pub(super) struct BufferedConnection {
    stream: Stream,
    /// Encoded requests that have not been written yet.
    pub(super) out: BytesMut,
    /// Received bytes that have not been split into frames yet.
    received: BytesMut,
    /// The number of bytes reserved in the read buffer before each read.
    read_size: usize,
    /// Present if requests are signed.
    pub(super) signer: Option<Signer>,
}

impl BufferedConnection {
    pub(super) fn new(stream: Stream, read_size: usize) -> Self {
        Self { stream, out: BytesMut::new(), received: BytesMut::new(), read_size, signer: None }
    }

    /// Signs the request that starts at offset `start` in the write buffer, if credentials are set.
    pub(super) fn sign(&mut self, start: usize) {
        if let Some(signer) = &mut self.signer {
            signer.sign(&mut self.out, start);
        }
    }

    /// Writes as much as possible without blocking. Returns true if any bytes were written.
    pub(super) fn write(&mut self, context: &mut Context<'_>) -> Result<bool, PipelineError> {
        let mut left = false;
        while !self.out.is_empty() {
            match pin!(&mut self.stream).poll_write(context, &self.out) {
                Poll::Pending => break,
                Poll::Ready(Ok(0)) => return Err(closed(io::ErrorKind::WriteZero)),
                Poll::Ready(written) => self.out.advance(written?),
            }
            left = true;
        }
        if self.out.is_empty()
            && let Poll::Ready(flushed) = pin!(&mut self.stream).poll_flush(context)
        {
            flushed?;
        }
        Ok(left)
    }

    /// Performs one non-blocking read. Returns true if any bytes were received.
    pub(super) fn read(&mut self, context: &mut Context<'_>) -> Result<bool, PipelineError> {
        self.received.reserve(self.read_size);
        // `read_buf` is cancel-safe, so dropping the pending future loses no data.
        let reading = self.stream.read_buf(&mut self.received);
        match pin!(reading).poll(context) {
            Poll::Pending => Ok(false),
            Poll::Ready(Ok(0)) => Err(closed(io::ErrorKind::UnexpectedEof)),
            Poll::Ready(read) => Ok(read? > 0),
        }
    }

    /// Removes and returns the next complete frame from the read buffer.
    pub(super) fn frame(&mut self) -> Result<Option<Frame>, PipelineError> {
        Ok(next_frame(&mut self.received)?)
    }
}

fn closed(kind: io::ErrorKind) -> PipelineError {
    PipelineError::Io(io::Error::new(kind, "the peer closed the connection"))
}

//! Receives the chunks of a snapshot.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use runtime::Stream;
use runtime::sync::yield_now;

use crate::frame::{self, Frame, invalid_data};
use crate::handles::Handles;

/// A snapshot that another replica is sending.
pub struct SnapshotReader {
    pub(crate) stream: Stream,
    pub(crate) handles: Handles,
    /// The timeout for each chunk. The whole snapshot has no timeout.
    pub(crate) timeout: Duration,
}

impl SnapshotReader {
    /// Returns the next chunk, or `None` after the last chunk.
    ///
    /// # Errors
    /// Returns an error if the connection ends or stalls first.
    pub async fn next_chunk(&mut self) -> io::Result<Option<Bytes>> {
        yield_now().await;
        match self.handles.within(self.timeout, frame::read(&mut self.stream)).await? {
            Frame::Snapshot(chunk) => Ok((!chunk.is_empty()).then_some(chunk)),
            _ => Err(invalid_data("unexpected frame in a snapshot")),
        }
    }
}

//! The error type of pipelines.

use std::io;

use protocol::{DecodeError, FrameError};

/// An error that aborts a pipeline run. The outcome of in-flight requests is unknown.
#[derive(Debug, thiserror::Error)]
pub enum PipelineError {
    /// The connection failed or was closed by the peer.
    #[error("the connection failed: {0}")]
    Io(#[from] io::Error),
    /// The received bytes are not a valid frame.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// A received frame does not contain a valid command.
    #[error(transparent)]
    Command(#[from] DecodeError),
    /// A response does not match any in-flight request.
    #[error("received a response with opaque {opaque}, which matches no in-flight request")]
    Opaque {
        /// The response's `opaque` (request ID).
        opaque: i32,
    },
}

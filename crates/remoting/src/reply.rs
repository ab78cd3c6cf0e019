//! The response type of a service.

use bytes::Bytes;
use protocol::RemotingCommand;

/// A response: a command and additional body slices.
///
/// The slices are written after the command's own body, without being copied. The connection sets
/// the opaque, the serialization type and the response flag to match the request.
#[derive(Clone, Debug)]
pub struct Reply {
    /// The response code, remark, header, and the first part of the body.
    pub command: RemotingCommand,
    /// The rest of the body.
    pub body: Vec<Bytes>,
}

impl Reply {
    /// Creates a response whose body continues with the slices in `body`.
    pub fn with_slices(command: RemotingCommand, body: Vec<Bytes>) -> Self {
        Self { command, body }
    }
}

impl From<RemotingCommand> for Reply {
    fn from(command: RemotingCommand) -> Self {
        Self { command, body: Vec::new() }
    }
}

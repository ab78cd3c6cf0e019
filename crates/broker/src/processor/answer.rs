//! What processors give.

use protocol::{RemotingCommand, ResponseCode};
use remoting::Reply;

use crate::refusal::Refusal;

/// The result of a request handler.
pub(super) type Answer = Result<Reply, Refusal>;

/// Returns a SUCCESS response to `request`, without a header or body.
pub(super) fn success(request: &RemotingCommand) -> RemotingCommand {
    RemotingCommand::response_to(request, ResponseCode::SUCCESS)
}

/// Returns the error response to `request`.
pub(super) fn refuse(request: &RemotingCommand, refusal: &Refusal) -> Reply {
    refusal.reply_to(request).into()
}

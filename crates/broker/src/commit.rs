//! Taking a commit (UPDATE_CONSUMER_OFFSET, 15, or on the way of a PULL_MESSAGE, 11), and saying what
//! was committed (QUERY_CONSUMER_OFFSET, 14).
//!
//! Commits of one connection are taken in the order in which they came. Scenario: 1. a consumer
//! commits 7, then 9, and both arrive in one read; 2. were each a task of its own, the second
//! could run first; 3. the offset would fall from 9 to 7, and a restart would deliver 7 and 8
//! again. So the connection's own task takes them.
//!
//! It also answers where a group stands, if that is known: no overload keeps a group from its offset
//! then. Clients of Java before 5.0 take "busy" for "no offset", and go on at the end of the queue.

use protocol::fast::{PullCommit, peek, pull_commit};
use protocol::frame::Frame;
use protocol::header::{
    PullMessageRequestHeader, QueryConsumerOffsetRequestHeader, QueryConsumerOffsetResponseHeader,
    UpdateConsumerOffsetRequestHeader,
};
use protocol::{HeaderError, RemotingCommand, RequestCode, ResponseCode};
use remoting::Outbox;

use crate::state::State;

/// The bit of a command's flag that marks a response.
const RESPONSE_FLAG: i32 = 1;
/// The bit of a pull's sysFlag that says that its `commitOffset` is to be committed.
const COMMIT_OFFSET: i32 = 1;

/// Takes the commit that `request` asks for.
pub(crate) fn take(state: &State, request: &RemotingCommand) -> Result<(), HeaderError> {
    let header: UpdateConsumerOffsetRequestHeader = request.header()?;
    state.commit(&header.topic, &header.consumer_group, header.queue_id, header.commit_offset);
    Ok(())
}

/// Serves a commit, or a question whose answer is known, and says whether it did. Others, and those that
/// are not well formed, are left. So are pulls, and what they commit is taken.
pub(crate) fn take_in_order(
    state: &State,
    code: RequestCode,
    frame: &Frame,
    out: &mut Outbox,
) -> bool {
    match code {
        // Without a quorum, the ordinary path rejects the commit.
        RequestCode::UPDATE_CONSUMER_OFFSET => {
            state.lacks_majority().is_none() && take_frame(state, frame, out)
        }
        RequestCode::QUERY_CONSUMER_OFFSET => answer_known(state, frame, out),
        RequestCode::PULL_MESSAGE | RequestCode::LITE_PULL_MESSAGE => {
            take_from_pull(state, frame);
            false
        }
        _ => false,
    }
}

/// What a request asks for; `None` for a response.
pub(crate) fn request_code(frame: &Frame) -> Option<RequestCode> {
    if let Some(head) = peek(frame) {
        return (head.flag & RESPONSE_FLAG == 0).then_some(RequestCode(head.code));
    }
    let unusual = frame.decode().ok().filter(|command| !command.is_response());
    unusual.map(|request| request.request_code())
}

/// Takes the commit that a pull carries, if it does.
fn take_from_pull(state: &State, frame: &Frame) {
    if let Some(PullCommit { group, topic, queue_id, sys_flag, offset }) = pull_commit(frame) {
        if sys_flag & COMMIT_OFFSET != 0 {
            state.commit(topic, group, queue_id, offset);
        }
        return;
    }
    let Ok(request) = frame.decode() else { return };
    let Ok(header) = request.header::<PullMessageRequestHeader>() else { return };
    if header.sys_flag & COMMIT_OFFSET != 0 {
        let (topic, group) = (&header.topic, &header.consumer_group);
        state.commit(topic, group, header.queue_id, header.commit_offset);
    }
}

/// Answers where a group stands, if it has committed there.
fn answer_known(state: &State, frame: &Frame, out: &mut Outbox) -> bool {
    let Ok(request) = frame.decode() else { return false };
    if request.is_response() || request.is_oneway() {
        return false;
    }
    let Ok(header) = request.header::<QueryConsumerOffsetRequestHeader>() else { return false };
    let committed = state.offsets().get(&header.topic, &header.consumer_group, header.queue_id);
    let Some(offset) = committed else { return false };
    let reply = RemotingCommand::response_to(&request, ResponseCode::SUCCESS)
        .with_header(&QueryConsumerOffsetResponseHeader { offset });
    // An answer without body fits any frame.
    let _ = out.push_command(&reply, Vec::new());
    true
}

fn take_frame(state: &State, frame: &Frame, out: &mut Outbox) -> bool {
    let Ok(request) = frame.decode() else { return false };
    if request.is_response() || take(state, &request).is_err() {
        return false;
    }
    if !request.is_oneway() {
        let reply = RemotingCommand::response_to(&request, ResponseCode::SUCCESS);
        // An answer without header and body fits any frame.
        let _ = out.push_command(&reply, Vec::new());
    }
    true
}

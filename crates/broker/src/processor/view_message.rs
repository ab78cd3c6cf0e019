//! VIEW_MESSAGE_BY_ID (33), which reads the record at a physical offset.

use bytes::Bytes;
use message::PhysicalOffset;
use protocol::header::ViewMessageRequestHeader;
use protocol::{RemotingCommand, ResponseCode};
use remoting::Reply;

use super::answer::{Answer, success};
use crate::completion;
use crate::refusal::Refusal;
use crate::state::State;

/// Returns the record without copying it.
pub(crate) async fn serve(state: &State, request: &RemotingCommand) -> Answer {
    let header: ViewMessageRequestHeader = request.header()?;
    let found = match u64::try_from(header.offset) {
        Ok(offset) => visible_message(state, PhysicalOffset(offset)).await?,
        Err(_) => None,
    };
    match found {
        Some(record) => Ok(Reply::with_slices(success(request), vec![record])),
        None => {
            let remark = format!("can not find message by the offset, {}", header.offset);
            Err(Refusal::new(ResponseCode::SYSTEM_ERROR, remark))
        }
    }
}

/// Returns the record at `offset` if it is visible to consumers, so that guessing an offset cannot
/// expose a message early.
pub(super) async fn visible_message(
    state: &State,
    offset: PhysicalOffset,
) -> Result<Option<Bytes>, Refusal> {
    let found = state.store.message_at(offset).await;
    let found =
        found.map_err(|error| Refusal::new(ResponseCode::SYSTEM_ERROR, error.to_string()))?;
    let visible =
        |record: &Bytes| completion::is_kept(offset.0 + record.len() as u64, state.store.visible());
    Ok(found.filter(visible))
}

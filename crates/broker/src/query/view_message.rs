//! VIEW_MESSAGE_BY_ID (33), which reads the record at a physical offset.

use bytes::Bytes;
use message::PhysicalOffset;
use protocol::header::ViewMessageRequestHeader;
use protocol::{RemotingCommand, ResponseCode};
use remoting::Reply;
use store::Store;

use crate::response::{HandlerResult, Refusal, success};
use crate::send::ack;

/// Returns the record without copying it.
pub(crate) async fn serve(store: &Store, request: &RemotingCommand) -> HandlerResult {
    let header: ViewMessageRequestHeader = request.header()?;
    let found = match u64::try_from(header.offset) {
        Ok(offset) => visible_message(store, PhysicalOffset(offset)).await?,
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
pub(crate) async fn visible_message(
    store: &Store,
    offset: PhysicalOffset,
) -> Result<Option<Bytes>, Refusal> {
    let found = store.message_at(offset).await;
    let found =
        found.map_err(|error| Refusal::new(ResponseCode::SYSTEM_ERROR, error.to_string()))?;
    let visible = |record: &Bytes| ack::is_reached(offset.0 + record.len() as u64, store.visible());
    Ok(found.filter(visible))
}

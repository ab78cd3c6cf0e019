//! Batch sends (SEND_BATCH_MESSAGE, 320). The messages go to one queue with consecutive offsets,
//! except for delayed messages, which are scheduled individually.

use std::ops::Range;

use message::batch::{self, BatchItem};
use message::{property, topic};
use protocol::ResponseCode;
use store::{AppendError, QueueHandle};

use crate::properties;
use crate::response::Refusal;
use crate::send::admission;
use crate::send::context::SendContext;
use crate::send::put::{self, Put, Stored};
use crate::send::request::SendRequest;

/// The maximum total size in bytes of a batch's stored properties. Each message also stores the
/// request's properties.
const PROPERTIES_LEN_MAX: usize = 32 << 20;

/// Splits the body into messages and stores either all of them or none.
pub(crate) async fn store(cx: &SendContext<'_>, send: &SendRequest<'_>) -> Result<Stored, Refusal> {
    let request = send.header.properties.as_bytes();
    admission::check_size(cx.config, send.body.len(), request.len())?;
    if topic::is_retry(&send.header.topic) {
        return Err(illegal("a batch cannot go to a retry topic"));
    }
    let items: Vec<BatchItem<'_>> = batch::iter(send.body)
        .collect::<Result<_, _>>()
        .map_err(|error| illegal(&error.to_string()))?;
    if items.is_empty() {
        return Err(illegal("the batch holds no message"));
    }
    let (properties, stored) = stored(cx, send, &items)?;
    let messages: Vec<Put<'_>> = items
        .iter()
        .zip(&stored)
        .map(|(item, (own, parked))| {
            let queue = parked.as_ref().unwrap_or(&send.queue);
            Put { queue, ..send.put(item.flag, item.body, &properties[own.clone()]) }
        })
        .collect();
    put::put(&cx.writer, &messages, properties::options(request).no_wait).await
}

/// The range of a message's properties in the shared buffer, and its system queue if it is delayed.
type InStore = (Range<usize>, Option<QueueHandle>);

/// Returns the concatenated stored properties of all messages, and the placement of each message.
fn stored(
    cx: &SendContext<'_>,
    send: &SendRequest<'_>,
    items: &[BatchItem<'_>],
) -> Result<(Vec<u8>, Vec<InStore>), Refusal> {
    let request = send.header.properties.as_bytes();
    let own: usize = items.iter().map(|item| item.properties.len() + request.len() + 32).sum();
    let (mut properties, mut all) =
        (Vec::with_capacity(own.min(PROPERTIES_LEN_MAX)), Vec::with_capacity(items.len()));
    let mut stored = Vec::new();
    for item in items {
        stored.clear();
        properties::store_batched(item.properties, request, &cx.config.cluster, &mut stored);
        let options = properties::options(&stored);
        admission::check_kind(options, send.header.sys_flag)?;
        if options.transactional || send.header.sys_flag & 0xC != 0 {
            let remark = "a transaction is about one message; send it by itself";
            return Err(Refusal::new(ResponseCode::MESSAGE_ILLEGAL, remark));
        }
        let parked = send.park(cx, options.delayed, &mut stored)?;
        admission::check_size(cx.config, item.body.len(), stored.len())?;
        // The store would reject this message only after appending the earlier ones.
        if property::has_zero(&stored) {
            return Err(put::refuse(&AppendError::ZeroByte));
        }
        if properties.len() > PROPERTIES_LEN_MAX {
            return Err(illegal(
                "its messages have more than 32 MiB of properties; send fewer at once",
            ));
        }
        let start = properties.len();
        properties.extend_from_slice(&stored);
        all.push((start..properties.len(), parked));
    }
    Ok((properties, all))
}

fn illegal(cause: &str) -> Refusal {
    Refusal::new(ResponseCode::MESSAGE_ILLEGAL, format!("the batch is illegal: {cause}"))
}

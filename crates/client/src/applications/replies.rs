//! Matches the replies that brokers push to the pending request-reply calls.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::MutexGuard;

use bytes::Bytes;
use message::{Message, MessageExt, PhysicalOffset, Properties, QueueOffset, SysFlag, property};
use protocol::RemotingCommand;
use protocol::header::SendMessageRequestHeader;
use runtime::sync::Mutex;
use tokio::sync::oneshot;

use crate::decompress::decompress;

/// The pending request-reply calls, keyed by correlation ID.
#[derive(Default)]
pub(crate) struct Replies(Mutex<BTreeMap<String, oneshot::Sender<MessageExt>>>);

impl Replies {
    /// Completes the pending request that matches a pushed reply.
    ///
    /// # Errors
    /// Returns an error message if the reply is malformed or no request is waiting for it.
    pub(crate) fn arrived(&self, push: &RemotingCommand) -> Result<Bytes, String> {
        let reply = read(push)?;
        let id = reply.message.properties.get(property::CORRELATION_ID).unwrap_or_default();
        let waiting = self.waiting().remove(id);
        match waiting.is_some_and(|waiting| waiting.send(reply).is_ok()) {
            true => Ok(Bytes::new()),
            false => Err("no request is waiting for this reply".to_owned()),
        }
    }

    /// Locks and returns the map of pending requests.
    pub(crate) fn waiting(&self) -> MutexGuard<'_, BTreeMap<String, oneshot::Sender<MessageExt>>> {
        self.0.lock()
    }
}

/// Decodes the message in a `PUSH_REPLY_MESSAGE_TO_CLIENT` request.
fn read(push: &RemotingCommand) -> Result<MessageExt, String> {
    let header: SendMessageRequestHeader = push.header().map_err(|error| error.to_string())?;
    let properties = Properties::decode(&header.properties);
    let host = |name: &str| {
        let text = push.ext_fields.get(name).unwrap_or_default();
        text.trim_start_matches('/').parse().unwrap_or(SocketAddr::from(([0, 0, 0, 0], 0)))
    };
    let stored = push.ext_fields.get("storeTimestamp").and_then(|text| text.parse().ok());
    let mut message = Message::new(header.topic, push.body.clone());
    message.flag = header.flag;
    message.properties = properties;
    let mut reply = [MessageExt {
        message,
        queue_id: u32::try_from(header.queue_id).unwrap_or(0),
        queue_offset: QueueOffset(0),
        physical_offset: PhysicalOffset(0),
        store_size: 0,
        body_crc: 0,
        sys_flag: SysFlag(header.sys_flag as u32),
        born_timestamp: u64::try_from(header.born_timestamp).unwrap_or(0),
        born_host: host("bornHost"),
        store_timestamp: stored.unwrap_or(0),
        store_host: host("storeHost"),
        reconsume_times: 0,
        prepared_transaction_offset: PhysicalOffset(0),
    }];
    decompress(&mut reply);
    let [reply] = reply;
    Ok(reply)
}

//! The broker's report on how a group's filters and its POP retry topic affect one message.

use message::{MessageExt, PhysicalOffset, QueueOffset, topic};
use protocol::body::{PopEvent, PopHistory};
use protocol::header::GetPopHistoryRequestHeader;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use serde::Deserialize;

use super::brokers::Source;
use crate::error::ClientError;
use crate::transport::invalid_response;

/// The request field with the message's log offset. It adds `routing` to the response.
const LOG_OFFSET: &str = "hotfireLogOffset";
/// The property of a record that the broker has transferred to a consumer with another filter.
pub(super) const TRANSFERRED: &str = "HOTFIRE_TRANSFERRED";

#[derive(Deserialize)]
struct Response {
    #[serde(flatten)]
    history: PopHistory,
    routing: Option<Routing>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Routing {
    /// The numbers of a mixed group's filters that accept and reject the message.
    pub(super) accepting: usize,
    pub(super) rejecting: usize,
    /// True if the message will be transferred when its filter returns.
    pub(super) is_deferred: bool,
    retries: Vec<Retry>,
    pub(super) reset: Option<Reset>,
}

/// An offset reset that has skipped the message, or may have.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Reset {
    /// The time of the reset, or `None` if its effect is unknown.
    pub(super) at_ms: Option<u64>,
    /// The POP events of the message before the reset.
    pub(super) events: Vec<PopEvent>,
}

/// A record of the message in the POP retry topic.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Retry {
    log_offset: u64,
    queue_offset: u64,
    stored_ms: u64,
    failures: u32,
    is_transferred: bool,
    history: PopHistory,
}

impl Routing {
    /// Returns the records of `stored` in the group's POP retry topic.
    pub(super) fn records(&self, group: &str, stored: &MessageExt) -> Vec<MessageExt> {
        let mut records = Vec::new();
        for retry in &self.retries {
            let mut record = stored.clone();
            record.message.topic = topic::pop_retry(group, &stored.message.topic);
            record.physical_offset = PhysicalOffset(retry.log_offset);
            record.queue_id = 0;
            record.queue_offset = QueueOffset(retry.queue_offset);
            record.store_timestamp = retry.stored_ms;
            record.reconsume_times = retry.failures;
            if retry.is_transferred {
                record.message = record.message.with_property(TRANSFERRED, "true");
            }
            records.push(record);
        }
        records
    }

    /// Returns the history of a record, if the record is in the POP retry topic.
    pub(super) fn history_of(&self, record: &MessageExt) -> Option<PopHistory> {
        let retry = self.retries.iter().find(|retry| retry.log_offset == record.physical_offset.0);
        retry.map(|retry| retry.history.clone())
    }
}

/// Returns the history and the routing of `stored`. A part is `None` if it is unsupported or denied.
pub(super) async fn fetch(
    source: Source<'_>,
    group: &str,
    stored: &MessageExt,
) -> Result<(Option<PopHistory>, Option<Routing>), ClientError> {
    let mut header = GetPopHistoryRequestHeader::default();
    group.clone_into(&mut header.consumer_group);
    header.topic.clone_from(&stored.message.topic);
    header.queue_id = stored.queue_id as i32;
    header.offset = i64::try_from(stored.queue_offset.0).unwrap_or(i64::MAX);
    let mut command = RemotingCommand::request(RequestCode::GET_POP_HISTORY, &header);
    command.ext_fields.insert(LOG_OFFSET, stored.physical_offset.0.to_string());
    match source.client.0.transport.request(source.address, command).await {
        Err(ClientError::Refused { code: ResponseCode::REQUEST_CODE_NOT_SUPPORTED, .. }) => {
            Ok((None, None))
        }
        Err(error) if error.is_denied() => Ok((None, None)),
        result => {
            let response: Response = serde_json::from_slice(&result?.body)
                .map_err(|error| invalid_response(source.address, error))?;
            Ok((Some(response.history), response.routing))
        }
    }
}

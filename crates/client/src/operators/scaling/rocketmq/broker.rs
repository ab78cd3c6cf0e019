//! The standard requests to a RocketMQ master.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use protocol::body::{BodyError, KvTable, TopicConfig, TopicStatsTable};
use protocol::header::{
    GetMaxOffsetRequestHeader, GetMaxOffsetResponseHeader, GetMinOffsetRequestHeader,
    GetMinOffsetResponseHeader, TopicRequestHeader,
};
use protocol::{CommandHeader, RemotingCommand, RequestCode};

use crate::error::ClientError;
use crate::operators::admin::{Admin, topic_request};
use crate::operators::scaling::inventory::Inventory;
use crate::software;
use crate::transport::{check_success, invalid_response};

/// The timeout of each request. An overloaded RocketMQ 5 needs several seconds for its statistics,
/// and waits 10 s for a consumer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The backoff and the maximum number of retries while a starting broker has no statistics.
const STARTUP_BACKOFF: Duration = Duration::from_secs(1);
const STARTUP_RETRIES_MAX: u32 = 70;

/// A connection to one master.
#[derive(Clone, Copy)]
pub(super) struct Broker<'a> {
    pub(super) admin: &'a Admin,
    pub(super) address: &'a str,
}

/// The stored messages of one queue.
#[derive(Clone)]
pub(super) struct Queue {
    pub(super) id: u32,
    pub(super) offsets: Range<u64>,
    /// The time at which the last message was stored, if the broker has reported it.
    pub(super) last_stored_ms: Option<u64>,
}

impl Queue {
    /// Returns the offsets that a reader at `position` has not passed. A position beyond the end
    /// belongs to an earlier queue, so the reader may need every message.
    pub(super) fn unread(&self, position: Option<i64>) -> Range<u64> {
        let position = position.and_then(|offset| u64::try_from(offset).ok());
        let position = position.filter(|offset| *offset <= self.offsets.end).unwrap_or(0);
        position.max(self.offsets.start)..self.offsets.end
    }

    /// Returns the number of [unread](Self::unread) messages.
    pub(super) fn lag(&self, position: Option<i64>) -> u64 {
        let unread = self.unread(position);
        unread.end - unread.start
    }
}

/// A broker's runtime statistics.
pub(super) struct Statistics(BTreeMap<String, String>);

impl Statistics {
    pub(super) fn number(&self, name: &str) -> Option<i64> {
        self.0.get(name)?.parse().ok()
    }

    /// Returns the version, such as `4.9.7` or `hotfire 0.1.0`.
    pub(super) fn version(&self) -> String {
        let description = self.0.get("brokerVersionDesc").map_or("unknown", String::as_str);
        description.trim_start_matches('V').replace('_', ".")
    }

    pub(super) fn is_hotfire(&self) -> bool {
        software::is_hotfire(&self.version())
    }

    /// Returns true if the broker runs a version of RocketMQ before `release`.
    pub(super) fn is_before(&self, release: [u32; 3]) -> bool {
        let version = self.version();
        let numbers = Vec::from_iter(version.split('.').map_while(|part| part.parse::<u32>().ok()));
        !numbers.is_empty() && numbers[..] < release[..]
    }
}

impl Broker<'_> {
    /// Sends a request, and returns the response without checking its code.
    pub(super) async fn exchange(
        self,
        request: RemotingCommand,
    ) -> Result<RemotingCommand, ClientError> {
        self.admin.0.0.transport.request_unchecked(self.address, request, REQUEST_TIMEOUT).await
    }

    pub(super) async fn request(
        self,
        request: RemotingCommand,
    ) -> Result<RemotingCommand, ClientError> {
        check_success(self.address, self.exchange(request).await?)
    }

    /// Sends a request, and decodes the body of the response.
    pub(super) async fn query<T>(
        self,
        request: RemotingCommand,
        decode: fn(&[u8]) -> Result<T, BodyError>,
    ) -> Result<T, ClientError> {
        let response = self.request(request).await?;
        decode(&response.body).map_err(|error| invalid_response(self.address, error))
    }

    async fn query_header<H: CommandHeader>(
        self,
        request: RemotingCommand,
    ) -> Result<H, ClientError> {
        self.request(request).await?.header().map_err(|error| invalid_response(self.address, error))
    }

    pub(super) async fn statistics(self) -> Result<Statistics, ClientError> {
        let request = RemotingCommand::request_without_header(RequestCode::GET_BROKER_RUNTIME_INFO);
        let mut retries = 0;
        loop {
            match self.query(request.clone(), KvTable::decode).await {
                // RocketMQ 4.9 throws this exception after its startup, until it has taken a sample.
                Err(ClientError::Refused { remark, .. })
                    if remark.contains("NoSuchElementException")
                        && retries < STARTUP_RETRIES_MAX =>
                {
                    retries += 1;
                    self.admin.0.0.clock.sleep(STARTUP_BACKOFF).await;
                }
                result => return Ok(Statistics(result?.table)),
            }
        }
    }

    /// Changes only the permissions of a topic.
    pub(super) async fn set_permissions(
        self,
        topic: &TopicConfig,
        perm: u32,
    ) -> Result<(), ClientError> {
        // RocketMQ 5 keeps the omitted attributes, and rejects an update that repeats a fixed one.
        let config = TopicConfig { perm, attributes: BTreeMap::new(), ..topic.clone() };
        self.request(topic_request(&config)).await.map(drop)
    }

    /// Returns all queues of a configured topic.
    pub(super) async fn queues(self, topic: &TopicConfig) -> Result<Vec<Queue>, ClientError> {
        let name = &topic.topic_name;
        let header = TopicRequestHeader { topic: name.clone() };
        let request = RemotingCommand::request(RequestCode::GET_TOPIC_STATS_INFO, &header);
        let table = self.query(request, TopicStatsTable::decode).await?.offset_table;
        let mut listed = BTreeMap::new();
        for (queue, stored) in table {
            let id = queue.queue_id;
            let offsets = range(stored.min_offset, stored.max_offset);
            let last_stored_ms = u64::try_from(stored.last_update_timestamp).ok();
            let last_stored_ms = last_stored_ms.filter(|time| *time > 0);
            listed.insert(id, Queue { id, offsets, last_stored_ms });
        }
        let mut queues = Vec::new();
        for id in 0..topic.read_queue_nums.max(topic.write_queue_nums) {
            // RocketMQ 4.9 lists only the writable queues.
            queues.push(match listed.remove(&id) {
                Some(queue) => queue,
                None => self.queue(name, id).await?,
            });
        }
        Ok(queues)
    }

    /// Returns one queue. Its topic needs no configuration.
    pub(super) async fn queue(self, topic: &str, id: u32) -> Result<Queue, ClientError> {
        let queue_id = id as i32;
        let header =
            GetMinOffsetRequestHeader { topic: topic.to_owned(), queue_id, ..Default::default() };
        let request = RemotingCommand::request(RequestCode::GET_MIN_OFFSET, &header);
        let start: GetMinOffsetResponseHeader = self.query_header(request).await?;
        let header =
            GetMaxOffsetRequestHeader { topic: topic.to_owned(), queue_id, ..Default::default() };
        let request = RemotingCommand::request(RequestCode::GET_MAX_OFFSET, &header);
        let end: GetMaxOffsetResponseHeader = self.query_header(request).await?;
        Ok(Queue { id, offsets: range(start.offset, end.offset), last_stored_ms: None })
    }
}

/// Returns true for every version of hotfire, including those whose settings resemble RocketMQ's.
pub(in crate::operators::scaling) async fn runs_hotfire(
    admin: &Admin,
    inventory: &Inventory,
) -> Result<bool, ClientError> {
    Ok(Broker { admin, address: &inventory.master.address }.statistics().await?.is_hotfire())
}

/// Converts the offsets of a queue. RocketMQ reports -1 for a queue without a file.
fn range(start: i64, end: i64) -> Range<u64> {
    let end = end.max(0);
    start.clamp(0, end).unsigned_abs()..end.unsigned_abs()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_or_invalid_position_counts_the_whole_queue() {
        let queue = Queue { id: 0, offsets: 10..25, last_stored_ms: None };
        let positions = [None, Some(-1), Some(3), Some(20), Some(25), Some(26)];
        assert_eq!(positions.map(|position| queue.lag(position)), [15, 15, 15, 5, 0, 15]);
    }

    #[test]
    fn only_a_numbered_version_precedes_a_release() {
        for (description, expected) in [
            ("V4_9_7", true),
            ("V5_3_2_SNAPSHOT", true),
            ("V5_3_3", false),
            ("V5_10_0", false),
            ("HIGHER_VERSION", false),
            ("hotfire 0.3.0", false),
        ] {
            let table = [("brokerVersionDesc".to_owned(), description.to_owned())];
            assert_eq!(Statistics(table.into()).is_before([5, 3, 3]), expected, "{description}");
        }
    }
}

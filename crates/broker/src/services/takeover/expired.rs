//! Learns from a RocketMQ master the offsets of the queues whose messages have all expired.

use std::time::Duration;

use protocol::body::TopicStatsTable;
use protocol::header::TopicRequestHeader;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::Client;
use state::Topics;
use store::{ExpiredOffsets, QueueStarts, Store};

const TIMEOUT: Duration = Duration::from_secs(10);

/// Continues each queue that is empty both in `store` and on `master` at the master's offset.
pub(crate) async fn adopt(
    client: &Client,
    master: &str,
    topics: &Topics,
    store: &Store,
) -> Result<(), String> {
    let mut offsets = QueueStarts::new();
    for config in topics.all() {
        let topic = &config.topic_name;
        let failed = |cause: String| format!("failed to fetch the offsets of {topic}: {cause}");
        let header = TopicRequestHeader { topic: topic.clone() };
        let request = RemotingCommand::request(RequestCode::GET_TOPIC_STATS_INFO, &header);
        let response = client.request(master, request, TIMEOUT).await;
        let response = response.map_err(|error| failed(error.to_string()))?;
        let stats = match response.response_code() {
            ResponseCode::SUCCESS => TopicStatsTable::decode(&response.body),
            ResponseCode::TOPIC_NOT_EXIST => continue,
            _ => return Err(failed(response.remark.unwrap_or_default())),
        };
        for (queue, range) in stats.map_err(|error| failed(error.to_string()))?.offset_table {
            if range.max_offset > 0 && range.min_offset >= range.max_offset {
                let queues = offsets.entry(topic.clone()).or_default();
                queues.insert(queue.queue_id, range.max_offset as u64);
            }
        }
    }
    let offsets = ExpiredOffsets::new(store.min_offset().0, offsets);
    let adopted = store.adopt_expired_offsets(&offsets).await;
    adopted.map_err(|error| format!("failed to save the queue offsets: {error}"))
}

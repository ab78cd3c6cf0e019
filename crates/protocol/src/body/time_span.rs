//! A consumer group's progress, expressed as message store times.

use message::MessageQueue;
use serde::{Deserialize, Serialize};

use crate::body::json::{integer, json_body};
use crate::body::wire_queue::{read_one, write_one};

/// The response body of `QUERY_CONSUME_TIME_SPAN`.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct QueryConsumeTimeSpanBody {
    /// One entry per writable queue.
    pub consume_time_span_set: Vec<QueueTimeSpan>,
}

/// The store times for one queue, in milliseconds. A value is -1 if there is no such message.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct QueueTimeSpan {
    /// The store time of the last consumed message.
    #[serde(deserialize_with = "integer")]
    pub consume_time_stamp: i64,
    /// How long the next unconsumed message has been waiting.
    #[serde(deserialize_with = "integer")]
    pub delay_time: i64,
    /// The store time of the queue's last message.
    #[serde(deserialize_with = "integer")]
    pub max_time_stamp: i64,
    /// The queue that the times refer to.
    #[serde(serialize_with = "write_one", deserialize_with = "read_one")]
    pub message_queue: MessageQueue,
    /// The store time of the queue's first message.
    #[serde(deserialize_with = "integer")]
    pub min_time_stamp: i64,
}

impl Default for QueueTimeSpan {
    fn default() -> Self {
        Self {
            consume_time_stamp: 0,
            delay_time: 0,
            max_time_stamp: 0,
            message_queue: MessageQueue::new("", "", 0),
            min_time_stamp: 0,
        }
    }
}

json_body!(QueryConsumeTimeSpanBody, QueueTimeSpan);

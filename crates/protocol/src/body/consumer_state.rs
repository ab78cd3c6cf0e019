//! The responses of consumers to admin requests that a broker forwards.

use std::collections::BTreeMap;

use bytes::Bytes;
use message::MessageQueue;
use serde::{Deserialize, Serialize};

use crate::body::error::BodyError;
use crate::body::json::{self, integer, json_body, some_text, text};
use crate::body::subscription::SubscriptionData;
use crate::body::wire_queue::{read_table, write_table};

/// The body of a client's response to `GET_CONSUMER_STATUS_FROM_CLIENT`, and of the broker's
/// response to `INVOKE_BROKER_TO_GET_CONSUMER_STATUS`.
#[derive(Clone, PartialEq, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct GetConsumerStatusBody {
    /// In the broker's response, the offsets keyed by client ID and queue.
    pub consumer_table: BTreeMap<String, QueueOffsets>,
    /// In a client's response, the offsets keyed by queue.
    #[serde(deserialize_with = "read_table")]
    pub message_queue_table: BTreeMap<MessageQueue, i64>,
}

/// Consumer offsets, keyed by queue.
#[derive(Clone, PartialEq, Debug, Default, Deserialize)]
#[serde(transparent)]
pub struct QueueOffsets(#[serde(deserialize_with = "read_table")] pub BTreeMap<MessageQueue, i64>);

impl GetConsumerStatusBody {
    /// Encodes the body in fastjson's format, with queue objects as map keys.
    pub fn encode(&self) -> Bytes {
        let mut to = b"{\"consumerTable\":{".to_vec();
        for (at, (client, QueueOffsets(offsets))) in self.consumer_table.iter().enumerate() {
            let comma = if at > 0 { "," } else { "" };
            let client = serde_json::Value::from(client.as_str());
            to.extend_from_slice(format!("{comma}{client}:").as_bytes());
            write_table(offsets, &mut to);
        }
        to.extend_from_slice(b"},\"messageQueueTable\":");
        write_table(&self.message_queue_table, &mut to);
        to.push(b'}');
        Bytes::from(to)
    }

    /// Decodes the body.
    ///
    /// # Errors
    /// Returns an error if the input is not a valid body of this type.
    pub fn decode(from: &[u8]) -> Result<Self, BodyError> {
        json::read_object(from, "GetConsumerStatusBody")
    }
}

/// The response body of `GET_CONSUMER_RUNNING_INFO`.
#[derive(Clone, PartialEq, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ConsumerRunningInfo {
    /// The consumer's thread stack traces, if they were requested.
    #[serde(deserialize_with = "some_text")]
    pub jstack: Option<String>,
    /// The state of each assigned queue.
    #[serde(deserialize_with = "read_table")]
    pub mq_table: BTreeMap<MessageQueue, ProcessQueueInfo>,
    /// The consumer's configuration. The `PROP_…` constants are some of the keys.
    pub properties: BTreeMap<String, String>,
    /// Consumption statistics, keyed by topic.
    pub status_table: BTreeMap<String, ConsumeStatus>,
    /// The consumer's subscriptions.
    pub subscription_set: Vec<SubscriptionData>,
}

impl ConsumerRunningInfo {
    /// The property key for the consumer's name server addresses.
    pub const PROP_NAMESERVER_ADDR: &'static str = "PROP_NAMESERVER_ADDR";
    /// The property key for whether consumption is ordered.
    pub const PROP_CONSUME_ORDERLY: &'static str = "PROP_CONSUMEORDERLY";
    /// The property key for the consumer type: `CONSUME_PASSIVELY` (push) or `CONSUME_ACTIVELY`
    /// (pull).
    pub const PROP_CONSUME_TYPE: &'static str = "PROP_CONSUME_TYPE";
    /// The property key for the client version.
    pub const PROP_CLIENT_VERSION: &'static str = "PROP_CLIENT_VERSION";
    /// The property key for the consumer's start time, in milliseconds since the Unix epoch.
    pub const PROP_CONSUMER_START_TIMESTAMP: &'static str = "PROP_CONSUMER_START_TIMESTAMP";
    /// The property key for the consumer's concurrency.
    pub const PROP_THREADPOOL_CORE_SIZE: &'static str = "PROP_THREADPOOL_CORE_SIZE";

    /// Encodes the body in fastjson's format, with queue objects as map keys.
    pub fn encode(&self) -> Bytes {
        let mut to = b"{".to_vec();
        if let Some(jstack) = &self.jstack {
            let jstack = serde_json::Value::from(jstack.as_str());
            to.extend_from_slice(format!("\"jstack\":{jstack},").as_bytes());
        }
        to.extend_from_slice(b"\"mqTable\":");
        write_table(&self.mq_table, &mut to);
        to.extend_from_slice(b",\"properties\":");
        to.extend_from_slice(&json::write(&self.properties));
        to.extend_from_slice(b",\"statusTable\":");
        to.extend_from_slice(&json::write(&self.status_table));
        to.extend_from_slice(b",\"subscriptionSet\":");
        to.extend_from_slice(&json::write(&self.subscription_set));
        to.push(b'}');
        Bytes::from(to)
    }

    /// Decodes the body.
    ///
    /// # Errors
    /// Returns an error if the input is not a valid body of this type.
    pub fn decode(from: &[u8]) -> Result<Self, BodyError> {
        json::read_object(from, "ConsumerRunningInfo")
    }
}

/// A consumer's state in one queue.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ProcessQueueInfo {
    /// The number of messages cached in memory.
    #[serde(deserialize_with = "integer")]
    pub cached_msg_count: i32,
    /// The highest cached offset.
    #[serde(deserialize_with = "integer")]
    pub cached_msg_max_offset: i64,
    /// The lowest cached offset.
    #[serde(deserialize_with = "integer")]
    pub cached_msg_min_offset: i64,
    /// The total size of the cached messages, in MiB.
    #[serde(deserialize_with = "integer")]
    pub cached_msg_size_in_mi_b: i32,
    /// The offset that the consumer commits.
    #[serde(deserialize_with = "integer")]
    pub commit_offset: i64,
    /// Whether the consumer has released the queue. The misspelling is RocketMQ's.
    pub droped: bool,
    /// The time of the last listener call, in milliseconds since the Unix epoch.
    #[serde(deserialize_with = "integer")]
    pub last_consume_timestamp: i64,
    /// The time at which the queue was last locked, in milliseconds since the Unix epoch.
    #[serde(deserialize_with = "integer")]
    pub last_lock_timestamp: i64,
    /// The time of the last pull, in milliseconds since the Unix epoch.
    #[serde(deserialize_with = "integer")]
    pub last_pull_timestamp: i64,
    /// Whether the consumer currently has the queue locked.
    pub locked: bool,
    /// The number of messages being processed by ordered consumption.
    #[serde(deserialize_with = "integer")]
    pub transaction_msg_count: i32,
    /// The highest offset being processed by ordered consumption.
    #[serde(deserialize_with = "integer")]
    pub transaction_msg_max_offset: i64,
    /// The lowest offset being processed by ordered consumption.
    #[serde(deserialize_with = "integer")]
    pub transaction_msg_min_offset: i64,
    /// The number of failed attempts to unlock the queue.
    #[serde(deserialize_with = "integer")]
    pub try_unlock_times: i64,
}

/// A consumer's statistics for one topic.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ConsumeStatus {
    /// The number of messages that failed in the last hour.
    #[serde(rename = "consumeFailedMsgs", deserialize_with = "integer")]
    pub consume_failed_msgs: i64,
    /// Failed messages per second.
    #[serde(rename = "consumeFailedTPS")]
    pub consume_failed_tps: f64,
    /// Successfully consumed messages per second.
    #[serde(rename = "consumeOKTPS")]
    pub consume_ok_tps: f64,
    /// The processing time per message, in milliseconds.
    #[serde(rename = "consumeRT")]
    pub consume_rt: f64,
    /// The pull latency, in milliseconds.
    #[serde(rename = "pullRT")]
    pub pull_rt: f64,
    /// Pulled messages per second.
    #[serde(rename = "pullTPS")]
    pub pull_tps: f64,
}

/// The response body of `CONSUME_MESSAGE_DIRECTLY`.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ConsumeMessageDirectlyResult {
    /// Whether an ordered consumer commits its offsets automatically.
    pub auto_commit: bool,
    /// The outcome. The `CR_…` constants are some of the possible values.
    #[serde(deserialize_with = "text")]
    pub consume_result: String,
    /// Whether the consumer uses ordered consumption.
    pub order: bool,
    /// A human-readable error message.
    #[serde(deserialize_with = "some_text", skip_serializing_if = "Option::is_none")]
    pub remark: Option<String>,
    /// The processing time, in milliseconds.
    #[serde(deserialize_with = "integer")]
    pub spent_time_mills: i64,
}

impl ConsumeMessageDirectlyResult {
    /// The listener processed the message successfully.
    pub const CR_SUCCESS: &'static str = "CR_SUCCESS";
    /// The listener requested a retry.
    pub const CR_LATER: &'static str = "CR_LATER";
    /// The listener threw an exception.
    pub const CR_THROW_EXCEPTION: &'static str = "CR_THROW_EXCEPTION";
}

json_body!(ConsumeMessageDirectlyResult);

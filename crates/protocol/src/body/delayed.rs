//! Lists of pending delayed messages.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::body::json::json_body;

/// A summary of one pending delayed message.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DelayedMessage {
    /// The destination topic.
    pub topic: String,
    /// The destination queue ID.
    pub queue_id: u32,
    /// The delivery time, in milliseconds since the Unix epoch.
    pub due_ms: u64,
    /// The store time, in milliseconds since the Unix epoch.
    pub stored_ms: u64,
    /// The delay level, if the message uses one.
    pub level: Option<u32>,
    /// The unique ID assigned by the producer, or the offset message ID if there is none.
    pub msg_id: String,
    /// The message's space-separated keys.
    pub keys: Option<String>,
    /// The message's tag.
    pub tags: Option<String>,
    /// The body size, in bytes.
    pub body_len: u32,
    /// The number of times the message has been redelivered.
    pub reconsume_times: u32,
    /// The handle for cancelling the message with `RECALL_MESSAGE`.
    pub recall_handle: String,
}

/// The response body of `LIST_DELAYED`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DelayedList {
    /// The number of pending delayed messages on the broker, across all topics.
    pub total: u64,
    /// The number of messages that could not be delivered and are skipped until the broker
    /// restarts.
    pub set_aside: u64,
    /// The matching messages with the earliest delivery times.
    pub messages: Vec<DelayedMessage>,
    /// The number of scanned messages for each destination topic.
    pub by_topic: BTreeMap<String, u64>,
    /// Whether all pending messages were scanned. The broker limits the scan if there are very
    /// many.
    pub is_complete: bool,
}

json_body!(DelayedList);

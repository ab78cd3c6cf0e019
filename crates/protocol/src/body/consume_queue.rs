//! Raw consume queue entries, for inspection by admin tools.

use serde::{Deserialize, Serialize};

use crate::body::json::{integer, json_body, some_text};
use crate::body::subscription::SubscriptionData;

/// The response body of `QUERY_CONSUME_QUEUE`.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct QueryConsumeQueueResponseBody {
    /// A human-readable description of the group's filter, or the reason why it is unavailable.
    #[serde(deserialize_with = "some_text", skip_serializing_if = "Option::is_none")]
    pub filter_data: Option<String>,
    /// The queue's end offset, which is one past its last entry.
    #[serde(deserialize_with = "integer")]
    pub max_queue_index: i64,
    /// The offset of the queue's first entry.
    #[serde(deserialize_with = "integer")]
    pub min_queue_index: i64,
    /// The requested entries, or `None` if the first requested entry does not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue_data: Option<Vec<ConsumeQueueData>>,
    /// The group's subscription to the topic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subscription_data: Option<SubscriptionData>,
}

/// A consume queue entry.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ConsumeQueueData {
    /// The SQL filter bitmap, if the queue has extension data.
    #[serde(deserialize_with = "some_text", skip_serializing_if = "Option::is_none")]
    pub bit_map: Option<String>,
    /// Whether the entry matches the group's filter, if the queue has extension data.
    pub eval: bool,
    /// The entry's extension data, as JSON.
    #[serde(deserialize_with = "some_text", skip_serializing_if = "Option::is_none")]
    pub extend_data_json: Option<String>,
    /// An error message about the entry, if any.
    #[serde(deserialize_with = "some_text", skip_serializing_if = "Option::is_none")]
    pub msg: Option<String>,
    /// The message's offset in the commit log.
    #[serde(deserialize_with = "integer")]
    pub physic_offset: i64,
    /// The size of the message's record, in bytes.
    #[serde(deserialize_with = "integer")]
    pub physic_size: i32,
    /// The hash code of the message's tag.
    #[serde(deserialize_with = "integer")]
    pub tags_code: i64,
}

json_body!(QueryConsumeQueueResponseBody, ConsumeQueueData);

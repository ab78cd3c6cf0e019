//! Queue locks for ordered consumption.

use message::MessageQueue;
use serde::{Deserialize, Serialize};

use crate::body::json::{json_body, text};
use crate::body::wire_queue;

/// The request body of `LOCK_BATCH_MQ`.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LockBatchRequestBody {
    /// The ID of the client that requests the locks.
    #[serde(deserialize_with = "text")]
    pub client_id: String,
    /// The consumer group name.
    #[serde(deserialize_with = "text")]
    pub consumer_group: String,
    /// The queues to lock.
    #[serde(with = "wire_queue")]
    pub mq_set: Vec<MessageQueue>,
}

/// The response body of `LOCK_BATCH_MQ`.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LockBatchResponseBody {
    /// The queues that are now locked by the client.
    #[serde(rename = "lockOKMQSet", with = "wire_queue")]
    pub lock_ok_mq_set: Vec<MessageQueue>,
}

/// The request body of `UNLOCK_BATCH_MQ`.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct UnlockBatchRequestBody {
    /// The ID of the client that releases the locks.
    #[serde(deserialize_with = "text")]
    pub client_id: String,
    /// The consumer group name.
    #[serde(deserialize_with = "text")]
    pub consumer_group: String,
    /// The queues to unlock.
    #[serde(with = "wire_queue")]
    pub mq_set: Vec<MessageQueue>,
}

json_body!(LockBatchRequestBody, LockBatchResponseBody, UnlockBatchRequestBody);

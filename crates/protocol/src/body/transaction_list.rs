//! Lists of pending transactions.

use serde::{Deserialize, Serialize};

use crate::body::json::json_body;

/// A summary of a half message that has not been committed or rolled back.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct UndecidedTransaction {
    /// The destination topic.
    pub topic: String,
    /// The destination queue ID.
    pub queue_id: u32,
    /// The producer group that receives transaction checks for the message.
    pub producer_group: String,
    /// The store time, in milliseconds since the Unix epoch.
    pub stored_ms: u64,
    /// The number of transaction checks sent so far.
    pub checks: u32,
    /// The unique ID assigned by the producer, or the offset message ID if there is none.
    pub msg_id: String,
    /// The message's space-separated keys.
    pub keys: Option<String>,
    /// The body size, in bytes.
    pub body_len: u32,
    /// The message's offset in the half message queue.
    pub queue_offset: u64,
    /// The message's offset in the commit log.
    pub physical_offset: u64,
}

/// The response body of `LIST_TRANSACTIONS`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TransactionList {
    /// The number of pending transactions on the broker, across all groups.
    pub total: u64,
    /// The oldest matching transactions.
    pub transactions: Vec<UndecidedTransaction>,
}

json_body!(TransactionList);

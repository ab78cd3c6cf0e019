//! The new offsets of a consumer group after a reset.

use std::collections::BTreeMap;

use bytes::Bytes;
use message::MessageQueue;
use serde::Deserialize;

use crate::body::error::BodyError;
use crate::body::json;
use crate::body::wire_queue::{read_table, write_table};

/// The request body of `RESET_CONSUMER_CLIENT_OFFSET` and the response body of
/// `INVOKE_BROKER_TO_RESET_OFFSET`.
#[derive(Clone, PartialEq, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ResetOffsetBody {
    /// The next offset to consume in each queue.
    #[serde(deserialize_with = "read_table")]
    pub offset_table: BTreeMap<MessageQueue, i64>,
}

impl ResetOffsetBody {
    /// Encodes the body for Java and Go clients, which expect queue objects as map keys.
    pub fn encode(&self) -> Bytes {
        let mut to = b"{\"offsetTable\":".to_vec();
        write_table(&self.offset_table, &mut to);
        to.push(b'}');
        Bytes::from(to)
    }

    /// Encodes the body for C++ clients, which expect an array.
    pub fn encode_for_cpp(&self) -> Bytes {
        let entries: Vec<serde_json::Value> = self
            .offset_table
            .iter()
            .map(|(queue, offset)| {
                serde_json::json!({
                    "brokerName": queue.broker_name,
                    "offset": offset,
                    "queueId": queue.queue_id,
                    "topic": queue.topic,
                })
            })
            .collect();
        Bytes::from(serde_json::json!({ "offsetTable": entries }).to_string())
    }

    /// Decodes a body in the format for Java clients.
    ///
    /// # Errors
    /// Returns an error if the input is not a valid body of this type.
    pub fn decode(from: &[u8]) -> Result<Self, BodyError> {
        json::read(from, "ResetOffsetBody")
    }
}

//! The JSON representation of a [`MessageQueue`], both as a value and as a map key.
//!
//! Java writes a map with queue keys as `{{"brokerName":…}:value}` (quirk Q3 in protocol.md). This
//! module writes the same non-standard form, because it is the form that both Java and Go clients
//! can read.

use std::collections::BTreeMap;

use message::MessageQueue;
use serde::de::{DeserializeOwned, Deserializer, Error};
use serde::{Deserialize, Serialize, Serializer};

use crate::body::json::{integer, text};

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct WireQueue {
    #[serde(default, deserialize_with = "text")]
    broker_name: String,
    #[serde(default, deserialize_with = "integer")]
    queue_id: u32,
    #[serde(default, deserialize_with = "text")]
    topic: String,
}

impl WireQueue {
    fn from_queue(queue: &MessageQueue) -> Self {
        let MessageQueue { topic, broker_name, queue_id } = queue.clone();
        Self { broker_name, queue_id, topic }
    }

    fn into_queue(self) -> MessageQueue {
        MessageQueue { topic: self.topic, broker_name: self.broker_name, queue_id: self.queue_id }
    }
}

/// Serializes a list of queues.
pub(crate) fn serialize<S: Serializer>(
    queues: &[MessageQueue],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(queues.iter().map(WireQueue::from_queue))
}

/// Deserializes a list of queues.
pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<MessageQueue>, D::Error> {
    let queues = Vec::<WireQueue>::deserialize(deserializer)?;
    Ok(queues.into_iter().map(WireQueue::into_queue).collect())
}

/// Serializes one queue.
pub(crate) fn write_one<S: Serializer>(
    queue: &MessageQueue,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    WireQueue::from_queue(queue).serialize(serializer)
}

/// Deserializes one queue.
pub(crate) fn read_one<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<MessageQueue, D::Error> {
    WireQueue::deserialize(deserializer).map(WireQueue::into_queue)
}

/// Appends a map that has unquoted queue objects as its keys.
pub(crate) fn write_table<V: Serialize>(table: &BTreeMap<MessageQueue, V>, to: &mut Vec<u8>) {
    to.push(b'{');
    for (at, (queue, value)) in table.iter().enumerate() {
        if at > 0 {
            to.push(b',');
        }
        write_value(&WireQueue::from_queue(queue), to);
        to.push(b':');
        write_value(value, to);
    }
    to.push(b'}');
}

fn write_value(value: &impl Serialize, to: &mut Vec<u8>) {
    serde_json::to_writer(to, value).expect("a flat record with string keys serialises");
}

/// Deserializes a map keyed by queues. The `lenient` pass has already turned each key into a string
/// that contains a JSON object.
pub(crate) fn read_table<'de, D: Deserializer<'de>, V: DeserializeOwned>(
    deserializer: D,
) -> Result<BTreeMap<MessageQueue, V>, D::Error> {
    let raw = BTreeMap::<String, V>::deserialize(deserializer)?;
    raw.into_iter()
        .map(|(key, value)| {
            let queue: WireQueue = serde_json::from_str(&key).map_err(D::Error::custom)?;
            Ok((queue.into_queue(), value))
        })
        .collect()
}

//! Lists of the clients connected to a broker.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::body::heartbeat::{ConsumeFromWhere, ConsumeType, MessageModel};
use crate::body::json::{integer, json_body, text};
use crate::body::subscription::SubscriptionData;

/// A connected producer or consumer.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Connection {
    /// The client's address, as `ip:port`.
    #[serde(deserialize_with = "text")]
    pub client_addr: String,
    /// The client ID.
    #[serde(deserialize_with = "text")]
    pub client_id: String,
    /// The client's implementation language. See `Language`.
    #[serde(deserialize_with = "text")]
    pub language: String,
    /// The client's version number. See the `version` module.
    #[serde(deserialize_with = "integer")]
    pub version: i32,
}

/// The response body of `GET_CONSUMER_CONNECTION_LIST`.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ConsumerConnection {
    /// The group's connected consumers.
    pub connection_set: Vec<Connection>,
    /// Where the group starts in queues without a committed offset.
    pub consume_from_where: ConsumeFromWhere,
    /// Whether the group uses pull, push or pop consumers.
    pub consume_type: ConsumeType,
    /// Whether the group uses clustering or broadcasting.
    pub message_model: MessageModel,
    /// The group's subscriptions, keyed by topic.
    pub subscription_table: BTreeMap<String, SubscriptionData>,
}

/// The response body of `GET_PRODUCER_CONNECTION_LIST`.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ProducerConnection {
    /// The group's connected producers.
    pub connection_set: Vec<Connection>,
}

/// The response body of `GET_ALL_PRODUCER_INFO`.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ProducerTableInfo {
    /// The connected producers, keyed by group name.
    pub data: BTreeMap<String, Vec<ProducerInfo>>,
}

/// A connected producer.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ProducerInfo {
    /// The client ID.
    #[serde(deserialize_with = "text")]
    pub client_id: String,
    /// The client's implementation language. See `Language`.
    #[serde(deserialize_with = "text")]
    pub language: String,
    /// The time of the last heartbeat, in milliseconds since the Unix epoch.
    #[serde(deserialize_with = "integer")]
    pub last_update_timestamp: i64,
    /// The client's address, as `ip:port`.
    #[serde(rename = "remoteIP", deserialize_with = "text")]
    pub remote_ip: String,
    /// The client's version number. See the `version` module.
    #[serde(deserialize_with = "integer")]
    pub version: i32,
}

json_body!(Connection, ConsumerConnection, ProducerConnection, ProducerTableInfo);

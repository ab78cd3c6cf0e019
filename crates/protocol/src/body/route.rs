//! Topic routes, which list the brokers and queues of a topic.

use std::collections::BTreeMap;

use serde::ser::SerializeStruct;
use serde::{Deserialize, Serialize, Serializer};

use crate::body::json::{integer, json_body, some_text, text};

/// The response body of `GET_ROUTEINFO_BY_TOPIC`. It must be compact JSON, because the Go client
/// parses the addresses by splitting strings.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TopicRouteData {
    /// The brokers that host the topic.
    pub broker_datas: Vec<BrokerData>,
    /// Always present and always empty, because filter servers were removed from RocketMQ.
    pub filter_server_table: BTreeMap<String, Vec<String>>,
    /// An ordered topic's queue counts, such as `brokerA:4;brokerB:4`. If set, it alone defines the
    /// writable queues.
    #[serde(deserialize_with = "some_text", skip_serializing_if = "Option::is_none")]
    pub order_topic_conf: Option<String>,
    /// The topic's queue counts and permissions on each broker.
    pub queue_datas: Vec<QueueData>,
}

/// A topic's queue counts and permissions on one broker.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct QueueData {
    /// The broker name.
    #[serde(deserialize_with = "text")]
    pub broker_name: String,
    /// The permission bits. See `message::permission`.
    #[serde(deserialize_with = "integer")]
    pub perm: u32,
    /// The number of readable queues.
    #[serde(deserialize_with = "integer")]
    pub read_queue_nums: u32,
    /// The topic's flags for RocketMQ's unit mode.
    #[serde(deserialize_with = "integer")]
    pub topic_sys_flag: u32,
    /// The number of writable queues.
    #[serde(deserialize_with = "integer")]
    pub write_queue_nums: u32,
}

/// The addresses of a master and its slaves.
#[derive(Clone, PartialEq, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BrokerData {
    /// The `ip:port` addresses, keyed by broker ID. ID 0 is the master, and other IDs are slaves.
    pub broker_addrs: BTreeMap<i64, String>,
    /// The broker name, shared by a master and its slaves.
    #[serde(deserialize_with = "text")]
    pub broker_name: String,
    /// The cluster name.
    #[serde(deserialize_with = "text")]
    pub cluster: String,
}

/// Adds RocketMQ 5's `enableActingMaster`, without which rocketmq-client-rust rejects a route.
impl Serialize for BrokerData {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut object = serializer.serialize_struct("BrokerData", 4)?;
        object.serialize_field("brokerAddrs", &self.broker_addrs)?;
        object.serialize_field("brokerName", &self.broker_name)?;
        object.serialize_field("cluster", &self.cluster)?;
        object.serialize_field("enableActingMaster", &false)?;
        object.end()
    }
}

json_body!(TopicRouteData, QueueData, BrokerData);

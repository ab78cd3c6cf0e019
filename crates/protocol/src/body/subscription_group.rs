//! Consumer group configuration.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::body::data_version::DataVersion;
use crate::body::json::{integer, json_body, text};

/// The configuration of a consumer group. The retry policies and static subscriptions of RocketMQ
/// 5.x are ignored.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SubscriptionGroupConfig {
    /// Additional group attributes (RocketMQ 5.x).
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<String, String>,
    /// The ID of the broker that consumers should pull from. The master has ID 0.
    #[serde(deserialize_with = "integer")]
    pub broker_id: i64,
    /// Whether the group may use broadcast consumption.
    pub consume_broadcast_enable: bool,
    /// Whether the group may consume messages.
    pub consume_enable: bool,
    /// Whether a new group may start at the minimum offset.
    pub consume_from_min_enable: bool,
    /// Whether the group uses ordered consumption (RocketMQ 5.x).
    pub consume_message_orderly: bool,
    /// The time limit, in minutes, for consuming one message (RocketMQ 5.x).
    #[serde(deserialize_with = "integer")]
    pub consume_timeout_minute: i32,
    /// The consumer group name.
    #[serde(deserialize_with = "text")]
    pub group_name: String,
    /// The group's unit mode flags (RocketMQ 5.x).
    #[serde(deserialize_with = "integer")]
    pub group_sys_flag: i32,
    /// Whether consumers are notified of membership changes.
    pub notify_consumer_ids_changed_enable: bool,
    /// The maximum number of retries before a message becomes a dead letter.
    #[serde(deserialize_with = "integer")]
    pub retry_max_times: i32,
    /// The number of queues in the retry topic. If 0, failed messages are dropped.
    #[serde(deserialize_with = "integer")]
    pub retry_queue_nums: i32,
    /// The ID of the broker that lagging consumers should pull from.
    #[serde(deserialize_with = "integer")]
    pub which_broker_when_consume_slowly: i64,
}

/// Uses RocketMQ's defaults and an empty group name.
impl Default for SubscriptionGroupConfig {
    fn default() -> Self {
        Self {
            attributes: BTreeMap::new(),
            broker_id: 0,
            consume_broadcast_enable: true,
            consume_enable: true,
            consume_from_min_enable: true,
            consume_message_orderly: false,
            consume_timeout_minute: 15,
            group_name: String::new(),
            group_sys_flag: 0,
            notify_consumer_ids_changed_enable: true,
            retry_max_times: 16,
            retry_queue_nums: 1,
            which_broker_when_consume_slowly: 1,
        }
    }
}

/// All consumer groups of a broker. This is also the format of `subscriptionGroup.json`.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SubscriptionGroupWrapper {
    /// The table's version.
    pub data_version: DataVersion,
    /// The group configurations, keyed by group name.
    pub subscription_group_table: BTreeMap<String, SubscriptionGroupConfig>,
}

/// The request body of `UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST` (RocketMQ 5.3).
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SubscriptionGroupList {
    /// The groups to create or update.
    pub group_config_list: Vec<SubscriptionGroupConfig>,
}

json_body!(SubscriptionGroupConfig, SubscriptionGroupList, SubscriptionGroupWrapper);

//! The wanted settings of topics, consumer groups and accounts.

use std::collections::BTreeMap;

use message::permission::{READ, WRITE};
use protocol::body::{OnMismatch, SubscriptionGroupConfig, TopicConfig};

use super::error::PlanError;
use crate::operators::accounts::AccountChange;
use crate::operators::group_settings::{ConsumeMode, GroupChange};

/// The default queue count of a new topic, the same as in RocketMQ's tools.
pub const QUEUES_DEFAULT: u32 = 8;
/// The maximum number of queues of a topic on one broker.
pub const QUEUES_MAX: u32 = 16_384;
/// The topic attribute that contains the message type.
pub const MESSAGE_TYPE_KEY: &str = "message.type";
/// The message type of a topic without that attribute.
pub const MESSAGE_TYPE_DEFAULT: &str = "UNSPECIFIED";
/// The message types that both hotfire and RocketMQ 5 support.
pub const MESSAGE_TYPES: [&str; 7] =
    ["NORMAL", "FIFO", "DELAY", "TRANSACTION", "PRIORITY", "MIXED", MESSAGE_TYPE_DEFAULT];
/// The minimum length of a secret key, which the brokers enforce.
pub const SECRET_LEN_MIN: usize = 7;

/// Parses `r`, `w`, `rw` or `-` into a topic's permission bits.
///
/// # Errors
/// Returns a description of the expected syntax.
pub fn parse_permission(text: &str) -> Result<u32, String> {
    match text {
        "r" => Ok(READ),
        "w" => Ok(WRITE),
        "rw" | "wr" => Ok(READ | WRITE),
        "-" => Ok(0),
        _ => Err("expected r, w, rw or -".to_owned()),
    }
}

/// Formats a topic's permission bits as `rw`, `r`, `w` or `-`.
pub fn format_permission(bits: u32) -> &'static str {
    match (bits & READ != 0, bits & WRITE != 0) {
        (true, true) => "rw",
        (true, false) => "r",
        (false, true) => "w",
        (false, false) => "-",
    }
}

/// The wanted settings of a topic. Fields that are `None` keep their current values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicSettings {
    /// The number of readable and writable queues per broker.
    pub queues: Option<u32>,
    /// The number of writable queues, which overrides `queues`.
    pub write_queues: Option<u32>,
    /// The result of [`parse_permission`].
    pub permission: Option<u32>,
    /// The message type, in any case.
    pub message_type: Option<String>,
    /// The result of [`TopicConfig::retention_attribute`].
    pub retention: Option<String>,
    /// Whether an attribute is added even with its default value. RocketMQ and older brokers reject
    /// some attributes, so set this only for values that the user has specified.
    pub writes_defaults: bool,
}

impl TopicSettings {
    /// Returns the settings that reset a topic to the defaults.
    pub fn defaults() -> Self {
        Self {
            queues: Some(QUEUES_DEFAULT),
            write_queues: None,
            permission: Some(READ | WRITE),
            message_type: Some(MESSAGE_TYPE_DEFAULT.to_owned()),
            retention: Some(TopicConfig::DEFAULT_RETENTION.to_owned()),
            writes_defaults: false,
        }
    }

    /// Returns `base`, or a new topic, with these settings.
    pub(super) fn apply(
        &self,
        name: &str,
        base: Option<&TopicConfig>,
    ) -> Result<TopicConfig, PlanError> {
        let mut config = base.cloned().unwrap_or_default();
        config.topic_name = name.to_owned();
        if let Some(queues) = self.queues.or(base.is_none().then_some(QUEUES_DEFAULT)) {
            config.read_queue_nums = queues;
            config.write_queue_nums = queues;
        }
        if let Some(queues) = self.write_queues {
            let readable = config.read_queue_nums;
            if queues > readable {
                return Err(PlanError::WriteQueues { topic: name.to_owned(), readable });
            }
            config.write_queue_nums = queues;
        }
        if let Some(bits) = self.permission {
            config.perm = (config.perm & !(READ | WRITE)) | bits;
        }
        if let Some(value) = &self.message_type {
            let kind = value.to_uppercase();
            // Only RocketMQ has lite topics, so the broker decides about that type.
            if kind != "LITE" && !MESSAGE_TYPES.contains(&kind.as_str()) {
                return Err(PlanError::MessageType { value: value.clone() });
            }
            let adds = self.writes_defaults || kind != MESSAGE_TYPE_DEFAULT;
            set_attribute(&mut config.attributes, MESSAGE_TYPE_KEY, &kind, adds);
        }
        if let Some(time) = &self.retention {
            let adds = self.writes_defaults || time != TopicConfig::DEFAULT_RETENTION;
            set_attribute(&mut config.attributes, TopicConfig::RETENTION_KEY, time, adds);
        }
        Ok(config)
    }
}

/// The wanted settings of a consumer group. Fields that are `None` keep their current values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupSettings {
    /// The retry and consumption settings.
    pub change: GroupChange,
    /// The percentage of pops that follow message priorities.
    pub priority_factor: Option<u8>,
    /// The treatment of a message that matches only another consumer's filter.
    pub on_mismatch: Option<OnMismatch>,
    /// The consumption modes, by topic.
    pub modes: BTreeMap<String, ConsumeMode>,
    /// Whether the topics that `modes` omits return to pull mode.
    pub pulls_other_topics: bool,
    /// See [`TopicSettings::writes_defaults`].
    pub writes_defaults: bool,
}

impl GroupSettings {
    /// Returns the settings that reset a group to the defaults, except for its retry queues.
    pub fn defaults() -> Self {
        let config = SubscriptionGroupConfig::default();
        Self {
            change: GroupChange {
                max_retries: Some(config.retry_max_times.unsigned_abs()),
                retry_queues: None,
                retry_policy: Some(config.retry_policy()),
                ordered: Some(config.consume_message_orderly),
                consume_enabled: Some(config.consume_enable),
                broadcast_enabled: Some(config.consume_broadcast_enable),
            },
            priority_factor: Some(config.priority_factor()),
            on_mismatch: Some(OnMismatch::default()),
            modes: BTreeMap::new(),
            pulls_other_topics: true,
            writes_defaults: false,
        }
    }

    /// Returns `base`, or a new group, with these settings.
    pub(super) fn apply(
        &self,
        name: &str,
        base: Option<&SubscriptionGroupConfig>,
    ) -> SubscriptionGroupConfig {
        let mut config = base.cloned().unwrap_or_default();
        config.group_name = name.to_owned();
        self.change.apply(&mut config);
        if let Some(factor) = self.priority_factor {
            let key = SubscriptionGroupConfig::PRIORITY_FACTOR_KEY;
            let default = SubscriptionGroupConfig::default().priority_factor();
            let adds = self.writes_defaults || factor != default;
            set_attribute(&mut config.attributes, key, &factor.to_string(), adds);
        }
        if let Some(action) = self.on_mismatch {
            let adds = self.writes_defaults || action != OnMismatch::default();
            set_attribute(&mut config.attributes, OnMismatch::KEY, action.name(), adds);
        }
        config
    }
}

/// Replaces an attribute's value. Adds a missing attribute only if `adds` is true.
fn set_attribute(attributes: &mut BTreeMap<String, String>, key: &str, value: &str, adds: bool) {
    if adds || attributes.contains_key(key) {
        attributes.insert(key.to_owned(), value.to_owned());
    }
}

/// The wanted settings of an account.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AccountSettings {
    /// The secret key, the status and the rules.
    pub change: AccountChange,
    /// Whether [`AccountChange::grant`] is the complete list of rules.
    pub replaces_rules: bool,
}

impl AccountSettings {
    /// Returns the settings of an enabled account without permissions. The secret key is kept.
    pub fn defaults() -> Self {
        let change =
            AccountChange { admin: Some(false), disabled: Some(false), ..AccountChange::default() };
        Self { change, replaces_rules: true }
    }
}

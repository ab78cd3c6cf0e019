//! Compares definitions by their effective values, under the names of the CLI's flags.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use message::permission::{READ, WRITE};
use protocol::body::{OnMismatch, Quota, SubscriptionGroupConfig, TopicConfig};

use super::settings::{MESSAGE_TYPE_DEFAULT, MESSAGE_TYPE_KEY, format_permission};
use crate::operators::accounts::Account;
use crate::operators::retry_policy;

/// The values of a definition, by field.
pub(super) type Fields = BTreeMap<String, String>;

/// A field whose value changes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Difference {
    /// The name of the CLI's flag, the resource of an account's rules, or RocketMQ's name of a
    /// field that has no flag.
    pub field: String,
    /// The current value, or `None` if the field is not set.
    pub before: Option<String>,
    /// The new value, or `None` if the field is removed.
    pub after: Option<String>,
}

impl fmt::Display for Difference {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let before = self.before.as_deref().unwrap_or("none");
        let after = self.after.as_deref().unwrap_or("none");
        write!(to, "{}: {before} -> {after}", self.field)
    }
}

/// Returns the differences between two definitions, sorted by field.
pub(super) fn compare<T>(
    before: Option<&T>,
    after: Option<&T>,
    fields_of: fn(&T) -> Fields,
) -> Vec<Difference> {
    let before = before.map(fields_of).unwrap_or_default();
    let after = after.map(fields_of).unwrap_or_default();
    let names: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let changed = names.into_iter().filter(|name| before.get(*name) != after.get(*name));
    changed
        .map(|name| Difference {
            field: name.clone(),
            before: before.get(name).cloned(),
            after: after.get(name).cloned(),
        })
        .collect()
}

/// Adds a field that has no flag, unless it has its default value.
fn add_unusual<T: PartialEq + ToString>(fields: &mut Fields, name: &str, value: T, default: T) {
    if value != default {
        fields.insert(name.to_owned(), value.to_string());
    }
}

pub(super) fn topic(config: &TopicConfig) -> Fields {
    let mut fields = config.attributes.clone();
    let kind = fields.remove(MESSAGE_TYPE_KEY);
    // An invalid retention remains a difference, so that the broker reports it.
    let retention = match (fields.remove(TopicConfig::RETENTION_KEY), config.retention()) {
        (_, Some(time)) => text::format_duration(time),
        (Some(invalid), None) if invalid != TopicConfig::DEFAULT_RETENTION => invalid,
        _ => "default".to_owned(),
    };
    let flags = [
        ("queues", config.read_queue_nums.to_string()),
        ("write-queues", config.write_queue_nums.to_string()),
        ("permission", format_permission(config.perm).to_owned()),
        ("message-type", kind.as_deref().unwrap_or(MESSAGE_TYPE_DEFAULT).to_lowercase()),
        ("retention", retention),
    ];
    fields.extend(flags.map(|(name, value)| (name.to_owned(), value)));
    add_unusual(&mut fields, "perm", config.perm, config.perm & (READ | WRITE));
    add_unusual(&mut fields, "order", config.order, false);
    add_unusual(&mut fields, "topicSysFlag", config.topic_sys_flag, 0);
    let filter_type = config.topic_filter_type.as_str();
    add_unusual(&mut fields, "topicFilterType", filter_type, TopicConfig::SINGLE_TAG);
    fields
}

pub(super) fn group(config: &SubscriptionGroupConfig) -> Fields {
    let mut fields = config.attributes.clone();
    fields.remove(SubscriptionGroupConfig::RETRY_POLICY_KEY);
    let factor = fields.remove(SubscriptionGroupConfig::PRIORITY_FACTOR_KEY);
    let action = fields.remove(OnMismatch::KEY);
    let flags = [
        ("max-retries", config.retry_max_times.to_string()),
        ("retry-policy", retry_policy::format(&config.retry_policy())),
        ("ordered", config.consume_message_orderly.to_string()),
        ("enabled", config.consume_enable.to_string()),
        ("broadcast", config.consume_broadcast_enable.to_string()),
        ("priority-factor", factor.unwrap_or_else(|| config.priority_factor().to_string())),
        ("on-mismatch", action.unwrap_or_else(|| OnMismatch::default().name().to_owned())),
    ];
    fields.extend(flags.map(|(name, value)| (name.to_owned(), value)));
    let others = |group: &SubscriptionGroupConfig| {
        [
            ("retryQueueNums", group.retry_queue_nums.to_string()),
            ("brokerId", group.broker_id.to_string()),
            ("consumeFromMinEnable", group.consume_from_min_enable.to_string()),
            ("consumeTimeoutMinute", group.consume_timeout_minute.to_string()),
            ("groupSysFlag", group.group_sys_flag.to_string()),
            (
                "notifyConsumerIdsChangedEnable",
                group.notify_consumer_ids_changed_enable.to_string(),
            ),
            ("whichBrokerWhenConsumeSlowly", group.which_broker_when_consume_slowly.to_string()),
        ]
    };
    let defaults = others(&SubscriptionGroupConfig::default());
    for ((name, value), (_, default)) in others(config).into_iter().zip(defaults) {
        add_unusual(&mut fields, name, value, default);
    }
    fields
}

pub(super) fn account(account: &Account) -> Fields {
    let mut fields = Fields::from([
        ("admin".to_owned(), account.admin.to_string()),
        ("enabled".to_owned(), (!account.disabled).to_string()),
    ]);
    for rule in BTreeSet::from_iter(&account.rules) {
        let value = fields.entry(rule.resource.clone()).or_default();
        if !value.is_empty() {
            value.push_str(", ");
        }
        value.push_str(&rule.permission);
        if !rule.addresses.is_empty() {
            value.push('@');
            value.push_str(&rule.addresses.join(" "));
        }
    }
    fields
}

pub(super) fn quota(quota: &Quota) -> Fields {
    let limits = [
        ("send-messages", quota.send_messages),
        ("send-bytes", quota.send_bytes),
        ("read-bytes", quota.read_bytes),
    ];
    limits
        .into_iter()
        .filter_map(|(name, limit)| Some((name.to_owned(), limit?.to_string())))
        .collect()
}

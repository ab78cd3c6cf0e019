//! Converts between the fields of a definitions file and configurations. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};

use hotfire_client::plan::{
    self, Change, MESSAGE_TYPE_DEFAULT, MESSAGE_TYPE_KEY, QUEUES_DEFAULT, Step,
};
use hotfire_client::{ConsumeMode, OnMismatch};
use protocol::body::{SubscriptionGroupConfig, TopicConfig};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::tables::Fields;

/// A field whose value changes, under its key in the file.
pub(crate) struct Difference {
    pub(crate) field: String,
    /// The current value, or null if the field is not set.
    pub(crate) from: Value,
    pub(crate) to: Value,
}

/// Returns the topic's new configuration. Omitted fields keep their current values.
pub(crate) fn topic(current: Option<&TopicConfig>, fields: &Fields) -> TopicConfig {
    // A new topic with only one queue count uses that count for reading and writing.
    let given =
        ["readQueueNums", "writeQueueNums"].iter().find_map(|key| fields.get(*key)?.as_u64());
    let queues = given.and_then(|count| u32::try_from(count).ok()).unwrap_or(QUEUES_DEFAULT);
    let new =
        TopicConfig { read_queue_nums: queues, write_queue_nums: queues, ..Default::default() };
    merge(current.unwrap_or(&new), fields)
}

/// Returns the group's new configuration. Omitted fields keep their current values.
pub(crate) fn group(
    current: Option<&SubscriptionGroupConfig>,
    fields: &Fields,
) -> SubscriptionGroupConfig {
    merge(current.unwrap_or(&SubscriptionGroupConfig::default()), fields)
}

/// Applies `fields` to `current`. Attributes are added or replaced, but never removed.
fn merge<T: Serialize + DeserializeOwned>(current: &T, fields: &Fields) -> T {
    let mut merged = json!(current);
    for (key, value) in fields {
        match value.as_object().filter(|_| key == "attributes") {
            Some(attributes) => {
                attributes.iter().for_each(|(name, value)| merged[key][name] = value.clone());
            }
            None => merged[key] = value.clone(),
        }
    }
    T::deserialize(merged).expect("the file's schema has validated every field")
}

/// Resets the `attributes` that `fields` omits. An attribute without a known default is kept.
pub(crate) fn reset_omitted(attributes: &mut BTreeMap<String, String>, fields: &Fields) {
    let factor = SubscriptionGroupConfig::default().priority_factor().to_string();
    for (key, default) in [
        (TopicConfig::RETENTION_KEY, TopicConfig::DEFAULT_RETENTION),
        (MESSAGE_TYPE_KEY, MESSAGE_TYPE_DEFAULT),
        (SubscriptionGroupConfig::PRIORITY_FACTOR_KEY, factor.as_str()),
        (OnMismatch::KEY, OnMismatch::default().name()),
    ] {
        let is_listed = fields.get("attributes").is_some_and(|listed| listed.get(key).is_some());
        if !is_listed && let Some(value) = attributes.get_mut(key) {
            default.clone_into(value);
        }
    }
}

/// Returns the fields that `step` changes. A new definition is compared with the defaults.
pub(crate) fn differences(step: &Step) -> Vec<Difference> {
    let none = Fields::new();
    let (before, after) = match &step.change {
        Change::Topic { before, after } => (json!(topic(before.as_ref(), &none)), json!(after)),
        Change::Group { before, after } => (json!(group(before.as_ref(), &none)), json!(after)),
        Change::Mode { before, after, .. } => {
            (json!({ "mode": before.map(ConsumeMode::name) }), json!({ "mode": after.name() }))
        }
        _ => {
            let convert = |difference: plan::Difference| Difference {
                field: difference.field,
                from: json!(difference.before),
                to: json!(difference.after),
            };
            return step.differences().into_iter().map(convert).collect();
        }
    };
    let objects = before.as_object().into_iter().chain(after.as_object());
    let mut keys: BTreeSet<&str> = objects.flat_map(Fields::keys).map(String::as_str).collect();
    keys.retain(|key| before[*key] != after[*key] && !["topicName", "groupName"].contains(key));
    let difference = |key: &str| Difference {
        field: key.to_owned(),
        from: before[key].clone(),
        to: after[key].clone(),
    };
    keys.into_iter().map(difference).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(value: Value) -> Fields {
        serde_json::from_value(value).unwrap()
    }

    #[test]
    fn omitted_fields_keep_their_values() {
        let attributes = [("a".to_owned(), "1".to_owned())].into();
        let current = TopicConfig { perm: 4, attributes, ..Default::default() };
        let file =
            fields(json!({ "writeQueueNums": 2, "order": false, "attributes": { "b": "2" } }));
        let config = topic(Some(&current), &file);
        assert_eq!((config.perm, config.read_queue_nums, config.write_queue_nums), (4, 16, 2));
        assert_eq!(config.attributes.len(), 2);
        assert_eq!(topic(None, &file).read_queue_nums, 2);
    }

    #[test]
    fn default_retry_policy_is_not_a_change() {
        let file =
            fields(json!({ "groupRetryPolicy": { "type": "CUSTOMIZED" }, "attributes": {} }));
        assert_eq!(group(None, &file), SubscriptionGroupConfig::default());
    }
}

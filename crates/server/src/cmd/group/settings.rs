//! Formats a consumer group's settings for the output of the `group` commands.

use hotfire_client::{OnMismatch, retry_policy};
use protocol::body::SubscriptionGroupConfig;
use serde_json::{Value, json};

/// Returns the settings as a JSON object.
pub(super) fn as_json(config: &SubscriptionGroupConfig) -> Value {
    let mut object = json!({
        "maxRetries": config.retry_max_times,
        "retryPolicy": retry_policy::format(&config.retry_policy()),
        "retryQueues": config.retry_queue_nums,
        "ordered": config.consume_message_orderly,
        "enabled": config.consume_enable,
        "broadcast": config.consume_broadcast_enable,
    });
    if let Some(factor) = priority_factor(config) {
        object["priorityFactor"] = factor.into();
    }
    if let Some(action) = on_mismatch(config) {
        object["onMismatch"] = action.name().into();
    }
    object
}

/// Returns the value of `--on-mismatch` if the group sets it.
pub(super) fn on_mismatch(config: &SubscriptionGroupConfig) -> Option<OnMismatch> {
    OnMismatch::from_name(config.attributes.get(OnMismatch::KEY)?)
}

/// Returns the priority factor if the group sets one.
fn priority_factor(config: &SubscriptionGroupConfig) -> Option<u8> {
    let is_set = config.attributes.contains_key(SubscriptionGroupConfig::PRIORITY_FACTOR_KEY);
    is_set.then(|| config.priority_factor())
}

/// Returns the retry settings, and the other settings that differ from their defaults.
pub(super) fn summary(config: &SubscriptionGroupConfig) -> Vec<String> {
    let mut parts = vec![
        format!("max retries {}", config.retry_max_times),
        format!("retry policy {}", retry_policy::format(&config.retry_policy())),
    ];
    for (applies, part) in [
        (config.consume_message_orderly, "ordered"),
        (!config.consume_enable, "disabled"),
        (!config.consume_broadcast_enable, "no broadcast"),
    ] {
        parts.extend(applies.then(|| part.to_owned()));
    }
    parts.extend(priority_factor(config).map(|factor| format!("priority factor {factor}%")));
    parts.extend(on_mismatch(config).map(|action| format!("on mismatch {}", action.name())));
    parts
}

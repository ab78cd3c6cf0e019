//! The topic and group attributes that hotfire supports. Brokers reject all others, and tools use
//! the same checks to predict that.

use crate::body::{OnMismatch, SubscriptionGroupConfig, TopicConfig};

/// The attribute that declares a topic's message type. Proxies and dashboards read it.
const MESSAGE_TYPE: &str = "message.type";
const MESSAGE_TYPES: [&str; 7] =
    ["UNSPECIFIED", "NORMAL", "FIFO", "DELAY", "TRANSACTION", "PRIORITY", "MIXED"];
/// The attributes for which only RocketMQ's default value is supported.
const FIXED: [(&str, &str); 2] = [("queue.type", "SimpleCQ"), ("cleanup.policy", "DELETE")];

/// Checks that hotfire supports the group attribute and its value.
///
/// # Errors
/// Returns a message for the user otherwise.
pub fn check_group(name: &str, value: &str) -> Result<(), String> {
    reject_lite(name, value)?;
    if name == OnMismatch::KEY {
        let known = OnMismatch::from_name(value).map(drop);
        return known.ok_or_else(|| format!("{name} is {value:?}; it must be keep, wait or skip"));
    }
    if name != SubscriptionGroupConfig::PRIORITY_FACTOR_KEY {
        return Err(format!("unsupported key: {name}"));
    }
    match value.parse::<u8>() {
        Ok(0..=100) => Ok(()),
        _ => Err(format!("{name} is {value:?}; it must be between 0 and 100")),
    }
}

fn reject_lite(name: &str, value: &str) -> Result<(), String> {
    if name.starts_with("lite.") || (name, value) == (MESSAGE_TYPE, "LITE") {
        return Err(format!("failed to set {name}={value}: lite topics are not supported"));
    }
    Ok(())
}

/// Checks that hotfire supports the topic attribute and its value.
///
/// # Errors
/// Returns a message for the user otherwise.
pub fn check_topic(name: &str, value: &str) -> Result<(), String> {
    reject_lite(name, value)?;
    if name == TopicConfig::RETENTION_KEY {
        let parsed = TopicConfig::parse_retention(value);
        return parsed.map(drop).map_err(|cause| format!("{name} is {value:?}; {cause}"));
    }
    if name == MESSAGE_TYPE {
        let is_known = MESSAGE_TYPES.contains(&value);
        let expected = MESSAGE_TYPES.join(", ");
        return if is_known {
            Ok(())
        } else {
            Err(format!("{name} is {value:?}; it must be one of {expected}"))
        };
    }
    match FIXED.iter().find(|(fixed, _)| *fixed == name) {
        Some((_, only)) if *only == value => Ok(()),
        Some((_, only)) => {
            Err(format!("{name}={value} is not supported by this broker; use {only}"))
        }
        None => Err(format!("unsupported key: {name}")),
    }
}

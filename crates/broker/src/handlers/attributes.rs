//! Parses and validates topic and group attributes, such as `+message.type=FIFO,-queue.type`.
//!
//! An attribute that this broker does not implement is rejected rather than silently ignored.

use std::collections::BTreeMap;

use protocol::attributes::{check_group, check_topic};
use protocol::body::{SubscriptionGroupConfig, TopicConfig};

/// Checks an attribute's name and value, and returns a message for the client if they are invalid.
type Check = fn(&str, &str) -> Result<(), String>;

/// Returns the topic attributes that result from applying `changes` to `current`.
///
/// # Errors
/// Returns a message for the client if a change is malformed or unsupported.
pub(crate) fn alter(
    current: &BTreeMap<String, String>,
    changes: &str,
) -> Result<BTreeMap<String, String>, String> {
    let mut next = current.clone();
    for change in changes.split(',').map(str::trim).filter(|change| !change.is_empty()) {
        let (name, value) = change.split_once('=').unwrap_or((change, ""));
        apply(&mut next, name, value, check_topic)?;
    }
    Ok(next)
}

/// Like [`alter`], for the changes in a JSON body. A name without `+` or `-` also sets its
/// attribute, so that exported definitions can be imported.
///
/// # Errors
/// Returns a message for the client if a change is unsupported.
pub(crate) fn alter_listed(
    current: &BTreeMap<String, String>,
    changes: &BTreeMap<String, String>,
    check: Check,
) -> Result<BTreeMap<String, String>, String> {
    let mut next = current.clone();
    for (name, value) in changes {
        let sign = if name.starts_with(['+', '-']) { "" } else { "+" };
        apply(&mut next, &format!("{sign}{name}"), value, check)?;
    }
    Ok(next)
}

/// Replaces the attribute changes in `config` with the result of applying them to `current`.
///
/// # Errors
/// Returns a message for the client if a change is unsupported.
pub(crate) fn alter_group(
    current: &BTreeMap<String, String>,
    config: &mut SubscriptionGroupConfig,
) -> Result<(), String> {
    let policy = config.retry_policy();
    config.attributes.remove(SubscriptionGroupConfig::RETRY_POLICY_KEY);
    let mut kept = BTreeMap::new();
    for (stored, value) in current {
        // Release 575dd3ab stores any name with its sign, and RocketMQ has more attributes.
        let name = stored.trim_start_matches('+');
        if check_group(name, value).is_err() {
            // Tools write back the attributes that they have read, which must not fail.
            config
                .attributes
                .retain(|key, new| key.trim_start_matches('+') != name || new != value);
        }
        if !name.starts_with('-') {
            kept.insert(name.to_owned(), value.clone());
        }
    }
    config.attributes = alter_listed(&kept, &config.attributes, check_group)?;
    config.set_retry_policy(&policy);
    Ok(())
}

/// Sets the attribute `+KEY` or removes the attribute `-KEY`.
fn apply(
    attributes: &mut BTreeMap<String, String>,
    name: &str,
    value: &str,
    check: Check,
) -> Result<(), String> {
    if let Some(name) = name.strip_prefix('-') {
        if attributes.remove(name).is_none() {
            return Err(format!("attempt to delete a nonexistent key: {name}"));
        }
    } else if let Some(name) = name.strip_prefix('+') {
        check(name, value)?;
        match (name, value) {
            (TopicConfig::RETENTION_KEY, TopicConfig::DEFAULT_RETENTION) => attributes.remove(name),
            _ => attributes.insert(name.to_owned(), value.to_owned()),
        };
    } else {
        return Err(format!("wrong format key: {name}; write +KEY=VALUE or -KEY"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_can_be_added_changed_and_removed() {
        let none = BTreeMap::new();
        let fifo =
            alter(&none, "+message.type=FIFO, +queue.type=SimpleCQ").expect("both are known");
        assert_eq!(fifo["message.type"], "FIFO");
        let normal = alter(&fifo, "+message.type=NORMAL,-queue.type").expect("both are there");
        assert_eq!(normal, [("message.type".to_owned(), "NORMAL".to_owned())].into());
        assert_eq!(alter(&fifo, ""), Ok(fifo.clone()));
    }

    #[test]
    fn retention_is_in_hours_unless_it_has_a_unit() {
        for (entered, stored, seconds) in
            [("5", "5", 18_000), (" 2D", "48", 172_800), ("90m", "90m", 5_400)]
        {
            assert_eq!(TopicConfig::retention_attribute(entered).as_deref(), Ok(stored));
            let attributes = alter(&BTreeMap::new(), &format!("+reserve.time={stored}")).unwrap();
            assert_eq!(alter(&attributes, "+reserve.time=-1"), Ok(BTreeMap::new()));
            let config = TopicConfig { attributes, ..TopicConfig::default() };
            assert_eq!(config.retention().map(|it| it.as_secs()), Some(seconds));
        }
    }

    /// Applies `changes` to a group with the attributes `current`. All lists have the form `a=1 b=2`.
    fn altered_group(current: &str, changes: &str) -> Result<String, String> {
        let parse = |list: &str| -> BTreeMap<String, String> {
            let pairs = list.split(' ').filter_map(|pair| pair.split_once('='));
            pairs.map(|(name, value)| (name.into(), value.into())).collect()
        };
        let mut config =
            SubscriptionGroupConfig { attributes: parse(changes), ..Default::default() };
        alter_group(&parse(current), &mut config)?;
        let pairs = config.attributes.iter().map(|(name, value)| format!("{name}={value}"));
        Ok(Vec::from_iter(pairs).join(" "))
    }

    #[test]
    fn group_attributes_are_changes() {
        for (current, changes, expected) in [
            ("", "+priority.factor=0", "priority.factor=0"),
            ("priority.factor=0", "priority.factor=100", "priority.factor=100"),
            ("priority.factor=5", "", "priority.factor=5"),
            ("priority.factor=5", "-priority.factor=", ""),
            (r#"groupRetryPolicy={"type":"EXPONENTIAL"}"#, "", ""),
            // An older release stored these attributes.
            ("+priority.factor=5", "", "priority.factor=5"),
            ("+a=1 -b= c=2", "+a=1 -b= +c=2", "a=1 c=2"),
            ("+a=1", "-a=", ""),
        ] {
            assert_eq!(altered_group(current, changes).as_deref(), Ok(expected), "{changes}");
        }
        for (changes, named) in [
            ("+priority.factor=101", "between 0 and 100"),
            ("+priority.factor=-1", "between 0 and 100"),
            ("+lite.bind.topic=T", "lite topics"),
            ("+a=2", "unsupported key: a"),
            ("-priority.factor=", "nonexistent"),
        ] {
            let error = altered_group("a=1", changes).unwrap_err();
            assert!(error.contains(named), "{error}");
        }
    }

    #[test]
    fn unsupported_attributes_are_rejected() {
        for (changes, named) in [
            ("+reserve.time=0", "reserve.time"),
            ("+reserve.time=1d5", "365d"),
            ("+reserve.time=-2", "365d"),
            ("+reserve.time=99999999999999999999", "365d"),
            ("+cleanup.policy=COMPACTION", "COMPACTION"),
            ("+message.type=fifo", "MIXED"),
            ("+message.type=LITE", "lite topics"),
            ("+lite.topic.expiration=5", "lite topics"),
            ("message.type=FIFO", "+KEY=VALUE"),
            ("-message.type", "nonexistent"),
        ] {
            let refused = alter(&BTreeMap::new(), changes).expect_err("it has no effect");
            assert!(refused.contains(named), "{refused}");
        }
    }
}

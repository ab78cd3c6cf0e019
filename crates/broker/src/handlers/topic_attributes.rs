//! Parses and validates RocketMQ 5 topic attributes, such as `+message.type=FIFO,-queue.type`.
//!
//! An attribute that this broker does not implement is rejected rather than silently ignored.

use std::collections::BTreeMap;

/// The attribute that declares a topic's message type. Proxies and dashboards read it.
const MESSAGE_TYPE: &str = "message.type";
const MESSAGE_TYPES: [&str; 6] = ["UNSPECIFIED", "NORMAL", "FIFO", "DELAY", "TRANSACTION", "MIXED"];
/// The attributes for which only RocketMQ's default value is supported.
const FIXED: [(&str, &str); 2] = [("queue.type", "SimpleCQ"), ("cleanup.policy", "DELETE")];

/// Returns the attributes that result from applying `changes` to `current`.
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
        apply(&mut next, name, value)?;
    }
    Ok(next)
}

/// Like [`alter`], for the changes in a topic list. A name without `+` or `-` also sets its
/// attribute, so that exported topics can be imported.
///
/// # Errors
/// Returns a message for the client if a change is unsupported.
pub(crate) fn alter_listed(
    current: &BTreeMap<String, String>,
    changes: &BTreeMap<String, String>,
) -> Result<BTreeMap<String, String>, String> {
    let mut next = current.clone();
    for (name, value) in changes {
        let sign = if name.starts_with(['+', '-']) { "" } else { "+" };
        apply(&mut next, &format!("{sign}{name}"), value)?;
    }
    Ok(next)
}

/// Sets the attribute `+KEY` or removes the attribute `-KEY`.
fn apply(attributes: &mut BTreeMap<String, String>, name: &str, value: &str) -> Result<(), String> {
    if let Some(name) = name.strip_prefix('-') {
        if attributes.remove(name).is_none() {
            return Err(format!("attempt to delete a nonexistent key: {name}"));
        }
    } else if let Some(name) = name.strip_prefix('+') {
        check(name, value)?;
        attributes.insert(name.to_owned(), value.to_owned());
    } else {
        return Err(format!("wrong format key: {name}; write +KEY=VALUE or -KEY"));
    }
    Ok(())
}

/// Checks that this broker supports the attribute and its value.
pub(crate) fn check(name: &str, value: &str) -> Result<(), String> {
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
    fn unsupported_attributes_are_rejected() {
        for (changes, named) in [
            ("+reserve.time=5", "reserve.time"),
            ("+cleanup.policy=COMPACTION", "COMPACTION"),
            ("+message.type=fifo", "MIXED"),
            ("message.type=FIFO", "+KEY=VALUE"),
            ("-message.type", "nonexistent"),
        ] {
            let refused = alter(&BTreeMap::new(), changes).expect_err("it has no effect");
            assert!(refused.contains(named), "{refused}");
        }
    }
}

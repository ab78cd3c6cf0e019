//! Converts the keys of one resource into its settings. An omitted key means its default.

use std::ops::RangeInclusive;
use std::path::Path;

use hotfire_client::plan::{
    AccountSettings, GroupSettings, MESSAGE_TYPES, QUEUES_MAX, TopicSettings, parse_permission,
};
use hotfire_client::{AccessRule, ConsumeMode, OnMismatch, retry_policy};
use protocol::body::{Quota, QuotaKind, TopicConfig};

use super::definition::WantedAccount;
use super::yaml::{Invalid, Node};
use crate::cmd::account::secret;
use crate::cmd::quota::bytes;

const TOPIC_KEYS: &str = "queues, write-queues, permission, type, message-type, retention";
const GROUP_KEYS: &str = "max-retries, retry-policy, ordered, enabled, broadcast, \
                          priority-factor, on-mismatch, pop, pull";
const ACCOUNT_KEYS: &str =
    "secret-file, admin, enabled, topic, group, allow, deny, default-allow, default-deny";
const QUOTA_KEYS: &str = "topic, account, group, send-messages, send-bytes, read-bytes";
/// The explanation of a value that YAML has split.
const QUOTE_COMMAS: &str = "quote a value that contains commas";

/// The maximum length of an unknown key that an error repeats and compares with the known keys.
const KEY_LEN_MAX: usize = 60;

/// Whether the secret files of accounts must exist.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Secrets {
    Required,
    Optional,
}

/// Returns the error for a key that is not in the comma-separated list `known`.
pub(super) fn unknown_key(key: &Node, known: &str) -> Invalid {
    let text = key.text().unwrap_or_default();
    // Without a space after the colon, the key includes its value, which could be a secret key.
    if let Some((name, _)) = text.split_once([':', '=', ' ']) {
        return key.invalid(format!("expected a colon and a space after {name}"));
    }
    let text = &text::preview(text.as_bytes(), KEY_LEN_MAX);
    let distances = known.split(", ").map(|name| (strsim::damerau_levenshtein(text, name), name));
    let hint = match distances.min() {
        _ if text.starts_with(|first: char| first.is_ascii_digit()) => QUOTE_COMMAS.to_owned(),
        Some((0..=2, name)) => format!("did you mean {name}?"),
        _ => format!("use one of {known}"),
    };
    key.invalid(format!("unknown key {text}; {hint}"))
}

/// Passes each entry to `set`, which returns false for an unknown key. Adds the key to each error.
fn read_keys(
    node: &Node,
    known: &str,
    mut set: impl FnMut(&str, &Node) -> Result<bool, Invalid>,
) -> Result<(), Invalid> {
    for (key, value) in node.entries()? {
        let name = key.text()?;
        let is_known = set(name, value).map_err(|Invalid { line, problem }| Invalid {
            line,
            problem: format!("{name}: {problem}"),
        })?;
        if !is_known {
            return Err(unknown_key(key, known));
        }
    }
    Ok(())
}

pub(super) fn topic(node: &Node) -> Result<TopicSettings, Invalid> {
    let mut topic = TopicSettings::defaults();
    let mut has_type = false;
    read_keys(node, TOPIC_KEYS, |key, value| {
        match key {
            "queues" => topic.queues = Some(number(value, 1..=QUEUES_MAX)?),
            "write-queues" => topic.write_queues = Some(number(value, 1..=QUEUES_MAX)?),
            "permission" => topic.permission = Some(value.parse(parse_permission)?),
            "type" | "message-type" => {
                if std::mem::replace(&mut has_type, true) {
                    return Err(value.invalid("set either type or message-type"));
                }
                topic.message_type = Some(value.parse(message_type)?);
            }
            "retention" => topic.retention = Some(value.parse(TopicConfig::retention_attribute)?),
            _ => return Ok(false),
        }
        Ok(true)
    })?;
    Ok(topic)
}

pub(super) fn group(node: &Node) -> Result<GroupSettings, Invalid> {
    let mut group = GroupSettings::defaults();
    read_keys(node, GROUP_KEYS, |key, value| {
        let change = &mut group.change;
        match key {
            "max-retries" => change.max_retries = Some(number(value, 0..=i32::MAX as u32)?),
            "retry-policy" => {
                let delays = value.items().iter().map(Node::text).collect::<Result<Vec<_>, _>>()?;
                let policy = retry_policy::parse(&delays.join(","));
                change.retry_policy = Some(policy.map_err(|problem| value.invalid(problem))?);
            }
            "ordered" => change.ordered = Some(boolean(value)?),
            "enabled" => change.consume_enabled = Some(boolean(value)?),
            "broadcast" => change.broadcast_enabled = Some(boolean(value)?),
            "priority-factor" => group.priority_factor = Some(number(value, 0..=100)? as u8),
            "on-mismatch" => {
                let invalid = || value.invalid("expected keep, wait or skip");
                group.on_mismatch = Some(OnMismatch::from_name(value.text()?).ok_or_else(invalid)?);
            }
            "pop" | "pull" => {
                let mode = if key == "pop" { ConsumeMode::Pop } else { ConsumeMode::Pull };
                for item in value.items() {
                    let topic = item.text()?;
                    if group.modes.insert(topic.to_owned(), mode).is_some() {
                        return Err(item.invalid(format!("{topic} already has a mode")));
                    }
                }
            }
            _ => return Ok(false),
        }
        Ok(true)
    })?;
    Ok(group)
}

/// Reads an account, and its secret key from a path that is relative to `directory`.
pub(super) fn account(
    node: &Node,
    directory: &Path,
    secrets: Secrets,
) -> Result<WantedAccount, Invalid> {
    let mut account = AccountSettings::defaults();
    let mut lacks_secret = false;
    read_keys(node, ACCOUNT_KEYS, |key, value| {
        let change = &mut account.change;
        match key {
            "secret-file" => {
                let path = directory.join(value.text()?);
                lacks_secret =
                    secrets == Secrets::Optional && path.try_exists().ok() == Some(false);
                if !lacks_secret {
                    let read = secret::read(&path);
                    change.secret = Some(read.map_err(|failure| value.invalid(failure.summary()))?);
                }
            }
            "admin" => change.admin = Some(boolean(value)?),
            "enabled" => change.disabled = Some(!boolean(value)?),
            "topic" | "group" | "allow" | "deny" | "default-allow" | "default-deny" => {
                for item in value.items() {
                    change.grant.push(item.parse(|text| rule(key, text))?);
                }
            }
            _ => return Ok(false),
        }
        Ok(true)
    })?;
    Ok(WantedAccount { settings: account, lacks_secret })
}

pub(super) fn quota(node: &Node) -> Result<Quota, Invalid> {
    let mut quota = Quota::new(QuotaKind::Topic, "");
    let mut subjects = 0;
    read_keys(node, QUOTA_KEYS, |key, value| {
        match key {
            "send-messages" => {
                let count = value.text()?.parse::<u64>();
                quota.send_messages =
                    Some(count.map_err(|_| value.invalid("expected a whole number"))?);
            }
            "send-bytes" => quota.send_bytes = Some(value.parse(bytes)?),
            "read-bytes" => quota.read_bytes = Some(value.parse(bytes)?),
            _ => {
                let Some(kind) = QuotaKind::ALL.iter().find(|kind| kind.name() == key) else {
                    return Ok(false);
                };
                quota.kind = *kind;
                quota.name = value.text()?.to_owned();
                subjects += 1;
            }
        }
        Ok(true)
    })?;
    if subjects != 1 {
        return Err(node.invalid("a quota needs exactly one of topic, account and group"));
    }
    quota.validate().map_err(|cause| node.invalid(format!("invalid quota: {cause}")))?;
    Ok(quota)
}

fn rule(key: &str, text: &str) -> Result<AccessRule, String> {
    match (key, text.split_once('=')) {
        ("topic", _) => AccessRule::topic(text),
        ("group", _) => AccessRule::group(text),
        (_, Some((resource, actions))) => {
            let decision = key.replace('-', " ").to_ascii_uppercase();
            AccessRule::policy(&format!("{resource}={decision} {actions}"))
        }
        (_, None) => Err(format!("expected a rule such as \"Topic:a=Pub,Sub\"; {QUOTE_COMMAS}")),
    }
}

fn message_type(text: &str) -> Result<String, String> {
    match MESSAGE_TYPES.iter().any(|name| name.eq_ignore_ascii_case(text)) {
        true => Ok(text.to_owned()),
        false => Err(format!("expected one of {}", MESSAGE_TYPES.join(", ").to_ascii_lowercase())),
    }
}

fn number(node: &Node, range: RangeInclusive<u32>) -> Result<u32, Invalid> {
    let number = node.text()?.parse::<u32>().ok().filter(|number| range.contains(number));
    number.ok_or_else(|| {
        node.invalid(format!("expected a whole number from {} to {}", range.start(), range.end()))
    })
}

fn boolean(node: &Node) -> Result<bool, Invalid> {
    node.text()?.to_ascii_lowercase().parse().map_err(|_| node.invalid("expected true or false"))
}

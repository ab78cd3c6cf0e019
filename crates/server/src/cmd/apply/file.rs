//! Reads the sections of a definition file, without contacting the cluster.

use std::collections::BTreeMap;
use std::path::Path;

use hotfire_client::plan::{AccountSettings, GroupSettings, TopicSettings};
use protocol::body::{Quota, QuotaKind};

use super::settings;
use super::yaml::{self, Invalid, Node};
use crate::cmd::common::system_names::is_user_group;

const KEYS: &str = "cluster, topics, groups, accounts, quotas";

/// The settings of a resource, and the line of its name.
pub(super) struct Listed<T> {
    pub(super) line: usize,
    pub(super) settings: T,
}

/// The resources of one kind, by name.
pub(super) type Section<T> = BTreeMap<String, Listed<T>>;

/// The contents of a file. A section is `None` if the file does not manage that kind of resource.
#[derive(Default)]
pub(super) struct Definition {
    /// The name of the cluster to which the file applies.
    pub(super) cluster: Option<String>,
    pub(super) topics: Option<Section<TopicSettings>>,
    pub(super) groups: Option<Section<GroupSettings>>,
    pub(super) accounts: Option<Section<AccountSettings>>,
    pub(super) quotas: Option<BTreeMap<(QuotaKind, String), Quota>>,
}

/// Parses a file whose secret files are relative to `directory`.
pub(super) fn parse(text: &str, directory: &Path) -> Result<Definition, Invalid> {
    let empty = || Invalid {
        line: 1,
        problem: "the file has no section; add topics, groups, accounts or quotas".to_owned(),
    };
    let root = yaml::parse(text)?.ok_or_else(empty)?;
    let mut file = Definition::default();
    for (key, value) in root.entries()? {
        match key.text()? {
            "cluster" => file.cluster = Some(value.text()?.to_owned()),
            // A truncated file can end after a heading, and `--prune` would delete that whole kind.
            name @ ("topics" | "groups" | "accounts" | "quotas") if !value.is_collection() => {
                let none = if name == "quotas" { "[]" } else { "{}" };
                return Err(key.invalid(format!(
                    "{name} has no entries; if that is intended, write `{name}: {none}`"
                )));
            }
            "topics" => file.topics = Some(section(value, topic_name, settings::topic)?),
            "groups" => file.groups = Some(section(value, group_name, settings::group)?),
            "accounts" => {
                let read = |node: &Node| settings::account(node, directory);
                file.accounts = Some(section(value, account_name, read)?);
            }
            "quotas" => file.quotas = Some(quotas(value)?),
            "topicConfigTable" | "subscriptionGroupTable" | "messageRequestModeMap" => {
                return Err(key.invalid("the file has RocketMQ's format; use `hotfire import`"));
            }
            _ => return Err(settings::unknown_key(key, KEYS)),
        }
    }
    let has_section = root.entries()?.len() > usize::from(file.cluster.is_some());
    if has_section { Ok(file) } else { Err(empty()) }
}

fn section<T>(
    node: &Node,
    validate: fn(&str) -> Result<(), String>,
    read: impl Fn(&Node) -> Result<T, Invalid>,
) -> Result<Section<T>, Invalid> {
    let mut section = BTreeMap::new();
    for (name, value) in node.entries()? {
        name.parse(validate)?;
        let text = name.text()?;
        // A truncated file can end after a name, which would reset every setting of that resource.
        if !value.is_collection() {
            return Err(name.invalid(format!(
                "{text} has no `key: value` settings; for the defaults, write `{text}: {{}}`"
            )));
        }
        section.insert(text.to_owned(), Listed { line: name.line, settings: read(value)? });
    }
    Ok(section)
}

fn quotas(node: &Node) -> Result<BTreeMap<(QuotaKind, String), Quota>, Invalid> {
    let mut quotas = BTreeMap::new();
    for item in node.items() {
        let quota = settings::quota(item)?;
        if let Some(first) = quotas.insert((quota.kind, quota.name.clone()), quota) {
            return Err(item.invalid(format!("the quota of {} is listed twice", first.subject())));
        }
    }
    Ok(quotas)
}

fn topic_name(name: &str) -> Result<(), String> {
    message::topic::validate(name).map_err(|error| error.to_string())
}

fn group_name(name: &str) -> Result<(), String> {
    if !is_user_group(name) {
        return Err(format!("{name} is a built-in group; remove the entry"));
    }
    message::group::validate(name).map_err(|error| error.to_string())
}

fn account_name(name: &str) -> Result<(), String> {
    match name.is_empty() || name.trim() != name || name.contains(char::is_control) {
        true => Err("the account name is empty, or has outer spaces or control characters".into()),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_of(text: &str) -> String {
        parse(text, Path::new(".")).err().expect(text).to_string()
    }

    #[test]
    fn mistakes_are_reported_with_their_line() {
        for (text, expected) in [
            ("# empty\n", "line 1: the file has no section"),
            ("cluster: a\n", "line 1: the file has no section"),
            ("groups: {}\ntopics:\n", "line 2: topics has no entries"),
            ("topics:\n  A:\n", "line 2: A has no `key: value` settings"),
            ("groups:\n  g: null", "write `g: {}`"),
            ("accounts:\n  a:", "write `a: {}`"),
            ("topics:\n  A:\n    <<:", "expected entries"),
            ("topics: null\n", "line 1: topics has no entries"),
            ("topics:\n  A: {qeues: 2}", "line 2: unknown key qeues; did you mean queues?"),
            ("topics:\n  A:\n    queues: 0", "line 3: queues: expected a whole number"),
            ("topics:\n  A:\n    queues:\n\n  B:", "line 3: queues: the value is missing"),
            ("topics:\n  A:\n  A:", "line 3: A is listed twice"),
            ("topics:\n  A: {queues: 1", "invalid YAML"),
            ("topics: {}\n---\ngroups: {}", "line 3: a second YAML document"),
            ("groups:\n  g: {retry-policy: 1s,5s}", "line 2: unknown key 5s; quote"),
            ("accounts:\n  a: {allow: [Topic:A=Pub,Sub]}", "line 2: allow: expected a rule"),
            ("accounts:\n  a: {secret-file: absent}", "line 2: secret-file: failed to read"),
            ("quotas:\n- {topic: A, group: g}", "line 2: a quota needs exactly one"),
        ] {
            assert!(error_of(text).contains(expected), "{text}: {}", error_of(text));
        }
    }

    #[test]
    fn errors_omit_an_inline_secret() {
        for entry in ["{secret: hunter22}", "{secret:hunter22}", "hunter22"] {
            assert!(!error_of(&format!("accounts:\n  a: {entry}")).contains("hunter22"));
        }
    }

    #[test]
    fn names_stay_text_and_anchors_share_settings() {
        let text =
            "topics:\n  007: &a {queues: 2, type: fifo}\n  no: {<<: *a, queues: 3}\n  null: {}";
        let topics = parse(text, Path::new(".")).unwrap().topics.unwrap();
        assert_eq!(topics["007"].settings.queues, Some(2));
        assert_eq!(topics["no"].settings.queues, Some(3));
        assert_eq!(topics["no"].settings.message_type.as_deref(), Some("fifo"));
        assert_eq!(topics["null"].settings, TopicSettings::defaults());
    }
}

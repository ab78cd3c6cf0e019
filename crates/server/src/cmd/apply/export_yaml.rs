//! `hotfire export --format yaml`: writes a file for `apply`, without secret keys.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use hotfire_client::health::Missed;
use hotfire_client::plan::{BrokerState, Current, Kind, MESSAGE_TYPE_KEY, format_permission};
use hotfire_client::{AccessRule, Account, ClientError, OnMismatch, retry_policy};
use protocol::ResponseCode;
use protocol::body::{Quota, SubscriptionGroupConfig, TopicConfig};
use text::format_duration;

use super::definition::Definition;
use super::file::{self, Source};
use super::preparation::cluster_ids;
use super::settings::Secrets;
use crate::cmd::common::admin::AdminSession;
use crate::cmd::common::planning;
use crate::cmd::common::system_names::{is_user_group, is_user_topic};
use crate::failure::Failure;
use crate::term::output;

/// The maximum number of names in a warning.
const LISTED_MAX: usize = 10;
/// The words that other YAML tools do not read as strings.
const RESERVED: [&str; 9] = ["null", "true", "false", "yes", "no", "on", "off", "y", "n"];

/// The line of each resource of one kind on one broker, by name.
type Lines = BTreeMap<String, String>;

/// Returns the definition of all brokers, or of the broker called `only`. Unless `prefixes` is empty,
/// each name starts with one of them.
pub(super) async fn yaml(
    session: &AdminSession,
    only: Option<&str>,
    prefixes: &[String],
) -> Result<String, Failure> {
    let is_selected =
        |name: &str| prefixes.is_empty() || prefixes.iter().any(|prefix| name.starts_with(prefix));
    let masters = session.masters(only).await?;
    let mut survey = session.survey(only).await?;
    let current =
        planning::read(session, &masters, &[Kind::Topic, Kind::Group, Kind::Mode]).await?;
    let clusters = BTreeSet::from_iter(masters.iter().map(|master| &master.cluster));
    let mut text = match clusters.first() {
        Some(cluster) if clusters.len() == 1 => format!("cluster: {}\n", scalar(cluster)),
        _ => String::new(),
    };
    text += &key("cluster-id", &cluster_ids(session, &survey)?);
    text += &key("prefix", prefixes);
    let topics = current.brokers.iter().map(|broker| {
        let is_listed = |name: &str| is_selected(name) && is_user_topic(name, &masters);
        let listed = broker.topics.iter().filter(|(name, _)| is_listed(name));
        Lines::from_iter(listed.map(|(name, config)| entry(name, &topic(config))))
    });
    text += &section("topics", "{}", topics.collect());
    let groups = current.brokers.iter().map(|broker| groups(broker, is_selected));
    text += &section("groups", "{}", groups.collect());

    let mut current = Current::default();
    survey.remove_stopped_followers();
    current.read_accounts(&session.admin, &survey).await;
    if is_available(session, "accounts", &current.missed)? {
        let accounts = current.replicas.iter().map(|replica| {
            let listed = replica.accounts.iter().filter(|(name, _)| is_selected(name));
            Lines::from_iter(listed.map(|(name, own)| entry(name, &account(own))))
        });
        text += &section("accounts", "{}", accounts.collect());
    }

    let mut current = Current::default();
    current.read_brokers(&session.admin, &masters, &[Kind::Quota]).await;
    if is_available(session, "quotas", &current.missed)? {
        let quotas = current.brokers.iter().map(|broker| {
            Lines::from_iter(broker.quotas.values().filter(|own| is_selected(&own.name)).map(quota))
        });
        text += &section("quotas", "[]", quotas.collect());
    }
    // Other tools can store values that the options do not accept, such as a topic without queues.
    let source =
        Source { name: "the export".into(), directory: Path::new("."), secrets: Secrets::Required };
    if let Err(failure) = file::add(&mut Definition::default(), &text, &source) {
        output::warn(&format!("edit the file before you apply it: {}", failure.causes()));
    }
    Ok(text)
}

/// Formats a top-level key with one value or a list. Returns an empty string if there is no value.
fn key(name: &str, values: &[impl AsRef<str>]) -> String {
    match &Vec::from_iter(values.iter().map(|value| scalar(value.as_ref())))[..] {
        [] => String::new(),
        [value] => format!("{name}: {value}\n"),
        values => format!("{name}: [{}]\n", values.join(", ")),
    }
}

/// Returns false if a section must be omitted, because a broker lacks the feature or denies the read.
/// An empty section would make `--prune` delete the resources. Fails after any other error.
fn is_available(session: &AdminSession, section: &str, missed: &[Missed]) -> Result<bool, Failure> {
    for replica in missed {
        let error = &replica.error;
        let is_unsupported = matches!(&**error, ClientError::Refused { code, remark, .. }
            if *code == ResponseCode::REQUEST_CODE_NOT_SUPPORTED || remark.contains("aclEnable"));
        if !is_unsupported && !error.is_denied() {
            return Err(session.failed_on(&format!("failed to export the {section}"), replica));
        }
    }
    if let Some(first) = missed.first() {
        output::status(&format!("the file omits {section}: {first}"));
    }
    Ok(missed.is_empty())
}

/// Formats a section. If the brokers disagree, the first definition of each name is written.
fn section(heading: &str, empty: &str, brokers: Vec<Lines>) -> String {
    let mut merged: BTreeMap<&String, &String> = BTreeMap::new();
    for (name, line) in brokers.iter().flatten() {
        merged.entry(name).or_insert(line);
    }
    if merged.is_empty() {
        return format!("{heading}: {empty}\n");
    }
    let mut text = format!("{heading}:\n");
    let mut differing = Vec::new();
    for (name, line) in merged {
        text += &format!("  {line}\n");
        if brokers.iter().any(|lines| lines.get(name) != Some(line)) {
            differing.push(name.as_str());
        }
    }
    if differing.len() > LISTED_MAX {
        differing.truncate(LISTED_MAX);
        differing.push("and more");
    }
    if !differing.is_empty() {
        output::warn(&format!(
            "these {heading} differ between brokers, and `hotfire apply` would make them equal: {}",
            differing.join(", ")
        ));
    }
    text
}

fn entry(name: &str, keys: &[String]) -> (String, String) {
    (name.to_owned(), format!("{}: {{{}}}", scalar(name), keys.join(", ")))
}

/// Formats a string, with quotes unless every YAML parser reads it as that string.
fn scalar(text: &str) -> String {
    let is_plain = text.starts_with(|first: char| first.is_ascii_alphabetic())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte))
        && !RESERVED.iter().any(|word| word.eq_ignore_ascii_case(text));
    if is_plain { text.to_owned() } else { serde_json::Value::from(text).to_string() }
}

fn topic(config: &TopicConfig) -> Vec<String> {
    let mut keys = vec![format!("queues: {}", config.read_queue_nums)];
    if config.write_queue_nums != config.read_queue_nums {
        keys.push(format!("write-queues: {}", config.write_queue_nums));
    }
    let permission = format_permission(config.perm);
    if permission != "rw" {
        keys.push(format!("permission: {}", scalar(permission)));
    }
    if let Some(name) = config.attributes.get(MESSAGE_TYPE_KEY)
        && !name.eq_ignore_ascii_case("unspecified")
    {
        keys.push(format!("type: {}", scalar(&name.to_ascii_lowercase())));
    }
    keys.extend(config.retention().map(|time| format!("retention: {}", format_duration(time))));
    keys
}

fn groups(broker: &BrokerState, is_selected: impl Fn(&str) -> bool) -> Lines {
    if broker.popped.is_none() {
        let name = &broker.master.name;
        output::warn(&format!("{name} cannot list its POP modes, so the file omits them"));
    }
    let mut popped: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (group, topic) in broker.popped.iter().flatten() {
        if broker.topics.contains_key(topic) {
            popped.entry(group.as_str()).or_default().push(scalar(topic));
        }
    }
    let listed = broker.groups.iter().filter(|(name, config)| {
        let is_automatic = message::group::treatment(name).is_hidden && group(config).is_empty();
        is_selected(name) && is_user_group(name) && !is_automatic
    });
    Lines::from_iter(listed.map(|(name, config)| {
        let mut keys = group(config);
        keys.extend(
            popped.get(name.as_str()).map(|topics| format!("pop: [{}]", topics.join(", "))),
        );
        entry(name, &keys)
    }))
}

/// Returns the keys of a group that differ from their defaults.
fn group(config: &SubscriptionGroupConfig) -> Vec<String> {
    let keys = |config: &SubscriptionGroupConfig| {
        let action = config.attributes.get(OnMismatch::KEY).map_or("keep", String::as_str);
        [
            format!("max-retries: {}", config.retry_max_times),
            format!("retry-policy: {}", scalar(&retry_policy::format(&config.retry_policy()))),
            format!("ordered: {}", config.consume_message_orderly),
            format!("enabled: {}", config.consume_enable),
            format!("broadcast: {}", config.consume_broadcast_enable),
            format!("priority-factor: {}", config.priority_factor()),
            format!("on-mismatch: {}", scalar(action)),
        ]
    };
    let defaults = keys(&SubscriptionGroupConfig::default());
    keys(config).into_iter().filter(|key| !defaults.contains(key)).collect()
}

fn account(account: &Account) -> Vec<String> {
    let mut keys = Vec::new();
    keys.extend(account.admin.then(|| "admin: true".to_owned()));
    keys.extend(account.disabled.then(|| "enabled: false".to_owned()));
    let mut lists: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (key, value) in account.rules.iter().map(rule) {
        lists.entry(key).or_default().push(scalar(&value));
    }
    keys.extend(lists.iter().map(|(key, rules)| format!("{key}: [{}]", rules.join(", "))));
    keys
}

/// Returns the key under which a rule is listed, and the rule in the syntax of that key.
fn rule(rule: &AccessRule) -> (String, String) {
    let resource = rule.resource.as_str();
    let permission = rule.permission.as_str();
    let (key, mut value) = match (resource.split_once(':'), permission) {
        (Some((kind @ ("Topic" | "Group"), name)), "PUB" | "SUB" | "PUB|SUB" | "DENY") => {
            (kind, format!("{name}={permission}"))
        }
        (_, "DENY") => ("deny", format!("{resource}=ALL")),
        _ => {
            let (decision, actions) = permission.rsplit_once(' ').unwrap_or(("allow", permission));
            (decision, format!("{resource}={}", actions.replace('|', ",")))
        }
    };
    if !rule.addresses.is_empty() {
        value += &format!("@{}", rule.addresses.join(" "));
    }
    (key.to_ascii_lowercase().replace(' ', "-"), value)
}

fn quota(quota: &Quota) -> (String, String) {
    let mut keys = vec![format!("{}: {}", quota.kind.name(), scalar(&quota.name))];
    keys.extend(quota.send_messages.map(|limit| format!("send-messages: {limit}")));
    keys.extend(quota.send_bytes.map(|limit| format!("send-bytes: {limit}")));
    keys.extend(quota.read_bytes.map(|limit| format!("read-bytes: {limit}")));
    (quota.subject(), format!("- {{{}}}", keys.join(", ")))
}

//! `hotfire group create` and `hotfire group update`: set a consumer group's settings.

use std::collections::BTreeSet;

use clap::Args;
use hotfire_client::retry_policy;
use hotfire_client::{ClientError, ConsumeMode, GroupChange, GroupRetryPolicy, Master, OnMismatch};
use protocol::ResponseCode;
use protocol::body::SubscriptionGroupConfig;
use serde_json::json;

use super::settings;
use crate::cmd::common::admin::AdminSession;
use crate::cmd::common::args::NameServers;
use crate::cmd::common::diagnosis::{group_not_found, topic_not_found};
use crate::failure::Failure;
use crate::term::output;

/// Arguments of `group create` and `group update`.
#[derive(Debug, Args)]
pub(crate) struct GroupPutArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Consumer group name
    #[arg(value_name = "GROUP", value_parser = group_name)]
    group: String,
    /// Move a failed message to the dead-letter queue after this many retries. A limit that the
    /// consumer sends (maxReconsumeTimes) takes precedence [default for a new group: 16]
    #[arg(long, value_name = "COUNT",
          value_parser = clap::value_parser!(u32).range(..=i64::from(i32::MAX)))]
    max_retries: Option<u32>,
    /// Set the delays between retries: default (10s, 30s, 1m and so on, up to 2h), a list whose
    /// last delay repeats (1s,10s,5m), or exponential:FIRST,MAX with an optional third value as the
    /// multiplier (exponential:1s,10m,3)
    #[arg(long, value_name = "POLICY", value_parser = retry_policy::parse)]
    retry_policy: Option<GroupRetryPolicy>,
    /// Mark the group as ordered (RocketMQ 5's consumeMessageOrderly). Remoting clients choose
    /// ordered consumption themselves
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
          default_missing_value = "true")]
    ordered: Option<bool>,
    /// Allow the group to consume. Pass --enabled=false to pause all of its consumers
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
          default_missing_value = "true")]
    enabled: Option<bool>,
    /// Allow the group to use broadcast consumption [default for a new group: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
          default_missing_value = "true")]
    broadcast: Option<bool>,
    /// Follow message priorities in this percentage of pops. A lower value keeps low priorities and
    /// retries from starving [default for a new group: 100]
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(..=100))]
    priority_factor: Option<u8>,
    /// Set the treatment of a message that matches only another consumer's filter: keep (transfer it
    /// to that consumer, except from ordered and pull consumers), wait (like keep, but ordered and
    /// pull consumers stop before it) or skip (as RocketMQ does) [default for a new group: keep]
    #[arg(long, value_name = "ACTION", value_parser = mismatch_action)]
    on_mismatch: Option<OnMismatch>,
    /// Consume this topic in POP mode, if the consumers let the broker assign their queues. Can be
    /// repeated
    #[arg(long, value_name = "TOPIC")]
    pop: Vec<String>,
    /// Consume this topic in pull mode, which is the default. Can be repeated
    #[arg(long, value_name = "TOPIC")]
    pull: Vec<String>,
    /// Apply the change to this broker only
    #[arg(long, value_name = "NAME")]
    broker: Option<String>,
    /// Print one JSON object per broker
    #[arg(long)]
    json: bool,
}

fn group_name(text: &str) -> Result<String, String> {
    message::group::validate(text).map(|()| text.to_owned()).map_err(|error| error.to_string())
}

fn mismatch_action(text: &str) -> Result<OnMismatch, String> {
    OnMismatch::from_name(text).ok_or_else(|| "expected keep, wait or skip".to_owned())
}

/// The state of one broker before the change.
struct Target {
    master: Master,
    has_group: bool,
    topics: BTreeSet<String>,
}

/// Creates the group on every selected broker that lacks it. Fails if all of them have the group.
pub(super) async fn create(session: &AdminSession, args: &GroupPutArgs) -> Result<String, Failure> {
    let (name, targets) = (&args.group, inspect(session, args).await?);
    let (existing, targets): (Vec<_>, Vec<_>) = targets.into_iter().partition(|it| it.has_group);
    if let ([Target { master, .. }, ..], []) = (&existing[..], &targets[..]) {
        let what = format!("consumer group {name} already exists on {}", master.name);
        return Err(
            Failure::new(what).remedy(format!("change it with `hotfire group update {name}`"))
        );
    }
    for Target { master, .. } in existing {
        output::warn(&format!("{name} already exists on {}, where it is unchanged", master.name));
    }
    apply(session, args, &targets).await
}

/// Updates the group on every selected broker. A broker that lacks the group creates it, because
/// the broker would otherwise use the default settings when a consumer first connects.
pub(super) async fn update(session: &AdminSession, args: &GroupPutArgs) -> Result<String, Failure> {
    let targets = inspect(session, args).await?;
    if !targets.iter().any(|target| target.has_group) {
        return Err(group_not_found(&args.group));
    }
    if change(args) == GroupChange::default()
        && args.priority_factor.is_none()
        && args.on_mismatch.is_none()
        && args.pop.is_empty()
        && args.pull.is_empty()
    {
        let remedy = "pass a setting such as --max-retries; see `hotfire group update --help`";
        return Err(Failure::new("no change was specified").remedy(remedy).usage_error());
    }
    apply(session, args, &targets).await
}

fn change(args: &GroupPutArgs) -> GroupChange {
    GroupChange {
        max_retries: args.max_retries,
        retry_policy: args.retry_policy.clone(),
        ordered: args.ordered,
        consume_enabled: args.enabled,
        broadcast_enabled: args.broadcast,
        ..GroupChange::default()
    }
}

/// Reads the selected brokers, and checks the topics of `--pop` and `--pull` before any change.
async fn inspect(session: &AdminSession, args: &GroupPutArgs) -> Result<Vec<Target>, Failure> {
    if let Some(topic) = args.pop.iter().find(|topic| args.pull.contains(topic)) {
        return Err(
            Failure::new(format!("{topic} is given to both --pop and --pull")).usage_error()
        );
    }
    let mut targets = Vec::new();
    for master in session.reachable_masters(args.broker.as_deref()).await? {
        let failed =
            |error| session.tool.failed(format!("failed to query {}", master.name), &error);
        let config = session.admin.group_at(&master.address, &args.group).await.map_err(failed)?;
        let topics = session.admin.topics_at(&master.address).await.map_err(failed)?;
        let topics = topics.into_keys().collect();
        targets.push(Target { master, has_group: config.is_some(), topics });
    }
    let is_missing = |topic: &&String| !targets.iter().any(|it| it.topics.contains(*topic));
    match args.pop.iter().chain(&args.pull).find(is_missing) {
        Some(topic) => Err(topic_not_found(topic)),
        None => Ok(targets),
    }
}

async fn apply(
    session: &AdminSession,
    args: &GroupPutArgs,
    targets: &[Target],
) -> Result<String, Failure> {
    for target in targets {
        session.or_miss(apply_to(session, args, target).await);
    }
    Ok(String::new())
}

async fn apply_to(
    session: &AdminSession,
    args: &GroupPutArgs,
    target: &Target,
) -> Result<(), Failure> {
    let (admin, name) = (&session.admin, &args.group);
    let Target { master: Master { name: broker, address, .. }, has_group, topics } = target;
    let result = if *has_group { "updated" } else { "created" };
    let failed = |error| {
        session.tool.failed(format!("failed to save consumer group {name} on {broker}"), &error)
    };
    let mut sent = admin.group_at(address, name).await.map_err(failed)?.unwrap_or_default();
    sent.group_name.clone_from(name);
    change(args).apply(&mut sent);
    if let Some(factor) = args.priority_factor {
        let key = SubscriptionGroupConfig::PRIORITY_FACTOR_KEY;
        sent.attributes.insert(key.to_owned(), factor.to_string());
    }
    if let Some(action) = args.on_mismatch {
        sent.attributes.insert(OnMismatch::KEY.to_owned(), action.name().to_owned());
    }
    admin.put_group_at(address, &sent).await.map_err(failed)?;
    // RocketMQ 4 accepts the request but drops the settings that it does not know.
    let stored = admin.group_at(address, name).await.map_err(failed)?;
    let stored = stored.ok_or_else(|| group_not_found(name))?;
    for (option, is_dropped) in [
        ("--retry-policy", stored.retry_policy() != sent.retry_policy()),
        ("--on-mismatch", settings::on_mismatch(&stored) != settings::on_mismatch(&sent)),
        ("--ordered", stored.consume_message_orderly != sent.consume_message_orderly),
        (
            "--priority-factor",
            args.priority_factor.is_some_and(|it| it != stored.priority_factor()),
        ),
    ] {
        if is_dropped {
            session.record_gap(format!("{broker} does not support {option}"));
        }
    }
    let (mut object, mut summary) = (settings::as_json(&stored), settings::summary(&stored));
    object["modes"] = json!({});
    for (mode, selected) in [(ConsumeMode::Pop, &args.pop), (ConsumeMode::Pull, &args.pull)] {
        for topic in selected.iter().filter(|topic| topics.contains(*topic)) {
            match admin.set_consume_mode_at(address, name, topic, mode).await {
                Ok(()) => {
                    object["modes"][topic] = json!(mode.name());
                    summary.push(format!("{} mode for {topic}", mode.name()));
                }
                Err(ClientError::Refused {
                    code: ResponseCode::REQUEST_CODE_NOT_SUPPORTED,
                    ..
                }) => session.record_gap(format!("{broker} supports only pull mode")),
                Err(error) => return Err(failed(error)),
            }
        }
    }
    object["group"] = json!(name);
    object["broker"] = json!(broker);
    object["result"] = json!(result);
    let line = format!("{result} {name} on {broker}: {}", summary.join("; "));
    output::write(output::result_line(args.json, &object, &line).as_bytes()).map(drop)
}

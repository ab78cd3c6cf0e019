//! `hotfire group create` and `hotfire group update`: set a consumer group's settings.

use clap::Args;
use hotfire_client::plan::{Change, Current, GroupSettings, Kind, Placement, Planner, Step};
use hotfire_client::retry_policy;
use hotfire_client::{ConsumeMode, GroupChange, GroupRetryPolicy, Master, OnMismatch};
use serde_json::json;

use super::settings;
use crate::cmd::common::admin::AdminSession;
use crate::cmd::common::args::NameServers;
use crate::cmd::common::diagnosis::group_not_found;
use crate::cmd::common::planning::{self, Review};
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
    /// Show the changes and their losses without applying them
    #[arg(long)]
    dry_run: bool,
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

/// Creates the group on every selected broker that lacks it. Fails if all of them have the group.
pub(super) async fn create(session: &AdminSession, args: &GroupPutArgs) -> Result<String, Failure> {
    let name = &args.group;
    let current = inspect(session, args).await?;
    let existing = current.group(name);
    if let Some(master) = existing.first().filter(|_| existing.len() == current.brokers.len()) {
        let what = format!("consumer group {name} already exists on {}", master.name);
        return Err(
            Failure::new(what).remedy(format!("change it with `hotfire group update {name}`"))
        );
    }
    for master in existing {
        output::warn(&format!("{name} already exists on {}, where it is unchanged", master.name));
    }
    apply(session, args, &current, Placement::Missing).await
}

/// Updates the group on every selected broker. A broker that lacks the group creates it, because
/// the broker would otherwise use the default settings when a consumer first connects.
pub(super) async fn update(session: &AdminSession, args: &GroupPutArgs) -> Result<String, Failure> {
    let current = inspect(session, args).await?;
    if current.group(&args.group).is_empty() {
        return Err(group_not_found(&args.group));
    }
    if wanted(args) == GroupSettings::default() {
        let remedy = "pass a setting such as --max-retries; see `hotfire group update --help`";
        return Err(Failure::new("no change was specified").remedy(remedy).usage_error());
    }
    apply(session, args, &current, Placement::Everywhere).await
}

fn wanted(args: &GroupPutArgs) -> GroupSettings {
    let mut wanted = GroupSettings::default();
    wanted.writes_defaults = args.priority_factor.is_some();
    wanted.change = GroupChange {
        max_retries: args.max_retries,
        retry_policy: args.retry_policy.clone(),
        ordered: args.ordered,
        consume_enabled: args.enabled,
        broadcast_enabled: args.broadcast,
        ..GroupChange::default()
    };
    wanted.priority_factor = args.priority_factor;
    wanted.on_mismatch = args.on_mismatch;
    wanted.modes.extend(args.pop.iter().map(|topic| (topic.clone(), ConsumeMode::Pop)));
    wanted.modes.extend(args.pull.iter().map(|topic| (topic.clone(), ConsumeMode::Pull)));
    wanted
}

/// Reads the selected brokers.
async fn inspect(session: &AdminSession, args: &GroupPutArgs) -> Result<Current, Failure> {
    if let Some(topic) = args.pop.iter().find(|topic| args.pull.contains(topic)) {
        return Err(
            Failure::new(format!("{topic} is given to both --pop and --pull")).usage_error()
        );
    }
    let masters = session.reachable_masters(args.broker.as_deref()).await?;
    let mut kinds = vec![Kind::Group];
    if !args.pop.is_empty() || !args.pull.is_empty() {
        kinds.push(Kind::Topic);
        kinds.extend(args.dry_run.then_some(Kind::Mode));
    }
    planning::read(session, &masters, &kinds).await
}

async fn apply(
    session: &AdminSession,
    args: &GroupPutArgs,
    current: &Current,
    placement: Placement,
) -> Result<String, Failure> {
    let mut planner = Planner::rewriting(current);
    planner
        .put_group(&args.group, &wanted(args), placement)
        .map_err(|error| planning::failure(session, error))?;
    let plan = planner.finish(&session.admin).await;
    let review = Review { dry_run: args.dry_run, yes: false, json: args.json, question: None };
    let completed = review.run(session, &plan).await?;
    let mut text = String::new();
    for step in &completed {
        if step.kind() == Kind::Group {
            let line = report_saved(session, args, step, &completed).await;
            text += &session.or_miss(line).unwrap_or_default();
        }
    }
    Ok(text)
}

/// Formats the group that `step` has saved, with its modes from `completed`.
async fn report_saved(
    session: &AdminSession,
    args: &GroupPutArgs,
    step: &Step,
    completed: &[&Step],
) -> Result<String, Failure> {
    let name = &args.group;
    let Master { name: broker, address, .. } = &step.target;
    // RocketMQ 4 accepts the request but drops the settings that it does not know.
    let stored = session.admin.group_at(address, name).await.map_err(|error| {
        session.tool.failed(format!("failed to read the saved group {name} on {broker}"), &error)
    })?;
    let stored = stored.ok_or_else(|| group_not_found(name))?;
    let mut object = settings::as_json(&stored);
    let mut summary = settings::summary(&stored);
    object["modes"] = json!({});
    for other in completed.iter().filter(|other| other.target == step.target) {
        if let Change::Mode { topic, after, .. } = &other.change {
            object["modes"][topic] = json!(after.name());
            summary.push(format!("{} mode for {topic}", after.name()));
        }
    }
    let result = format!("{}d", step.operation().name());
    object["group"] = json!(name);
    object["broker"] = json!(broker);
    object["result"] = json!(result);
    let line = format!("{result} {name} on {broker}: {}", summary.join("; "));
    Ok(output::result_line(args.json, &object, &line))
}

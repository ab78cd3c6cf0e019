//! `hotfire broker decommission`: retires a broker without losing a message.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use hotfire_client::{DecommissionOptions, DecommissionState, DecommissionStatus};
use serde_json::{Value, json};
use text::{duration, grouped, utc};

use super::scaling_failure::explain;
use crate::cmd::common::admin::AdminSession;
use crate::cmd::common::args::NameServers;
use crate::failure::Failure;
use crate::term::output;
use crate::term::prompt::confirm;

/// The maximum number of groups, and of transactions, that a failure names.
const LISTED_MAX: usize = 20;

/// Arguments of `broker decommission`.
#[derive(Debug, Args)]
pub(crate) struct DecommissionArgs {
    #[command(flatten)]
    servers: NameServers,
    /// Name of the broker to retire
    #[arg(value_name = "NAME")]
    broker: String,
    /// Also remove the queues of FIFO topics, which can reorder the unconsumed messages of a key
    #[arg(long)]
    include_fifo: bool,
    /// Also drop the consumed messages that their topic's own retention still covers
    #[arg(long)]
    drop_history: bool,
    /// Retire a RocketMQ broker although it cannot report some pending messages, such as those of
    /// broadcast consumers
    #[arg(long)]
    accept_unknown: bool,
    /// Accept sends for this long after the broker has left the producers' routes
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "35s")]
    route_wait: Duration,
    /// Wait this long for consumers and transactions. Run the command again to resume
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "10m")]
    timeout: Duration,
    /// Show the broker's state and its pending messages without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Return the broker to normal service. Moved messages stay on their new brokers
    #[arg(long, conflicts_with = "dry_run")]
    cancel: bool,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
    /// Print one JSON object whenever the progress changes
    #[arg(long)]
    json: bool,
}

/// Starts, resumes or cancels a decommission.
pub(super) async fn run(args: DecommissionArgs) -> Result<(), Failure> {
    let session = AdminSession::start(&args.servers)?;
    let result = match args.cancel {
        true => cancel(&session, &args).await,
        false => decommission(&session, &args).await.map(|()| String::new()),
    };
    session.finish(result).await
}

async fn cancel(session: &AdminSession, args: &DecommissionArgs) -> Result<String, Failure> {
    let name = &args.broker;
    let cancelled = session.admin.cancel_decommission(name).await;
    cancelled
        .map_err(|error| explain(&session.tool, "cancel the decommission of", name, &error))?;
    let object = json!({ "broker": name, "state": DecommissionState::Off });
    Ok(output::result_line(args.json, &object, &format!("{name} is in normal service")))
}

async fn decommission(session: &AdminSession, args: &DecommissionArgs) -> Result<(), Failure> {
    let (admin, name) = (&session.admin, &args.broker);
    let failed = |error| explain(&session.tool, "decommission", name, &error);
    let mut options = DecommissionOptions::default();
    (options.include_fifo, options.route_wait, options.timeout) =
        (args.include_fifo, args.route_wait, args.timeout);
    options.drop_history = args.drop_history;
    options.accept_unknown = args.accept_unknown;

    let status = admin.decommission_status(name).await.map_err(failed)?;
    let mut last_line = format_status(&status, args);
    output::write(last_line.as_bytes())?;
    for topic in &status.unread_topics {
        output::warn(&format!(
            "no group consumes {topic}, so its messages on {name} will not be delivered"
        ));
    }
    // A separate proxy does not register its consumers with the brokers.
    let has_proxies = status.rocketmq_version.as_ref().is_some_and(|it| !it.starts_with('4'));
    let doubt = if has_proxies { ", unless it consumes through a proxy" } else { "" };
    for group in &status.idle_groups {
        let lag = grouped(status.lagging.get(group).into_iter().flat_map(BTreeMap::values).sum());
        output::warn(&format!("group {group} has a lag of {lag} but no connected consumer{doubt}"));
    }
    if args.accept_unknown {
        for (count, causes) in &status.unknown {
            for cause in causes {
                output::warn(&format!("the count of {count} is incomplete, because {cause}"));
            }
        }
    }
    if let Some(due_ms) = status.last_due_ms {
        output::status(&format!("the last delayed message is due at {}", utc(due_ms)));
    }
    admin.check_decommission(name, &options).await.map_err(failed)?;
    if args.dry_run {
        output::status(&format!("dry run: {name} meets the preconditions; nothing was changed"));
        return Ok(());
    }
    confirm(
        &format!("retire {name}, move its keys to other queues and drop its consumed messages"),
        args.yes,
    )?;

    let report = |status: &DecommissionStatus| {
        let line = format_status(status, args);
        if line != last_line {
            // A closed output must not interrupt the decommission.
            let _ = output::write(line.as_bytes());
            last_line = line;
        }
    };
    let status = admin.decommission(name, &options, report).await.map_err(failed)?;
    if status.state != DecommissionState::Done {
        return Err(timed_out(session, name, &status).await);
    }
    output::status(&format!("{name} is decommissioned; its replicas can be stopped"));
    Ok(())
}

fn format_status(status: &DecommissionStatus, args: &DecommissionArgs) -> String {
    let mut object = json!(status);
    object["broker"] = json!(args.broker);
    for name in status.unknown.keys() {
        object[name] = Value::Null;
    }
    let [lag, transactions, delayed] = [
        (DecommissionStatus::LAG, status.lag),
        (DecommissionStatus::TRANSACTIONS, status.transactions),
        (DecommissionStatus::DELAYED, status.delayed),
    ]
    .map(|(name, count)| match count {
        _ if !status.unknown.contains_key(name) => grouped(count),
        0 => "unknown".to_owned(),
        _ => format!("at least {}", grouped(count)),
    });
    let dead = grouped(status.dead_letters);
    let counts =
        format!("lag {lag}, transactions {transactions}, delayed {delayed}, dead letters {dead}");
    let name = &args.broker;
    let state = status.state.name();
    let text = match &status.rocketmq_version {
        None => format!("{name}: state {state}, {counts}"),
        Some(version) if status.state == DecommissionState::Off => {
            format!("{name} (RocketMQ {version}): {counts}")
        }
        Some(version) => format!("{name} (RocketMQ {version}): state {state}, {counts}"),
    };
    output::result_line(args.json, &object, &text)
}

/// Names the groups and transactions that keep the broker from being retired.
async fn timed_out(session: &AdminSession, name: &str, status: &DecommissionStatus) -> Failure {
    let mut causes = Vec::new();
    for (group, topics) in status.lagging.iter().take(LISTED_MAX) {
        let lags: Vec<_> =
            topics.iter().map(|(topic, lag)| format!("{} in {topic}", grouped(*lag))).collect();
        let idle = if status.idle_groups.contains(group) { ", and no consumer" } else { "" };
        causes.push(format!("group {group} has a lag of {}{idle}", lags.join(", ")));
    }
    if status.rocketmq_version.is_some() {
        causes.extend(pending_on_rocketmq(status));
        let failure =
            Failure::new(format!("timed out decommissioning {name}, whose topics stay read-only"));
        return causes.into_iter().fold(failure, Failure::because).remedy(
            "run the command again to resume, or pass --cancel. `hotfire group reset` skips a backlog",
        );
    }
    // The status line has the number of transactions even if they cannot be listed.
    for master in session.masters(Some(name)).await.unwrap_or_default() {
        let list =
            session.tool.client.undecided_at(&master.address, None, None, LISTED_MAX as u32).await;
        for it in list.unwrap_or_default().transactions {
            causes.push(format!("transaction {} of {} is pending", it.msg_id, it.producer_group));
        }
    }
    if status.delayed + status.dead_letters > 0 {
        causes.push("some delayed messages or dead letters have not moved yet".to_owned());
    }
    let failure =
        Failure::new(format!("timed out decommissioning {name}, which still rejects sends"));
    causes.into_iter().fold(failure, Failure::because).remedy(
        "run the command again to resume, or pass --cancel. `hotfire group reset` skips a \
         backlog, and `hotfire tx` resolves transactions",
    )
}

/// Describes what a RocketMQ broker must still do, apart from the lag of its groups.
fn pending_on_rocketmq(status: &DecommissionStatus) -> Vec<String> {
    let mut causes = Vec::new();
    if status.transactions > 0 {
        let count = grouped(status.transactions);
        causes.push(format!("up to {count} transactions await RocketMQ's next check"));
    }
    if status.delayed > 0 {
        let count = grouped(status.delayed);
        let due = status.last_due_ms.map(|due_ms| format!("; the last is due at {}", utc(due_ms)));
        let due = due.unwrap_or_default();
        causes.push(format!("{count} delayed, retried or popped messages are pending{due}"));
    }
    if status.dead_letters > 0 {
        causes.push(format!("{} dead letters remain to be copied", grouped(status.dead_letters)));
    }
    if causes.is_empty() && status.lag == 0 {
        causes.push("the broker still stores new messages".to_owned());
    }
    causes
}

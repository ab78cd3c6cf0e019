//! `hotfire broker decommission`: retires a broker without losing a message.

use std::time::Duration;

use clap::Args;
use hotfire_client::{DecommissionOptions, DecommissionState, DecommissionStatus};
use serde_json::json;
use text::{duration, grouped};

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

    let status = admin.decommission_status(name).await.map_err(failed)?;
    let mut last_line = format_status(&status, args);
    output::write(last_line.as_bytes())?;
    for topic in &status.unread_topics {
        output::warn(&format!(
            "no group consumes {topic}, so its messages on {name} will not be delivered"
        ));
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
    let [lag, transactions, delayed, dead] =
        [status.lag, status.transactions, status.delayed, status.dead_letters].map(grouped);
    let counts =
        format!("lag {lag}, transactions {transactions}, delayed {delayed}, dead letters {dead}");
    output::result_line(
        args.json,
        &object,
        &format!("{}: state {}, {counts}", args.broker, status.state.name()),
    )
}

/// Names the groups and transactions that keep the broker from being retired.
async fn timed_out(session: &AdminSession, name: &str, status: &DecommissionStatus) -> Failure {
    let mut causes = Vec::new();
    for (group, topics) in status.lagging.iter().take(LISTED_MAX) {
        let lags: Vec<_> =
            topics.iter().map(|(topic, lag)| format!("{} in {topic}", grouped(*lag))).collect();
        causes.push(format!("group {group} has a lag of {}", lags.join(", ")));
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

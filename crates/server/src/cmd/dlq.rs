//! `hotfire dlq`: lists, retries and resends the dead letters of a consumer group.

use clap::{Args, Subcommand};
use hotfire_client::{ClientError, DeadLetter};
use serde_json::json;
use text::{preview, utc};

use super::common::admin::AdminSession;
use super::common::args::NameServers;
use super::common::diagnosis::unreadable;
use super::common::tool::Tool;
use super::consume::as_json;
use crate::failure::Failure;
use crate::term::table::table;
use crate::term::{escape, output};

/// The maximum number of characters of a body or key shown in the table.
const SHOWN_MAX: usize = 40;
/// Subcommands of `dlq`.
#[derive(Debug, Subcommand)]
pub(crate) enum DlqCommand {
    /// List dead letters, oldest first
    List(DlqListArgs),
    /// Redeliver dead letters to this consumer group only. The messages also remain in the
    /// dead-letter queue
    Retry(DlqSendArgs),
    /// Republish dead letters to their original topics, where every subscribed group receives them
    /// again. The messages also remain in the dead-letter queue
    Resend(DlqSendArgs),
}

/// Arguments that select a dead-letter queue.
#[derive(Debug, Args)]
pub(crate) struct DlqSelection {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Use the dead-letter queue of this consumer group
    #[arg(short, long)]
    pub(crate) group: String,
}

/// Arguments of `dlq list`.
#[derive(Debug, Args)]
pub(crate) struct DlqListArgs {
    #[command(flatten)]
    pub(crate) selection: DlqSelection,
    /// List at most this many of the newest dead letters
    #[arg(long, value_name = "COUNT", default_value_t = 32,
          value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) max: u32,
    /// Print one JSON object per message
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `dlq retry` and `dlq resend`.
#[derive(Debug, Args)]
#[group(id = "which", required = true, multiple = false)]
pub(crate) struct DlqSendArgs {
    #[command(flatten)]
    pub(crate) selection: DlqSelection,
    /// Message IDs of the dead letters
    #[arg(value_name = "ID", group = "which")]
    pub(crate) ids: Vec<String>,
    /// Select all dead letters of the group
    #[arg(long, group = "which")]
    pub(crate) all: bool,
    /// Print the result as a JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

/// Runs a `dlq` subcommand.
pub(crate) async fn run(command: DlqCommand) -> Result<(), Failure> {
    let selection = match &command {
        DlqCommand::List(args) => &args.selection,
        DlqCommand::Retry(args) | DlqCommand::Resend(args) => &args.selection,
    };
    let tool = Tool::start(selection.servers.namesrv.clone())?;
    let result = match &command {
        DlqCommand::List(args) => list(&tool, args).await,
        DlqCommand::Retry(args) => retry(&tool, args).await,
        DlqCommand::Resend(args) => resend(&tool, args).await,
    };
    AdminSession::finish_routed(tool, result).await
}

async fn list(tool: &Tool, args: &DlqListArgs) -> Result<String, Failure> {
    let dead = dead_letters(tool, &args.selection.group, args.max).await?;
    output::note_limit(dead.len(), args.max);
    if args.json {
        return Ok(dead
            .iter()
            .map(|DeadLetter { queue, message }| {
                let queue = format!("{}:{}", queue.broker_name, queue.queue_id);
                as_json(&queue, message) + "\n"
            })
            .collect());
    }
    let rows = dead.iter().map(|letter| {
        let DeadLetter { queue, message: stored } = letter;
        let message = &stored.message;
        vec![
            utc(stored.store_timestamp),
            format!("{}:{}", queue.broker_name, queue.queue_id),
            letter.origin().unwrap_or("-").to_owned(),
            stored.reconsume_times.to_string(),
            message.keys().map_or_else(|| "-".into(), |it| preview(it.as_bytes(), SHOWN_MAX)),
            stored.message_id(),
            preview(&message.body, SHOWN_MAX),
        ]
    });
    Ok(table(&["STORED", "BROKER:QUEUE", "TOPIC", "FAILURES", "KEYS", "ID", "BODY"], rows))
}

async fn retry(tool: &Tool, args: &DlqSendArgs) -> Result<String, Failure> {
    let (group, dead) = (&args.selection.group, selected(tool, args).await?);
    let result = tool.client.admin().retry_dead_letters(&dead).await;
    let result = result.map_err(|error| tool.failed("no dead letter was retried", &error))?;
    report_skipped(&result.without_origin);
    let retried = letters(result.retried);
    if let Some((id, error)) = &result.failed {
        let what = format!("failed to retry {} after retrying {retried}", escape::line(id));
        return Err(tool.failed(what, error));
    }
    let object =
        json!({ "group": group, "retried": result.retried, "skipped": result.without_origin });
    Ok(output::result_line(args.json, &object, &format!("retried {retried} for {group} only")))
}

async fn resend(tool: &Tool, args: &DlqSendArgs) -> Result<String, Failure> {
    let (group, dead) = (&args.selection.group, selected(tool, args).await?);
    let result = tool.client.resend(&dead).await;
    report_skipped(&result.without_origin);
    if result.sent > 0 {
        output::status(&format!(
            "every group that subscribes to the original topics receives these messages again; \
             `hotfire dlq retry` redelivers to {group} only"
        ));
    }
    let resent = letters(result.sent);
    if let Some((id, error)) = &result.failed {
        let what = format!("failed to resend {} after resending {resent}", escape::line(id));
        return Err(tool.send_failed(what, error).await);
    }
    let object = json!({ "group": group, "resent": result.sent, "skipped": result.without_origin });
    Ok(output::result_line(args.json, &object, &format!("resent {resent}")))
}

/// Returns the dead letters that the arguments select. Fails if an ID matches no dead letter.
async fn selected(tool: &Tool, args: &DlqSendArgs) -> Result<Vec<DeadLetter>, Failure> {
    let group = &args.selection.group;
    let mut dead = dead_letters(tool, group, u32::MAX).await?;
    if let Some(id) = args.ids.iter().find(|id| !dead.iter().any(|letter| letter.is(id))) {
        return Err(Failure::new(format!(
            "{id} is not a dead letter of {group}; nothing was sent"
        ))
        .remedy(format!("list the dead letters with `hotfire dlq list --group {group}`")));
    }
    dead.retain(|letter| args.all || args.ids.iter().any(|id| letter.is(id)));
    Ok(dead)
}

fn report_skipped(ids: &[String]) {
    for id in ids {
        output::status(&format!("skipped {id}: its original topic is unknown"));
    }
}

/// Formats a number of dead letters.
fn letters(count: usize) -> String {
    format!("{count} dead {}", if count == 1 { "letter" } else { "letters" })
}

/// Fetches the newest `max` dead letters. Fails if there are none because the group does not exist.
async fn dead_letters(tool: &Tool, group: &str, max: u32) -> Result<Vec<DeadLetter>, Failure> {
    let what = format!("failed to read the dead letters of {group}");
    let dead = tool.client.dead_letters(group, max).await.map_err(|error| match &error {
        ClientError::TopicUnknown { topic } => unreadable(topic, what),
        _ => tool.failed(what, &error),
    })?;
    if dead.is_empty() {
        tool.require_group(group).await?;
    }
    Ok(dead)
}

//! `hotfire dlq`: lists and resends the dead letters of a consumer group.

use clap::{Args, Subcommand};
use hotfire_client::DeadLetter;
use serde_json::json;
use text::{preview, utc};

use super::common::args::NameServers;
use super::common::tool::Tool;
use super::consume::as_json;
use crate::failure::Failure;
use crate::term::output;
use crate::term::table::table;

/// The maximum number of characters of a body or key shown in the table.
const SHOWN_MAX: usize = 40;
/// Subcommands of `dlq`.
#[derive(Debug, Subcommand)]
pub(crate) enum DlqCommand {
    /// List dead letters, oldest first
    List(DlqListArgs),
    /// Resend dead letters to their original topics. The messages also remain in the dead-letter
    /// queue
    Resend(DlqResendArgs),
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

/// Arguments of `dlq resend`.
#[derive(Debug, Args)]
#[group(id = "which", required = true, multiple = false)]
pub(crate) struct DlqResendArgs {
    #[command(flatten)]
    pub(crate) selection: DlqSelection,
    /// Message IDs of the dead letters to resend
    #[arg(value_name = "ID", group = "which")]
    pub(crate) ids: Vec<String>,
    /// Resend all dead letters of the group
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
        DlqCommand::Resend(args) => &args.selection,
    };
    let tool = Tool::start(selection.servers.namesrv.clone())?;
    let result = match &command {
        DlqCommand::List(args) => list(&tool, args).await,
        DlqCommand::Resend(args) => resend(&tool, args).await,
    };
    tool.client.shutdown().await;
    output::write(result?.as_bytes()).map(drop)
}

async fn list(tool: &Tool, args: &DlqListArgs) -> Result<String, Failure> {
    let dead = dead_letters(tool, &args.selection.group, args.max).await?;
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

async fn resend(tool: &Tool, args: &DlqResendArgs) -> Result<String, Failure> {
    let mut dead = dead_letters(tool, &args.selection.group, u32::MAX).await?;
    if !args.all {
        if let Some(id) = args.ids.iter().find(|id| !dead.iter().any(|letter| letter.is(id))) {
            let group = &args.selection.group;
            return Err(Failure::new(format!(
                "{id} is not a dead letter of {group}; nothing was resent"
            ))
            .remedy(format!("list the dead letters with `hotfire dlq list --group {group}`")));
        }
        dead.retain(|letter| args.ids.iter().any(|id| letter.is(id)));
    }
    let resent = tool.client.resend(&dead).await;
    for id in &resent.without_origin {
        output::status(&format!("skipped {id}: its original topic is unknown"));
    }
    let sent = resent.sent;
    if let Some((id, error)) = resent.failed {
        let what = format!("failed to resend {id} after resending {sent} dead letters");
        return Err(tool.send_failed(what, &error));
    }
    let object =
        json!({ "group": args.selection.group, "resent": sent, "skipped": resent.without_origin });
    let text = format!("resent {sent} dead {}", if sent == 1 { "letter" } else { "letters" });
    Ok(output::result_line(args.json, &object, &text))
}

async fn dead_letters(tool: &Tool, group: &str, max: u32) -> Result<Vec<DeadLetter>, Failure> {
    let response = tool.client.dead_letters(group, max).await;
    response
        .map_err(|error| tool.failed(format!("failed to read the dead letters of {group}"), &error))
}

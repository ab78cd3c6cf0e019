//! `hotfire dlq`: lists, retries, resends and deletes the dead letters of a consumer group.

use std::io::IsTerminal;

use clap::{Args, Subcommand};
use hotfire_client::{ClientError, DeadLetter};
use serde_json::json;
use text::{preview, utc};

use super::common::admin::AdminSession;
use super::common::args::NameServers;
use super::common::diagnosis::unreadable;
use super::common::tool::Tool;
use super::consume::as_object;
use super::dlq_groups;
use crate::failure::Failure;
use crate::term::prompt::confirm;
use crate::term::table::table;
use crate::term::{escape, output};

/// The maximum number of characters of a body or key shown in the table.
const SHOWN_MAX: usize = 40;
/// Subcommands of `dlq`.
#[derive(Debug, Subcommand)]
pub(crate) enum DlqCommand {
    /// List a group's dead letters, oldest first, or count those of all groups
    #[command(visible_alias = "ls")]
    List(DlqListArgs),
    /// Redeliver dead letters to this consumer group only
    Retry(DlqRetryArgs),
    /// Republish dead letters to their original topics, where every subscribed group receives them
    /// again. The messages also remain in the dead-letter queue
    Resend(DlqLettersArgs),
    /// Delete dead letters
    Delete(DlqDeleteArgs),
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
    pub(crate) servers: NameServers,
    /// List the dead letters of this consumer group [default: count those of all groups]
    #[arg(short, long)]
    pub(crate) group: Option<String>,
    /// List at most this many of the newest dead letters
    #[arg(long, value_name = "COUNT", default_value_t = 32,
          value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) max: u32,
    /// Print one JSON object per message
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments that select dead letters.
#[derive(Debug, Args)]
#[group(id = "which", required = true, multiple = false)]
pub(crate) struct DlqLettersArgs {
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

/// Arguments of `dlq retry`.
#[derive(Debug, Args)]
pub(crate) struct DlqRetryArgs {
    #[command(flatten)]
    letters: DlqLettersArgs,
    /// Delete the dead letters once all of them are queued for redelivery. Otherwise they remain in
    /// the dead-letter queue
    #[arg(long)]
    delete: bool,
}

/// Arguments of `dlq delete`.
#[derive(Debug, Args)]
pub(crate) struct DlqDeleteArgs {
    #[command(flatten)]
    letters: DlqLettersArgs,
    /// Also delete the older dead letters of the same queues
    #[arg(long)]
    include_older: bool,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
}

/// Runs a `dlq` subcommand.
pub(crate) async fn run(command: DlqCommand) -> Result<(), Failure> {
    let servers = match &command {
        DlqCommand::List(args) if args.group.is_none() => {
            return dlq_groups::run(&args.servers, args.json).await;
        }
        DlqCommand::List(args) => &args.servers,
        DlqCommand::Retry(args) => &args.letters.selection.servers,
        DlqCommand::Resend(args) => &args.selection.servers,
        DlqCommand::Delete(args) => &args.letters.selection.servers,
    };
    let tool = Tool::start(servers.namesrv.clone())?;
    let result = match &command {
        DlqCommand::List(args) => list(&tool, args).await,
        DlqCommand::Retry(args) => retry(&tool, &args.letters, args.delete).await,
        DlqCommand::Resend(args) => resend(&tool, args).await,
        DlqCommand::Delete(args) => delete(&tool, args).await,
    };
    AdminSession::finish_routed(tool, result).await
}

async fn list(tool: &Tool, args: &DlqListArgs) -> Result<String, Failure> {
    let dead = dead_letters(tool, args.group.as_deref().unwrap_or_default(), args.max).await?;
    let marks = tool.client.dead_letter_marks(&dead).await;
    let marks = marks
        .map_err(|error| tool.failed("failed to read the status of the dead letters", &error))?;
    let status = |letter: &DeadLetter| {
        marks.get(&letter.queue).map(|marks| marks.status(letter.message.queue_offset.0))
    };
    output::note_limit(dead.len(), args.max);
    if args.json {
        return Ok(dead
            .iter()
            .map(|letter| {
                let DeadLetter { queue, message } = letter;
                let queue = format!("{}:{}", queue.broker_name, queue.queue_id);
                let mut object = as_object(&queue, message);
                object["status"] = json!(status(letter));
                object.to_string() + "\n"
            })
            .collect());
    }
    // Scripts read the body from the seventh column to the end of the line.
    let shows_status = std::io::stdout().is_terminal();
    let rows = dead.iter().map(|letter| {
        let DeadLetter { queue, message: stored } = letter;
        let message = &stored.message;
        let mut row = vec![
            utc(stored.store_timestamp),
            format!("{}:{}", queue.broker_name, queue.queue_id),
            letter.origin().unwrap_or("-").to_owned(),
            stored.reconsume_times.to_string(),
            message.keys().map_or_else(|| "-".into(), |it| preview(it.as_bytes(), SHOWN_MAX)),
            stored.message_id(),
        ];
        row.extend(shows_status.then(|| status(letter).unwrap_or("unknown").to_owned()));
        row.push(preview(&message.body, SHOWN_MAX));
        row
    });
    let mut headings = vec!["STORED", "BROKER:QUEUE", "TOPIC", "FAILURES", "KEYS", "ID"];
    headings.extend(shows_status.then_some("STATUS"));
    headings.push("BODY");
    Ok(table(&headings, rows))
}

async fn retry(tool: &Tool, args: &DlqLettersArgs, must_delete: bool) -> Result<String, Failure> {
    let group = &args.selection.group;
    let (dead, _) = selected(tool, args).await?;
    if let Some(letter) = dead.iter().find(|letter| must_delete && letter.origin().is_none()) {
        let id = letter.message.message_id();
        return Err(Failure::new("nothing was changed")
            .because(format!("{id} cannot be retried, because its original topic is unknown"))
            .remedy("omit --delete, and run `hotfire dlq delete` afterwards"));
    }
    if must_delete {
        let checked = tool.client.check_dead_letter_deletion(&dead).await;
        checked.map_err(|error| tool.failed("no dead letter was retried or deleted", &error))?;
    }
    let result = tool.client.admin().retry_dead_letters(&dead).await;
    let result = result.map_err(|error| tool.failed("no dead letter was retried", &error))?;
    report_skipped(&result.without_origin);
    let retried = letters(result.retried);
    if let Some((id, error)) = &result.failed {
        let what = format!("failed to retry {} after retrying {retried}", escape::line(id));
        return Err(tool.failed(what, error));
    }
    let mut summary = Vec::new();
    if result.retried > 0 || result.repeated == 0 {
        summary.push(format!("retried {retried} for {group} only"));
    }
    if result.repeated > 0 {
        summary.push(format!(
            "skipped {} already redelivered within the last minute",
            letters(result.repeated)
        ));
    }
    if must_delete {
        let deleted = tool.client.delete_dead_letters(&dead).await;
        deleted.map_err(|error| {
            tool.failed("the dead letters were retried, but not all were deleted", &error)
        })?;
        summary.push(format!("deleted {}", letters(dead.len())));
    } else if !dead.is_empty() {
        output::status("the dead letters stay listed until you run `hotfire dlq delete`");
    }
    let object = json!({
        "group": group,
        "retried": result.retried,
        "repeated": result.repeated,
        "skipped": result.without_origin,
        "deleted": if must_delete { dead.len() } else { 0 },
    });
    Ok(output::result_line(args.json, &object, &summary.join("; ")))
}

async fn delete(tool: &Tool, args: &DlqDeleteArgs) -> Result<String, Failure> {
    let group = &args.letters.selection.group;
    let (dead, older) = selected(tool, &args.letters).await?;
    let count = dead.len() + if args.include_older { older } else { 0 };
    if count > 0 {
        confirm(&format!("delete {} of {group}", letters(count)), args.yes)?;
    }
    let deleted = if args.include_older {
        tool.client.admin().delete_dead_letters_through(&dead).await
    } else {
        tool.client.delete_dead_letters(&dead).await
    };
    deleted.map_err(|error| tool.failed("failed to delete the dead letters", &error))?;
    let object = json!({ "group": group, "deleted": count });
    Ok(output::result_line(args.letters.json, &object, &format!("deleted {}", letters(count))))
}

async fn resend(tool: &Tool, args: &DlqLettersArgs) -> Result<String, Failure> {
    let (group, (dead, _)) = (&args.selection.group, selected(tool, args).await?);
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

/// Returns the dead letters that the arguments select, and the number of other dead letters that
/// precede them in their queues. Fails if an ID matches no dead letter.
async fn selected(tool: &Tool, args: &DlqLettersArgs) -> Result<(Vec<DeadLetter>, usize), Failure> {
    let group = &args.selection.group;
    let dead = dead_letters(tool, group, u32::MAX).await?;
    if let Some(id) = args.ids.iter().find(|id| !dead.iter().any(|letter| letter.is(id))) {
        return Err(Failure::new(format!(
            "{id} is not a dead letter of {group}; nothing was changed"
        ))
        .remedy(format!("list the dead letters with `hotfire dlq list --group {group}`")));
    }
    let is_selected = |letter: &DeadLetter| args.all || args.ids.iter().any(|id| letter.is(id));
    let (dead, others): (Vec<_>, Vec<_>) = dead.into_iter().partition(is_selected);
    let is_older = |other: &&DeadLetter| {
        let offset = other.message.queue_offset;
        dead.iter().any(|it| it.queue == other.queue && it.message.queue_offset > offset)
    };
    let older = others.iter().filter(is_older).count();
    Ok((dead, older))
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

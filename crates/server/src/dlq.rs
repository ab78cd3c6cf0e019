//! `hotfire dlq`: lists and resends the dead letters of a consumer group.

use hotfire_client::DeadLetter;

use crate::cli::{DlqCommand, DlqListArgs, DlqResendArgs};
use crate::consume::as_json;
use crate::failure::Failure;
use crate::output;
use crate::table::table;
use crate::tool::Tool;
use text::{preview, utc};

/// The maximum number of characters of a body or key shown in the table.
const SHOWN_MAX: usize = 40;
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
    Ok(table(&["STORED", "BROKER:QUEUE", "TOPIC", "FAILED", "KEYS", "ID", "BODY"], rows))
}

async fn resend(tool: &Tool, args: &DlqResendArgs) -> Result<String, Failure> {
    let mut dead = dead_letters(tool, &args.selection.group, u32::MAX).await?;
    if !args.all {
        if let Some(id) = args.ids.iter().find(|id| !dead.iter().any(|letter| letter.is(id))) {
            let group = &args.selection.group;
            return Err(Failure::new(format!(
                "{id} is no dead letter of {group}; nothing was sent"
            ))
            .remedy(format!("see them: hotfire dlq list --group {group}")));
        }
        dead.retain(|letter| args.ids.iter().any(|id| letter.is(id)));
    }
    let resent = tool.client.resend(&dead).await;
    for id in &resent.without_origin {
        output::tell(&format!("{id} does not say which topic it comes from; left out"));
    }
    let sent = resent.sent;
    if let Some((id, error)) = resent.failed {
        let what = format!("{id} was not sent again ({sent} dead letters were)");
        return Err(tool.not_sent(what, &error));
    }
    Ok(format!("sent {sent} dead {} again\n", if sent == 1 { "letter" } else { "letters" }))
}

async fn dead_letters(tool: &Tool, group: &str, max: u32) -> Result<Vec<DeadLetter>, Failure> {
    let asked = tool.client.dead_letters(group, max).await;
    asked
        .map_err(|error| tool.failed(format!("the dead letters of {group} cannot be read"), &error))
}

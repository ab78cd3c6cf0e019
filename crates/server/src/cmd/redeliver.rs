//! `hotfire message redeliver`: delivers a stored message again, to one consumer group.

use clap::Args;
use hotfire_client::ClientError;
use hotfire_client::lookup::{Found, Lookup, Search, Term, is_staged};
use serde_json::json;

use super::common::admin::AdminSession;
use super::common::args::NameServers;
use super::common::tool::Tool;
use crate::failure::Failure;
use crate::term::output;

/// Arguments of `redeliver`.
#[derive(Debug, Args)]
pub(crate) struct RedeliverArgs {
    #[command(flatten)]
    servers: NameServers,
    /// Deliver the message to this consumer group
    #[arg(short, long)]
    group: String,
    /// Search this topic for the message [default: all topics]
    #[arg(short, long)]
    topic: Option<String>,
    /// Message ID: the msgId returned to the producer, or the offsetMsgId
    id: String,
    /// Print the result as a JSON object
    #[arg(long)]
    json: bool,
}

/// Redelivers the message.
pub(crate) async fn run(args: RedeliverArgs) -> Result<(), Failure> {
    let tool = Tool::start(args.servers.namesrv.clone())?;
    let result = redeliver(&tool, &args).await;
    AdminSession::finish_routed(tool, result).await
}

async fn redeliver(tool: &Tool, args: &RedeliverArgs) -> Result<String, Failure> {
    let RedeliverArgs { group, id, .. } = args;
    let failed = |error: ClientError| tool.failed(format!("failed to redeliver {id}"), &error);
    tool.require_group(group).await?;
    let topic = args.topic.as_deref();
    let lookup = Lookup::discover(&tool.client, topic).await.map_err(failed)?;
    let mut matches = lookup.search(&Search::new(Term::Id(id), topic)).await;
    let Some(Found { broker, record: stored, .. }) = matches.found.pop() else {
        tool.require_complete(&matches, topic).await?;
        return Err(
            Failure::new(format!("message {id} not found")).remedy("check the ID and the topic")
        );
    };
    if is_staged(&stored) {
        return Err(Failure::new(format!("failed to redeliver {id}"))
            .because("the ID belongs to a delayed or half message")
            .remedy("`hotfire message query` shows the message's state"));
    }
    let is_queued = tool.client.redeliver(&broker.name, &stored, group).await.map_err(failed)?;
    let summary = if is_queued {
        format!("queued {id} for {group} only")
    } else {
        format!("skipped {id}, which was redelivered within the last minute")
    };
    let object =
        json!({ "group": group, "topic": stored.message.topic, "id": id, "repeated": !is_queued });
    Ok(output::result_line(args.json, &object, &summary))
}

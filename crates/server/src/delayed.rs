//! `hotfire delayed`: lists, counts and cancels pending delayed messages.

use hotfire_client::DelayedQuery;
use protocol::RecallHandle;
use protocol::body::DelayedList;
use serde_json::json;

use crate::cli::{DelayedCommand, DelayedListArgs, DelayedSelection};
use crate::failure::Failure;
use crate::output;
use crate::table::table;
use crate::tool::Tool;
use text::{grouped, preview, utc};

/// The maximum number of characters of a tag or key shown in the table.
const SHOWN_MAX: usize = 40;

/// Runs a `delayed` subcommand.
pub(crate) async fn run(command: DelayedCommand) -> Result<(), Failure> {
    let selection = match &command {
        DelayedCommand::List(args) => &args.selection,
        DelayedCommand::Count(args) => &args.selection,
        DelayedCommand::Cancel(args) => &args.selection,
    };
    let tool = Tool::start(selection.servers.namesrv.clone())?;
    let result = match &command {
        DelayedCommand::List(args) => list(&tool, args).await,
        DelayedCommand::Count(args) => count(&tool, &args.selection, args.json).await,
        DelayedCommand::Cancel(args) => cancel(&tool, &args.selection, &args.ids).await,
    };
    tool.client.shutdown().await;
    output::write(result?.as_bytes()).map(drop)
}

async fn fetch(tool: &Tool, query: &DelayedQuery) -> Result<Vec<(String, DelayedList)>, Failure> {
    let asked = tool.client.delayed(query).await;
    asked.map_err(|error| tool.failed("cannot tell which messages wait", &error))
}

async fn list(tool: &Tool, args: &DelayedListArgs) -> Result<String, Failure> {
    let topic = args.selection.topic.clone();
    let from_ms = args.from.unwrap_or(0);
    let query = DelayedQuery { topic, from_ms, count_max: args.max, id: None };
    let mut found: Vec<_> = fetch(tool, &query)
        .await?
        .into_iter()
        .flat_map(|(broker, list)| {
            list.messages.into_iter().map(move |message| (broker.clone(), message))
        })
        .collect();
    found.sort_by_key(|(_, message)| message.due_ms);
    found.truncate(args.max as usize);
    if args.json {
        let line = |(broker, message): &(String, protocol::body::DelayedMessage)| {
            json!({
                "broker": broker,
                "topic": message.topic,
                "queue": message.queue_id,
                "dueMs": message.due_ms,
                "storedMs": message.stored_ms,
                "level": message.level,
                "messageId": message.msg_id,
                "tag": message.tags,
                "keys": message.keys,
                "bodyBytes": message.body_len,
                "attempts": message.reconsume_times,
                "recallHandle": message.recall_handle,
            })
            .to_string()
                + "\n"
        };
        return Ok(found.iter().map(line).collect());
    }
    let shown = |text: &Option<String>| {
        text.as_ref().map_or_else(|| "-".into(), |it| preview(it.as_bytes(), SHOWN_MAX))
    };
    let rows = found.iter().map(|(broker, message)| {
        vec![
            utc(message.due_ms),
            message.topic.clone(),
            format!("{broker}:{}", message.queue_id),
            shown(&message.tags),
            shown(&message.keys),
            grouped(u64::from(message.body_len)),
            message.msg_id.clone(),
        ]
    });
    Ok(table(&["DUE", "TOPIC", "BROKER:QUEUE", "TAG", "KEYS", "BYTES", "ID"], rows))
}

async fn count(tool: &Tool, selection: &DelayedSelection, json: bool) -> Result<String, Failure> {
    let query = DelayedQuery { topic: selection.topic.clone(), ..DelayedQuery::default() };
    let lists = fetch(tool, &query).await?;
    if json {
        let line = |(broker, list): &(String, DelayedList)| {
            json!({
                "broker": broker,
                "waiting": list.total,
                "setAside": list.set_aside,
                "byTopic": list.by_topic,
                "byTopicIsComplete": list.is_complete,
            })
            .to_string()
                + "\n"
        };
        return Ok(lists.iter().map(line).collect());
    }
    let mut rows = Vec::new();
    for (broker, list) in &lists {
        for (topic, count) in &list.by_topic {
            // The broker scans a limited number of messages, so per-topic counts can be lower
            // bounds.
            let at_least = if list.is_complete { "" } else { "at least " };
            rows.push(vec![
                broker.clone(),
                topic.clone(),
                format!("{at_least}{}", grouped(*count)),
            ]);
        }
        if selection.topic.is_none() {
            rows.push(vec![broker.clone(), "(all)".to_owned(), grouped(list.total)]);
        }
        if list.set_aside > 0 {
            let aside = grouped(list.set_aside);
            rows.push(vec![broker.clone(), "(cannot be delivered)".to_owned(), aside]);
        }
    }
    Ok(table(&["BROKER", "TOPIC", "WAITING"], rows))
}

async fn cancel(
    tool: &Tool,
    selection: &DelayedSelection,
    ids: &[String],
) -> Result<String, Failure> {
    for id in ids {
        let query = DelayedQuery {
            topic: selection.topic.clone(),
            id: Some(id.clone()),
            from_ms: 0,
            count_max: 1,
        };
        let found = fetch(tool, &query).await?;
        let found = found.into_iter().flat_map(|(_, list)| list.messages).next();
        // If no message has this ID, treat the argument as a recall handle from a send response.
        let handle = found.map_or_else(|| id.clone(), |message| message.recall_handle);
        let remedy = "see what waits: hotfire delayed list";
        if RecallHandle::decode(&handle).is_err() {
            return Err(
                Failure::new(format!("no message that waits has the id {id}")).remedy(remedy)
            );
        }
        tool.client.recall(&handle).await.map_err(|error| {
            Failure::from_error(format!("{id} was not cancelled"), &error).remedy(remedy)
        })?;
        // Print each result immediately, because the next cancellation may fail.
        output::write(format!("cancelled {id}\n").as_bytes())?;
    }
    Ok(String::new())
}

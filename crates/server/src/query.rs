//! `hotfire query`: finds messages by key or by message ID.

use hotfire_client::KeyQuery;
use message::MessageExt;

use crate::cli::QueryArgs;
use crate::consume::as_json;
use crate::failure::Failure;
use crate::output;
use crate::table::table;
use crate::tool::Tool;
use text::Position;
use text::{preview, utc};

/// The maximum number of characters of a body, tag or key shown in the table.
const SHOWN_MAX: usize = 40;
/// The largest timestamp that the protocol can represent, in milliseconds.
const END_OF_TIME_MS: u64 = i64::MAX.unsigned_abs();

/// Prints the matching messages, oldest first. Fails if there are none, so that scripts can test
/// the exit code.
pub(crate) async fn run(args: QueryArgs) -> Result<(), Failure> {
    let tool = Tool::start(args.cluster.servers.namesrv.clone())?;
    let found = find(&tool, &args).await;
    tool.client.shutdown().await;
    let found = found?;
    if found.is_empty() {
        let remedy = match args.id {
            Some(_) => "check the id and the topic; deleted messages cannot be found",
            None => {
                "a key is one word of KEYS; check it, the topic and the time (--from, --to); deleted \
                 messages cannot be found"
            }
        };
        let what = format!("no message of {} matches", args.cluster.topic);
        return Err(Failure::new(what).remedy(remedy));
    }
    let text = match args.json {
        true => found.iter().map(|message| as_json(&queue_of(message), message) + "\n").collect(),
        false => as_table(&found),
    };
    output::write(text.as_bytes()).map(drop)
}

async fn find(tool: &Tool, args: &QueryArgs) -> Result<Vec<MessageExt>, Failure> {
    let topic = &args.cluster.topic;
    let failed = |error| tool.failed(format!("cannot query {topic}"), &error);
    if let Some(id) = &args.id {
        let found = tool.client.view_message(topic, id).await.map_err(failed)?;
        return Ok(found.into_iter().collect());
    }
    let query = KeyQuery {
        topic: topic.clone(),
        key: args.key.clone().unwrap_or_default(),
        is_unique: false,
        count_max: args.max,
        begin_ms: time(args.from, 0),
        end_ms: time(args.to, END_OF_TIME_MS),
    };
    let mut found = tool.client.query_message(&query).await.map_err(failed)?;
    found.sort_by_key(|message| message.store_timestamp);
    let surplus = found.len().saturating_sub(args.max as usize);
    Ok(found.split_off(surplus))
}

/// Converts a bound of the time range to milliseconds, or returns `otherwise` if there is no bound.
fn time(bound: Option<Position>, otherwise: u64) -> u64 {
    match bound {
        Some(Position::Time(ms)) => ms,
        Some(Position::First) => 0,
        Some(Position::Last) => END_OF_TIME_MS,
        None => otherwise,
    }
}

/// Formats a message's location as the broker address and the queue ID.
fn queue_of(message: &MessageExt) -> String {
    format!("{}:{}", message.store_host, message.queue_id)
}

fn as_table(found: &[MessageExt]) -> String {
    let shown = |text: Option<&str>| {
        text.map_or_else(|| "-".into(), |it| preview(it.as_bytes(), SHOWN_MAX))
    };
    let rows = found.iter().map(|stored| {
        let message = &stored.message;
        vec![
            utc(stored.store_timestamp),
            queue_of(stored),
            stored.queue_offset.0.to_string(),
            shown(message.tags()),
            shown(message.keys()),
            stored.message_id(),
            preview(&message.body, SHOWN_MAX),
        ]
    });
    table(&["STORED", "BROKER:QUEUE", "OFFSET", "TAG", "KEYS", "ID", "BODY"], rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_time_range_bounds() {
        assert_eq!(time(None, 7), 7);
        assert_eq!(time(Some(Position::Time(9)), 7), 9);
        assert_eq!(time(Some(Position::First), 7), 0);
        assert_eq!(time(Some(Position::Last), 7), END_OF_TIME_MS);
    }
}

//! Message search by ID, key or time, and the message detail page.

use std::time::Duration;

use hotfire_client::{ClientError, KeyQuery, PullConsumer, PullOptions};
use maud::{Markup, html};
use message::{MessageExt, MessageQueue, QueueOffset, topic};
use protocol::body::TopicOffset;
use text::Position;

use super::fate;
use crate::fields::link;
use crate::layout::troubles;
use crate::response::{Page, Reply, Trouble};
use crate::show;
use crate::visit::Visit;

/// The consumer group that the console uses to read messages. It never commits offsets.
const GROUP: &str = "hotfire-console";
/// The maximum number of messages in a search result.
const SHOWN_MAX: usize = 64;
/// The maximum number of messages pulled from each queue.
const PULLED: u32 = 32;
/// The maximum number of queues read per search. The most recently written queues are preferred.
const QUEUES_MAX: usize = 32;
/// The timeout for pulling from all queues.
const PATIENCE: Duration = Duration::from_millis(1_500);

/// The messages found, with warnings if the result may be incomplete.
#[derive(Default)]
struct Found {
    messages: Vec<MessageExt>,
    troubles: Vec<String>,
}

pub(super) async fn list(visit: &Visit) -> Result<Reply, Trouble> {
    let (topic, key) = (visit.fields.get("topic"), visit.fields.get("key"));
    let from = visit.fields.get("from");
    if let (Some(topic), Some(id)) = (topic, visit.fields.get("id")) {
        return Ok(Reply::Go(link("/message", &[("topic", topic), ("id", id)])));
    }
    let at = visit.fields.position("from", visit.cluster.clock.now_ms())?;
    let found = match (topic, key) {
        (None, _) => None,
        (Some(topic), Some(key)) => Some(by_key(visit, topic, key, at).await?),
        (Some(topic), None) => Some(by_time(visit, topic, at).await?),
    };
    let body = html! {
        form .stack action="/messages" role="search" {
            label { "Topic" input name="topic" value=(topic.unwrap_or_default()) required; }
            div .row {
                label { "Id" input name="id"; }
                label { "or key" input name="key" value=(key.unwrap_or_default()); }
                label { "stored from" input name="from" value=(from.unwrap_or_default())
                    placeholder="15m, 2h, 2026-12-20 09:30"; }
            }
            button { "Look" }
        }
        @if let Some(found) = &found {
            (troubles(&found.troubles))
            p .quiet { @match (key, at) {
                (Some(_), _) => "Messages with this key, the newest first",
                (None, None | Some(Position::Last)) => "The newest messages",
                (None, Some(_)) => "The first messages from then on",
            } }
            (table(&found.messages))
        }
    };
    Ok(Page::new("Messages", body).into())
}

fn table(messages: &[MessageExt]) -> Markup {
    html! {
        @if messages.is_empty() { p { "None was found. Deleted messages cannot be." } } @else {
            div .scroll { table {
                thead { tr { th { "Stored" } th { "Queue" } th .number { "Offset" } th { "Tag" } th { "Keys" }
                    th { "Body" } } }
                tbody { @for it in messages { tr {
                    td { a href=(one(it)) { (show::time(it.store_timestamp)) } }
                    td { (it.queue_id) }
                    td .number { (text::grouped(it.queue_offset.0)) }
                    td { (show::short(it.message.tags())) }
                    td { (show::short(it.message.keys())) }
                    td { (show::body_short(&it.message.body)) }
                } } }
            } }
        }
    }
}

/// Returns the URL of a message's detail page.
fn one(it: &MessageExt) -> String {
    link("/message", &[("topic", &it.message.topic), ("id", &it.message_id())])
}

/// Returns a key that sorts messages by store time, then by queue offset.
fn age(message: &MessageExt) -> (u64, u64) {
    (message.store_timestamp, message.queue_offset.0)
}

async fn by_key(
    visit: &Visit,
    topic: &str,
    key: &str,
    at: Option<Position>,
) -> Result<Found, Trouble> {
    let begin_ms = match at {
        Some(Position::Time(ms)) => ms,
        _ => 0,
    };
    let query = KeyQuery {
        topic: topic.to_owned(),
        key: key.to_owned(),
        is_unique: false,
        count_max: SHOWN_MAX as u32,
        begin_ms,
        end_ms: i64::MAX.unsigned_abs(),
    };
    let route = visit.cluster.ask(visit.cluster.client.route_to_read(topic)).await;
    let route = route.map_err(|cause| no_messages(topic, &cause))?;
    let asked = visit.cluster.everywhere(|client, master| {
        let (query, has_it) = (query.clone(), route.master(&master.name).is_some());
        async move {
            match has_it {
                true => Ok(client.query_message_at(&master.name, &query).await?.messages),
                false => Ok(Vec::new()),
            }
        }
    });
    let (mut messages, mut troubles) = (Vec::new(), Vec::new());
    for (master, said) in asked.await {
        match said {
            Ok(found) => messages.extend(found),
            Err(cause) => {
                troubles.push(format!("{}: {cause}; what it has is unknown", master.name))
            }
        }
    }
    messages.sort_by_key(|message: &MessageExt| std::cmp::Reverse(age(message)));
    messages.truncate(SHOWN_MAX);
    Ok(Found { messages, troubles })
}

fn no_messages(topic: &str, cause: &str) -> Trouble {
    Trouble::cluster(format!("the messages of {topic} cannot be read: {cause}"))
        .remedy("check the topic's name; the list of topics has a search")
}

/// Finds the first messages at or after the position `at`. Finds the latest messages if `at` is
/// absent or `last`.
async fn by_time(visit: &Visit, topic: &str, at: Option<Position>) -> Result<Found, Trouble> {
    let name = topic.to_owned();
    let asked = visit.cluster.everywhere(|client, master| {
        let name = name.clone();
        async move { client.admin().topic_stats_at(&master.address, &name).await }
    });
    let (mut found, mut queues) = (Found::default(), Vec::new());
    for (master, said) in asked.await {
        match said {
            Ok(stats) => queues.extend(stats.offset_table),
            Err(cause) => found.troubles.push(format!("{}: {cause}", master.name)),
        }
    }
    if queues.is_empty() {
        let cause = found.troubles.first().map_or("no broker has this topic", String::as_str);
        return Err(no_messages(topic, cause));
    }
    queues.retain(|(_, ends)| ends.max_offset > ends.min_offset);
    queues.sort_by_key(|(_, ends)| std::cmp::Reverse(ends.last_update_timestamp));
    if queues.len() > QUEUES_MAX {
        let what =
            format!("of {} queues, the {QUEUES_MAX} that were written last are read", queues.len());
        found.troubles.push(what);
        queues.truncate(QUEUES_MAX);
    }
    let read = visit.cluster.ask_all(queues, PATIENCE, move |client, (queue, ends)| async move {
        let consumer = PullConsumer::new(&client, GROUP)?;
        pull(&consumer, &queue, &ends, at).await
    });
    for ((queue, _), said) in read.await {
        match said {
            Ok(messages) => found.messages.extend(messages),
            Err(cause) => {
                let place = format!("{}:{}", queue.broker_name, queue.queue_id);
                found.troubles.push(format!("{place}: {cause}"));
            }
        }
    }
    found.messages.sort_by_key(age);
    if matches!(at, None | Some(Position::Last)) {
        found.messages.reverse();
    }
    found.messages.truncate(SHOWN_MAX);
    Ok(found)
}

async fn pull(
    consumer: &PullConsumer,
    queue: &MessageQueue,
    ends: &TopicOffset,
    at: Option<Position>,
) -> Result<Vec<MessageExt>, ClientError> {
    let offset = |offset: i64| QueueOffset(u64::try_from(offset).unwrap_or(0));
    let from = match at {
        Some(Position::First) => offset(ends.min_offset),
        Some(Position::Time(ms)) => consumer.search_offset(queue, ms).await?,
        None | Some(Position::Last) => {
            offset(ends.min_offset.max(ends.max_offset - i64::from(PULLED)))
        }
    };
    let mut messages = consumer.pull(queue, from, PULLED, &PullOptions::default()).await?.messages;
    if let Some(Position::Time(ms)) = at {
        // If the timestamp is later than the newest message, the offset search still returns that
        // message.
        messages.retain(|message| message.store_timestamp >= ms);
    }
    Ok(messages)
}

pub(super) async fn show(visit: &Visit) -> Result<Reply, Trouble> {
    let topic = visit.fields.need("topic", "the topic")?;
    let id = visit.fields.need("id", "the message's id")?;
    let found = visit.cluster.ask(visit.cluster.client.view_message(topic, id)).await;
    let found = found.map_err(|cause| no_messages(topic, &cause))?;
    let stored = found.ok_or_else(|| {
        Trouble::missing(format!("{topic} has no message {id}")).remedy(
            "check the id and the topic. A delayed message or one of a transaction is there only when its \
             time or its decision has come; deleted messages cannot be found",
        )
    })?;
    let message = &stored.message;
    let is_users = !topic::is_retry(topic) && !topic::is_dead_letter(topic);
    let body = html! {
        dl {
            dt { "Topic" } dd { a href=(link("/topic", &[("name", topic)])) { (topic) } }
            dt { "Place" } dd { "queue " (stored.queue_id) ", offset " (text::grouped(stored.queue_offset.0))
                ", at " code { (stored.store_host) } }
            dt { "Stored" } dd { (show::time(stored.store_timestamp)) }
            dt { "Sent" } dd { (show::time(stored.born_timestamp)) " by " code { (stored.born_host) } }
            dt { "Tag" } dd { (show::short(message.tags())) }
            dt { "Keys" } dd { (message.keys().unwrap_or(show::NONE)) }
            dt { "Id" } dd { code { (stored.message_id()) } }
            dt { "Id of its place" } dd { code { (stored.offset_message_id()) } }
            @if stored.reconsume_times > 0 { dt { "Failed" } dd { (stored.reconsume_times) " times" } }
        }
        @if is_users {
            h2 { "What became of it" }
            (fate::show(visit, &stored).await)
        }
        h2 { "Body" }
        (show::body(&message.body))
        h2 { "Properties" }
        div .scroll { table .pairs { tbody {
            @for (name, value) in message.properties.iter() { tr { th { (name) } td { (value) } } }
        } } }
    };
    Ok(Page::new("Message", body).into())
}

//! The topic list and the topic page, with queues and consumer groups.

use std::collections::BTreeMap;

use hotfire_client::Lag;
use maud::{Markup, html};
use message::{MessageQueue, permission};
use protocol::body::{TopicConfig, TopicOffset};

use super::send;
use crate::cluster::{Kind, Topic};
use crate::fields::link;
use crate::layout::{on_page, pager, search, troubles};
use crate::response::{Page, Reply, Trouble};
use crate::show;
use crate::visit::Visit;

/// The filters of the topic list: value of the `kind` parameter, topic category and label.
const KINDS: [(&str, Kind, &str); 4] = [
    ("", Kind::Users, "Users' topics"),
    ("retry", Kind::Retry, "Retries of groups"),
    ("dead", Kind::DeadLetters, "Dead letters of groups"),
    ("system", Kind::System, "The brokers' own"),
];

pub(super) async fn list(visit: &Visit) -> Result<Reply, Trouble> {
    let (query, page) = (visit.fields.get("q").unwrap_or_default(), visit.fields.page()?);
    let chosen = visit.fields.get("kind").unwrap_or_default();
    let Some((_, kind, _)) = KINDS.iter().find(|(name, ..)| *name == chosen) else {
        return Err(Trouble::request(format!("{chosen:?} is no kind of topics")));
    };
    let topics = visit.cluster.topics().await;
    let wanted = query.to_lowercase();
    let fits = |topic: &&Topic| topic.kind == *kind && topic.name.to_lowercase().contains(&wanted);
    let found: Vec<&Topic> = topics.list.iter().filter(fits).collect();
    let kinds = html! {
        select name="kind" aria-label="Kind" {
            @for (name, _, what) in KINDS { option value=(name) selected[name == chosen] { (what) } }
        }
    };
    let body = html! {
        (troubles(&topics.troubles))
        (search("/topics", query, "Part of a name", kinds))
        p .quiet { (show::things(found.len() as u64, "topic")) }
        @if !found.is_empty() { div .scroll { table {
            thead { tr { th { "Topic" } th { "Queues" } th { "Clients may" } th { "Brokers" } } }
            tbody { @for topic in on_page(&found, page) { tr {
                td { a href=(link("/topic", &[("name", &topic.name)])) { (topic.name) } }
                td { (each(topic, queues)) }
                td { (each(topic, |config| allowed(config.perm).to_owned())) }
                td { (topic.at.keys().cloned().collect::<Vec<_>>().join(", ")) }
            } } }
        } } }
        (pager("/topics", &[("q", query), ("kind", chosen)], page, found.len()))
    };
    Ok(Page::new("Topics", body).into())
}

/// Formats one setting of a topic for each broker. Consecutive equal values are shown once.
fn each(topic: &Topic, what: impl Fn(&TopicConfig) -> String) -> String {
    let mut said: Vec<String> = topic.at.values().map(what).collect();
    said.dedup();
    said.join(", ")
}

fn queues(config: &TopicConfig) -> String {
    match (config.write_queue_nums, config.read_queue_nums) {
        (write, read) if write == read => write.to_string(),
        (write, read) => format!("{write} to write, {read} to read"),
    }
}

fn allowed(perm: u32) -> &'static str {
    match (permission::is_readable(perm), permission::is_writable(perm)) {
        (true, true) => "read, write",
        (true, false) => "read",
        (false, true) => "write",
        (false, false) => "nothing",
    }
}

pub(super) async fn show(visit: &Visit) -> Result<Reply, Trouble> {
    let name = visit.fields.need("name", "the topic")?.to_owned();
    let mut topics = visit.cluster.topics().await;
    if topics.list.iter().all(|topic| topic.name != name) {
        // The topic may have been created after the list was cached.
        visit.cluster.outdate();
        topics = visit.cluster.topics().await;
    }
    let known = topics.list.iter().find(|topic| topic.name == name);
    if known.is_none() && topics.troubles.is_empty() {
        return Err(Trouble::missing(format!("there is no topic {name}"))
            .remedy("the list of topics has a search; a topic is made with its first message"));
    }
    let asked = visit.cluster.everywhere(|client, master| {
        let name = name.clone();
        async move {
            let admin = client.admin();
            let stats = admin.topic_stats_at(&master.address, &name).await?;
            Ok((stats, admin.groups_of_at(&master.address, &name).await?))
        }
    });
    let (mut unknown, mut queues) = (topics.troubles.clone(), BTreeMap::new());
    let mut consumers = BTreeMap::new();
    for (master, said) in asked.await {
        match said {
            Ok((stats, groups)) => {
                queues.extend(stats.offset_table);
                consumers.extend(groups.into_iter().map(|group| (group, None)));
            }
            Err(cause) => {
                unknown.push(format!("{}: {cause}; its queues are missing below", master.name))
            }
        }
    }
    let groups = visit.cluster.groups().await;
    for group in &groups.list {
        let lag = group.topics.get(&name);
        consumers.extend(lag.map(|lag| (group.name.clone(), Some(*lag))));
    }
    let is_open = known.is_some_and(|topic| {
        topic.kind == Kind::Users && topic.at.values().any(|it| permission::is_writable(it.perm))
    });
    let body = html! {
        (troubles(&unknown))
        p { a href=(link("/messages", &[("topic", &name)])) { "Its messages" } }
        h2 { "Queues" }
        (table(&queues))
        h2 { "Consumed by" }
        (troubles(&groups.troubles))
        (consumed(&consumers, &name))
        @if is_open {
            h2 { "Send a test message" }
            (send::form(visit, &name))
        }
    };
    Ok(Page::new(format!("Topic {name}"), body).into())
}

fn table(queues: &BTreeMap<MessageQueue, TopicOffset>) -> Markup {
    let all: i64 = queues.values().map(|at| at.max_offset - at.min_offset).sum();
    html! {
        @if queues.is_empty() { p .quiet { "No queue is known." } } @else {
            p { "Stored: " (show::things(all.unsigned_abs(), "message")) "." }
            div .scroll { table {
                thead { tr { th { "Broker:queue" } th .number { "Messages" } th .number { "First" }
                    th .number { "End" } th { "Last stored" } } }
                tbody { @for (queue, at) in queues { tr {
                    td { (queue.broker_name) ":" (queue.queue_id) }
                    td .number { (show::count(at.max_offset - at.min_offset)) }
                    td .number { (show::count(at.min_offset)) }
                    td .number { (show::count(at.max_offset)) }
                    td { (show::wire_time(at.last_update_timestamp)) }
                } } }
            } }
        }
    }
}

/// Renders the consumer groups of a topic, with each group's lag if it is known.
fn consumed(found: &BTreeMap<String, Option<Lag>>, topic: &str) -> Markup {
    html! {
        @if found.is_empty() { p .quiet { "No group has consumed it." } } @else {
            div .scroll { table {
                thead { tr { th { "Group" } th .number { "Behind" } th { "Consumed to" } th {} } }
                tbody { @for (group, lag) in found { tr {
                    td { a href=(link("/group", &[("name", group)])) { (group) } }
                    td .number { (show::count_or_none(lag.map(|lag| lag.messages))) }
                    td { (show::wire_time(lag.map_or(0, |lag| lag.consumed_to_ms))) }
                    td { a href=(link("/group/reset", &[("group", group), ("topic", topic)])) { "Move" } }
                } } }
            } }
        }
    }
}

//! The consumer group list and the group page, with lag, offsets per queue and connected consumers.

use std::collections::BTreeMap;

use hotfire_client::Lag;
use maud::{Markup, html};
use message::{MessageQueue, topic};
use protocol::body::{Connection, ConsumerConnection, OffsetWrapper, SubscriptionData};

use crate::chart::chart;
use crate::cluster::Group;
use crate::fields::link;
use crate::layout::{on_page, pager, search, troubles};
use crate::response::{Page, Reply, Trouble};
use crate::show;
use crate::visit::Visit;

/// The maximum number of topics named per group in a list.
const TOPICS_SHOWN: usize = 3;

/// Renders links to the topics that a group consumes, excluding retry topics.
pub(super) fn topics_of(group: &Group) -> Markup {
    let mut topics = group.topics.keys().filter(|name| !topic::is_retry(name));
    let shown: Vec<&String> = topics.by_ref().take(TOPICS_SHOWN).collect();
    let more = topics.count();
    html! {
        @if shown.is_empty() { (show::NONE) }
        @for (number, name) in shown.into_iter().enumerate() {
            @if number > 0 { ", " }
            a href=(link("/topic", &[("name", name)])) { (name) }
        }
        @if more > 0 { " and " (more) " more" }
    }
}

pub(super) async fn list(visit: &Visit) -> Result<Reply, Trouble> {
    let (query, page) = (visit.fields.get("q").unwrap_or_default(), visit.fields.page()?);
    let is_all = visit.fields.get("all").is_some();
    let groups = visit.cluster.groups().await;
    let wanted = query.to_lowercase();
    let fits = |group: &&Group| {
        (is_all || !group.is_system) && group.name.to_lowercase().contains(&wanted)
    };
    let mut found: Vec<&Group> = groups.list.iter().filter(fits).collect();
    found.sort_by_key(|group| std::cmp::Reverse(group.lag()));
    let all = html! { label .inline { input type="checkbox" name="all" value="1" checked[is_all]; " tools', too" } };
    let body = html! {
        (troubles(&groups.troubles))
        (search("/groups", query, "Part of a name", all))
        p .quiet { (show::things(found.len() as u64, "group")) ", those furthest behind first" }
        @if !found.is_empty() { div .scroll { table {
            thead { tr { th { "Group" } th .number { "Behind" } th { "Topics" } } }
            tbody { @for group in on_page(&found, page) { tr {
                td { a href=(link("/group", &[("name", &group.name)])) { (group.name) } }
                td .number { (show::count_or_none(group.lag())) }
                td { (topics_of(group)) }
            } } }
        } } }
        (pager("/groups", &[("q", query), ("all", if is_all { "1" } else { "" })], page, found.len()))
    };
    Ok(Page::new("Groups", body).into())
}

/// A queue and the group's offsets in it.
type Place<'a> = (&'a MessageQueue, &'a OffsetWrapper);

/// The offsets, consumers and subscriptions of one group, merged across all masters.
#[derive(Default)]
struct Found {
    queues: BTreeMap<MessageQueue, OffsetWrapper>,
    members: BTreeMap<String, Connection>,
    /// The group's subscriptions, keyed by topic.
    wanted: BTreeMap<String, SubscriptionData>,
    troubles: Vec<String>,
}

impl Found {
    fn add(&mut self, members: ConsumerConnection) {
        self.wanted.extend(members.subscription_table);
        // A consumer connects to every broker, so deduplicate by client ID.
        let members = members.connection_set.into_iter();
        self.members.extend(members.map(|member| (member.client_id.clone(), member)));
    }
}

async fn ask(visit: &Visit, name: &str) -> Found {
    let asked = visit.cluster.everywhere(|client, master| {
        let name = name.to_owned();
        async move {
            let admin = client.admin();
            let progress = admin.progress_of_at(&master.address, &name, None).await?;
            Ok((progress, admin.members_at(&master.address, &name).await?))
        }
    });
    let mut found = Found::default();
    for (master, said) in asked.await {
        match said {
            Ok((progress, members)) => {
                found.queues.extend(progress.offset_table);
                members.into_iter().for_each(|members| found.add(members));
            }
            Err(cause) => {
                found.troubles.push(format!("{}: {cause}; its part is missing below", master.name));
            }
        }
    }
    found
}

pub(super) async fn show(visit: &Visit) -> Result<Reply, Trouble> {
    let name = visit.fields.need("name", "the group")?;
    let found = ask(visit, name).await;
    let groups = visit.cluster.groups().await;
    let is_known = groups.list.iter().any(|group| group.name == name);
    let is_complete = found.troubles.is_empty() && groups.troubles.is_empty();
    if !is_known && found.queues.is_empty() && found.members.is_empty() && is_complete {
        return Err(Trouble::missing(format!("there is no group {name}"))
            .remedy("the list of groups has a search; a group is made by its first consumer"));
    }
    let mut topics: BTreeMap<&str, (Lag, Vec<Place<'_>>)> = BTreeMap::new();
    for (queue, at) in &found.queues {
        let (lag, queues) = topics.entry(&queue.topic).or_default();
        lag.add(at);
        queues.push((queue, at));
    }
    let dead = topic::dead_letter(name);
    let has_dead = visit.cluster.topics().await.list.iter().any(|topic| topic.name == dead);
    let body = html! {
        (troubles(&found.troubles))
        @if has_dead {
            p { a href=(link("/dead-letters", &[("group", name)])) { "Its dead letters" } }
        }
        (chart("Messages behind", &[(name, &visit.history.behind_of(name))]))
        h2 { "Topics" }
        @if topics.is_empty() { p .quiet { "It has consumed nothing." } }
        @for (topic, (lag, queues)) in &topics {
            details open[topics.len() <= 2 && queues.len() <= 16] {
                summary {
                    strong { (topic) } " behind by " (show::count(lag.messages))
                    ", consumed to " (show::wire_time(lag.consumed_to_ms))
                }
                p { a href=(link("/topic", &[("name", topic)])) { "The topic" } " · "
                    a href=(link("/group/reset", &[("group", name), ("topic", topic)])) {
                        "Let the group go on somewhere else" } }
                div .scroll { table {
                    thead { tr { th { "Broker:queue" } th .number { "Behind" } th .number { "Committed" }
                        th .number { "End" } th { "Consumed to" } } }
                    tbody { @for (queue, at) in queues { tr {
                        td { (queue.broker_name) ":" (queue.queue_id) }
                        td .number { (show::count((at.broker_offset - at.consumer_offset).max(0))) }
                        td .number { (show::count(at.consumer_offset)) }
                        td .number { (show::count(at.broker_offset)) }
                        td { (show::wire_time(at.last_timestamp)) }
                    } } }
                } }
            }
        }
        h2 { "Members" }
        (members(&found, is_complete))
    };
    Ok(Page::new(format!("Group {name}"), body).into())
}

fn members(found: &Found, is_complete: bool) -> Markup {
    html! {
        @if found.members.is_empty() {
            p .quiet { @if is_complete { "Nobody is connected." } @else { "None is known." } }
        } @else {
            div .scroll { table {
                thead { tr { th { "Client" } th { "Address" } th { "Language" } } }
                tbody { @for member in found.members.values() { tr {
                    td { (member.client_id) } td { code { (member.client_addr) } } td { (member.language) }
                } } }
            } }
            h3 { "What they want" }
            ul { @for (topic, wanted) in &found.wanted { li { (topic) ": " code { (wanted.sub_string) } } } }
        }
    }
}

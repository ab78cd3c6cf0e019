//! The consumption status of a message in each consumer group of its topic: consumed, pending,
//! filtered out, retried or dead-lettered.

use std::time::Duration;

use hotfire_client::{Client, ClientError, KeyQuery};
use maud::{Markup, html};
use message::{MessageExt, topic};
use protocol::body::SubscriptionData;

use crate::fields::link;
use crate::layout::troubles;
use crate::show;
use crate::visit::Visit;

/// The maximum number of consumer groups queried for one message.
const GROUPS_MAX: usize = 32;
/// The timeout for querying the status in all groups.
const PATIENCE: Duration = Duration::from_millis(1_500);

/// The status of a message in one consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Fate {
    Consumed,
    /// Not consumed yet. The value is the number of unconsumed messages ahead of it in the queue.
    Waits(i64),
    /// The message's tag does not match this subscription expression.
    Unwanted(String),
    Dead,
    Failed(u32),
    /// The broker has no committed offset for this group and queue.
    Unknown,
}

/// Renders a table with the message's status in each consumer group.
pub(super) async fn show(visit: &Visit, stored: &MessageExt) -> Markup {
    let brokers = visit.cluster.brokers().await;
    let store = stored.store_host.to_string();
    let same_name = brokers.list.iter().find(|broker| broker.address == store);
    let master = same_name.and_then(|at| brokers.masters().find(|it| it.name == at.name));
    let Some(master) = master.map(|master| master.address.clone()) else {
        return html! { p .quiet { "Unknown: no broker that is registered stored it." } };
    };
    let admin = visit.cluster.client.admin();
    let names = visit.cluster.ask(admin.groups_of_at(&master, &stored.message.topic)).await;
    let mut names = match names {
        Ok(names) => names,
        Err(cause) => return troubles([&format!("which groups there are is unknown: {cause}")]),
    };
    names.sort();
    let surplus = names.len().saturating_sub(GROUPS_MAX);
    names.truncate(GROUPS_MAX);
    let asked = visit.cluster.ask_all(names, PATIENCE, |client, group| {
        ask(client, group, master.clone(), stored.clone())
    });
    let fates = asked.await;
    html! {
        @if fates.is_empty() { p .quiet { "No group has consumed its topic." } } @else {
            div .scroll { table {
                thead { tr { th { "Group" } th { "What" } } }
                tbody { @for (group, fate) in &fates { tr {
                    td { a href=(link("/group", &[("name", group)])) { (group) } }
                    td { (words(group, fate)) }
                } } }
            } }
        }
        @if surplus > 0 { p .quiet { (surplus) " more groups are not shown." } }
    }
}

fn words(group: &str, fate: &Result<Fate, String>) -> Markup {
    html! { @match fate {
        Ok(Fate::Consumed) => "consumed, or skipped by a reset",
        Ok(Fate::Waits(0)) => "not consumed yet: it is next",
        Ok(Fate::Waits(before)) => { "not consumed yet: " (show::count(*before)) " before it in its queue" }
        Ok(Fate::Unwanted(wanted)) => { "passed over: the group wants " code { (wanted) } }
        Ok(Fate::Dead) => { "failed to the end: "
            a href=(link("/dead-letters", &[("group", group)])) { "a dead letter" } }
        Ok(Fate::Failed(times)) => { "failed " (times) " times, and was tried again" }
        Ok(Fate::Unknown) => "unknown: its members keep their own offsets",
        Err(cause) => { "unknown: " (cause) }
    } }
}

async fn ask(
    client: Client,
    group: String,
    master: String,
    stored: MessageExt,
) -> Result<Fate, ClientError> {
    let (admin, message) = (client.admin(), &stored.message);
    let progress = admin.progress_of_at(&master, &group, Some(&message.topic)).await?;
    let mut queues = progress.offset_table.iter();
    let at = queues.find(|(queue, _)| queue.queue_id == stored.queue_id).map(|(_, at)| at);
    let offset = i64::try_from(stored.queue_offset.0).unwrap_or(i64::MAX);
    let Some(committed) = at.map(|at| at.consumer_offset) else { return Ok(Fate::Unknown) };
    if committed <= offset {
        return Ok(Fate::Waits(offset - committed));
    }
    if let Some(id) = message.unique_key() {
        if !copies(&client, &topic::dead_letter(&group), id).await?.is_empty() {
            return Ok(Fate::Dead);
        }
        let retries = copies(&client, &topic::retry(&group), id).await?;
        if let Some(times) = retries.iter().map(|copy| copy.reconsume_times).max() {
            return Ok(Fate::Failed(times));
        }
    }
    let members = admin.members_at(&master, &group).await?;
    let wanted = members.and_then(|mut it| it.subscription_table.remove(&message.topic));
    Ok(match wanted.filter(|wanted| !wants(wanted, message.tags())) {
        Some(wanted) => Fate::Unwanted(wanted.sub_string),
        None => Fate::Consumed,
    })
}

/// Finds the messages with unique key `id` in a retry or dead-letter topic. Returns an empty list
/// if the topic does not exist.
async fn copies(client: &Client, topic: &str, id: &str) -> Result<Vec<MessageExt>, ClientError> {
    let query = KeyQuery {
        topic: topic.to_owned(),
        key: id.to_owned(),
        is_unique: true,
        count_max: 32,
        begin_ms: 0,
        end_ms: i64::MAX.unsigned_abs(),
    };
    match client.query_message(&query).await {
        Err(ClientError::TopicUnknown { .. }) => Ok(Vec::new()),
        found => found,
    }
}

/// Returns true if the subscription matches the tag. SQL92 filters are not evaluated and always
/// match.
fn wants(wanted: &SubscriptionData, tag: Option<&str>) -> bool {
    wanted.expression_type == SubscriptionData::SQL92
        || wanted.tags_set.is_empty()
        || tag.is_some_and(|tag| wanted.tags_set.contains(tag))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscription_matches_only_its_tags() {
        let wanted = |tags| SubscriptionData::for_tags("T", tags).expect("tags");
        assert!(wants(&wanted("*"), None) && wants(&wanted("A || B"), Some("B")));
        assert!(!wants(&wanted("A || B"), Some("C")) && !wants(&wanted("A"), None));
    }
}

//! The consumption status of a message in each consumer group of its topic: consumed, pending,
//! filtered out, retried or dead-lettered.

use std::time::Duration;

use hotfire_client::{Client, ClientError, KeyQuery};
use maud::{Markup, html};
use message::{MessageExt, topic};
use protocol::body::SubscriptionData;

use crate::context::RequestContext;
use crate::fields::link;
use crate::format;
use crate::layout::warnings;

/// The maximum number of consumer groups queried for one message.
const GROUPS_MAX: usize = 32;
/// The timeout for querying the status in all groups.
const QUERY_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The status of a message in one consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Status {
    Consumed,
    /// Not consumed yet. The value is the number of unconsumed messages ahead of it in the queue.
    Pending(i64),
    /// The message's tag does not match this subscription expression.
    Filtered(String),
    DeadLettered,
    Retried(u32),
    /// The broker has no committed offset for this group and queue.
    Unknown,
}

/// Renders a table with the message's status in each consumer group.
pub(super) async fn show(context: &RequestContext, stored: &MessageExt) -> Markup {
    let brokers = context.cluster.brokers().await;
    let store = stored.store_host.to_string();
    let same_name = brokers.list.iter().find(|broker| broker.address == store);
    let master = same_name.and_then(|at| brokers.masters().find(|it| it.name == at.name));
    let Some(master) = master.map(|master| master.address.clone()) else {
        return html! {
            p .quiet { "Unknown: the broker that stored this message, or its master, is not registered." }
        };
    };
    let admin = context.cluster.client.admin();
    let names = context.cluster.request(admin.groups_of_at(&master, &stored.message.topic)).await;
    let mut names = match names {
        Ok(names) => names,
        Err(cause) => return warnings([&format!("failed to list the consumer groups: {cause}")]),
    };
    names.sort();
    let omitted = names.len().saturating_sub(GROUPS_MAX);
    names.truncate(GROUPS_MAX);
    let request = context.cluster.query_all(names, QUERY_TIMEOUT, |client, group| {
        fetch_status(client, group, master.clone(), stored.clone())
    });
    let statuses = request.await;
    html! {
        @if statuses.is_empty() { p .quiet { "No consumer group has consumed this topic." } } @else {
            div .scroll { table {
                thead { tr { th { "Consumer group" } th { "Status" } } }
                tbody { @for (group, status) in &statuses { tr {
                    td { a href=(link("/group", &[("name", group)])) { (group) } }
                    td { (describe(group, status)) }
                } } }
            } }
        }
        @if omitted > 0 { p .quiet { (omitted) " more groups are not shown." } }
    }
}

fn describe(group: &str, status: &Result<Status, String>) -> Markup {
    html! { @match status {
        Ok(Status::Consumed) => "Consumed, or skipped by an offset reset",
        Ok(Status::Pending(0)) => "Not consumed yet: next in the queue",
        Ok(Status::Pending(before)) => { "Not consumed yet: " (format::count(*before)) " ahead in the queue" }
        Ok(Status::Filtered(subscription)) => {
            "Filtered out: the group subscribes to " code { (subscription) }
        }
        Ok(Status::DeadLettered) => { "Failed: moved to the "
            a href=(link("/dead-letters", &[("group", group)])) { "dead-letter queue" } }
        Ok(Status::Retried(times)) => {
            "Retried after " (format::quantity(u64::from(*times), "failed attempt"))
        }
        Ok(Status::Unknown) => "Unknown: the broker has no offset for this group and queue",
        Err(cause) => { "Unknown: " (cause) }
    } }
}

async fn fetch_status(
    client: Client,
    group: String,
    master: String,
    stored: MessageExt,
) -> Result<Status, ClientError> {
    let (admin, message) = (client.admin(), &stored.message);
    let progress = admin.progress_of_at(&master, &group, Some(&message.topic)).await?;
    let mut queues = progress.offset_table.iter();
    let at = queues.find(|(queue, _)| queue.queue_id == stored.queue_id).map(|(_, at)| at);
    let offset = i64::try_from(stored.queue_offset.0).unwrap_or(i64::MAX);
    let Some(committed) = at.map(|at| at.consumer_offset) else { return Ok(Status::Unknown) };
    if committed <= offset {
        return Ok(Status::Pending(offset - committed));
    }
    if let Some(id) = message.unique_key() {
        if !find_by_unique_key(&client, &topic::dead_letter(&group), id).await?.is_empty() {
            return Ok(Status::DeadLettered);
        }
        let retries = find_by_unique_key(&client, &topic::retry(&group), id).await?;
        if let Some(times) = retries.iter().map(|copy| copy.reconsume_times).max() {
            return Ok(Status::Retried(times));
        }
    }
    let consumers = admin.members_at(&master, &group).await?;
    let subscription = consumers.and_then(|mut it| it.subscription_table.remove(&message.topic));
    Ok(match subscription.filter(|subscription| !matches_tag(subscription, message.tags())) {
        Some(subscription) => Status::Filtered(subscription.sub_string),
        None => Status::Consumed,
    })
}

/// Finds the messages with unique key `id` in a retry or dead-letter topic. Returns an empty list
/// if the topic does not exist.
async fn find_by_unique_key(
    client: &Client,
    topic: &str,
    id: &str,
) -> Result<Vec<MessageExt>, ClientError> {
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
fn matches_tag(subscription: &SubscriptionData, tag: Option<&str>) -> bool {
    subscription.expression_type == SubscriptionData::SQL92
        || subscription.tags_set.is_empty()
        || tag.is_some_and(|tag| subscription.tags_set.contains(tag))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscription_matches_only_its_tags() {
        let subscription = |tags| SubscriptionData::for_tags("T", tags).expect("tags");
        assert!(
            matches_tag(&subscription("*"), None)
                && matches_tag(&subscription("A || B"), Some("B"))
        );
        assert!(
            !matches_tag(&subscription("A || B"), Some("C"))
                && !matches_tag(&subscription("A"), None)
        );
    }
}

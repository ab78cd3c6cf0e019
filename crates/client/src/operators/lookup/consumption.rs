//! The status of a message in one consumer group, derived from the group's offsets and leases, its
//! retry topics and its dead-letter topic.

use message::{Message, MessageExt, topic};
use protocol::body::{PopEvent, PopEventKind, PopHistory, PopStatus, SubscriptionData};

use super::brokers::Source;
use super::records::timer_due_ms;
use super::report::{Reason, Status};
use super::routing::{self, Routing, TRANSFERRED};
use crate::error::ClientError;

/// A message's status in one group, with the records from which it was derived.
pub(super) struct Consumption {
    pub(super) status: Status,
    /// The records in the group's retry topics and dead-letter topic, oldest first.
    pub(super) copies: Vec<MessageExt>,
    /// The POP events of the message and of its newest retry, or `None` if the group does not pop.
    pub(super) events: Option<Vec<PopEvent>>,
}

/// Returns the number of unconsumed messages before `record`, which is negative if the group's
/// offset has passed the record. Returns `None` if the broker has no offset for the record's queue.
async fn distance(
    source: Source<'_>,
    group: &str,
    record: &MessageExt,
) -> Result<Option<i64>, ClientError> {
    let stats = source
        .client
        .admin()
        .progress_of_at(source.address, group, Some(&record.message.topic))
        .await?;
    let queue = stats.offset_table.iter().find(|(queue, _)| queue.queue_id == record.queue_id);
    let offset = i64::try_from(record.queue_offset.0).unwrap_or(i64::MAX);
    Ok(queue.map(|(_, at)| offset - at.consumer_offset))
}

/// Returns the records of `stored` in the group's retry and dead-letter topics, oldest first.
async fn read_copies(
    source: Source<'_>,
    group: &str,
    stored: &MessageExt,
    may_pop: bool,
    routing: Option<&Routing>,
) -> Result<Vec<MessageExt>, ClientError> {
    let Some(id) = stored.message.unique_key() else { return Ok(Vec::new()) };
    let mut copies = source.find_by_id(&topic::retry(group), id).await?;
    if let Some(routing) = routing {
        copies.extend(routing.records(group, stored));
    } else {
        match source.find_by_id(&topic::pop_retry(group, &stored.message.topic), id).await {
            // An exact group rule does not cover this topic. Older brokers use it only for POP groups.
            Err(error) if error.is_denied() && !may_pop => {}
            result => copies.extend(result?),
        }
    }
    copies.extend(source.find_by_id(&topic::dead_letter(group), id).await?);
    // A resent dead letter has the ID of the first message, so exclude the earlier failures.
    copies.retain(|copy| copy.physical_offset > stored.physical_offset);
    copies.sort_by_key(|copy| copy.physical_offset);
    Ok(copies)
}

/// Returns the due time of a scheduled retry, or `None` if the broker does not list the retry.
async fn due_ms(source: Source<'_>, retry: &MessageExt) -> Option<u64> {
    match timer_due_ms(retry) {
        None => Some(source.list_delayed(retry).await.ok()?.messages.first()?.due_ms),
        known => known,
    }
}

/// Determines the status of the delivered message `stored`. `scheduled` is the newest retry of this
/// group in a delay topic.
pub(super) async fn fetch(
    source: Source<'_>,
    group: &str,
    stored: &MessageExt,
    scheduled: Option<&MessageExt>,
) -> Result<Consumption, ClientError> {
    let broker = source.client.inspect(source.address);
    let (popped, routing) = routing::fetch(source, group, stored).await?;
    let may_pop = popped.as_ref().is_none_or(|history| history.status != PopStatus::Unknown);
    let popped = popped.filter(|_| may_pop);
    let copies = read_copies(source, group, stored, may_pop, routing.as_ref()).await?;
    let routing = routing.unwrap_or_default();
    let newest = copies.last().map_or(stored.physical_offset, |copy| copy.physical_offset);
    let mut events = popped.as_ref().map(|history| history.events.clone());
    if let Some(reset) = routing.reset.as_ref().filter(|reset| !reset.events.is_empty()) {
        events.get_or_insert_default().splice(..0, reset.events.iter().cloned());
    }
    let scheduled = scheduled.filter(|retry| retry.physical_offset > newest);
    let status = match (scheduled, copies.last()) {
        (Some(retry), _) => {
            let next_retry_ms = due_ms(source, retry).await;
            Status::Retrying { failures: retry.reconsume_times, visible_in_ms: None, next_retry_ms }
        }
        (None, Some(copy)) if topic::is_dead_letter(&copy.message.topic) => {
            Status::DeadLettered { failures: copy.reconsume_times }
        }
        (None, Some(copy)) => {
            // A retried dead letter starts again at zero failures.
            let failures = copies.iter().map(|it| it.reconsume_times).max().unwrap_or(0);
            let retried = match routing.history_of(copy) {
                Some(history) => history,
                None => broker.pop_history(group, copy).await?.unwrap_or_default(),
            };
            let is_done = match retried.status {
                PopStatus::Unknown => matches!(distance(source, group, copy).await?, Some(..0)),
                status => status == PopStatus::Done,
            };
            // The broker drops a transfer whose filter has expired.
            let may_be_dropped = is_done
                && copy.message.properties.get(TRANSFERRED).is_some()
                && retried.events.iter().all(|event| event.kind != PopEventKind::Acknowledged)
                && rejecting_filter(source, group, stored, &routing).await?.is_some();
            let leased = lease_status(source, &retried);
            if !retried.events.is_empty() {
                events.get_or_insert_default().extend(retried.events);
            }
            match leased {
                Some(status) => status,
                None if may_be_dropped => Status::Unknown { reason: Reason::FiltersDiffer },
                None if is_done => Status::Retried { failures },
                None => Status::Retrying {
                    failures,
                    visible_in_ms: None,
                    next_retry_ms: Some(copy.store_timestamp),
                },
            }
        }
        (None, None) => first_delivery(source, group, stored, popped, &routing).await?,
    };
    Ok(Consumption { status, copies, events })
}

/// Returns the status of a popped message that still has a lease.
fn lease_status(source: Source<'_>, popped: &PopHistory) -> Option<Status> {
    let attempt = popped.deliveries?;
    let visible_in_ms = popped.visible_in_ms;
    // A message without an invisible time is ready for its retry.
    let next_retry_ms = source.client.0.clock.now_ms().checked_add(visible_in_ms.unwrap_or(0));
    Some(match popped.status {
        PopStatus::InFlight => {
            Status::InFlight { attempt, client: popped.client_id.clone(), visible_in_ms }
        }
        _ => Status::Retrying { failures: attempt, visible_in_ms, next_retry_ms },
    })
}

/// Returns the status of a message that has no record in a retry or dead-letter topic.
async fn first_delivery(
    source: Source<'_>,
    group: &str,
    stored: &MessageExt,
    popped: Option<PopHistory>,
    routing: &Routing,
) -> Result<Status, ClientError> {
    if let Some(status) = popped.as_ref().and_then(|history| lease_status(source, history)) {
        return Ok(status);
    }
    let before_reset = routing.reset.as_ref().and_then(|reset| reset.events.last());
    let last = popped.as_ref().and_then(|it| it.events.last()).or(before_reset);
    if let Some(last) = last.filter(|it| it.kind == PopEventKind::Acknowledged) {
        return Ok(match last.attempt.saturating_sub(1) {
            0 => Status::Consumed,
            failures => Status::Retried { failures },
        });
    }
    if let Some(subscription) = rejecting_filter(source, group, stored, routing).await? {
        return Ok(Status::Filtered { subscription });
    }
    let ahead = match popped {
        Some(popped) => Some(popped.ahead.map_or(-1, |ahead| ahead as i64)),
        None => distance(source, group, stored).await?,
    };
    Ok(match ahead {
        Some(ahead @ 0..) => Status::Pending { ahead },
        _ if routing.is_deferred => Status::Pending { ahead: 0 },
        // The broker does not record the filter with which a message was read.
        Some(_) if routing.rejecting > 0 => Status::Unknown { reason: Reason::FiltersDiffer },
        Some(_) => match routing.reset.as_ref().map(|reset| reset.at_ms) {
            Some(Some(reset_ms)) => Status::Skipped { reset_ms },
            Some(None) => Status::Unknown { reason: Reason::ResetUnknown },
            None => Status::Consumed,
        },
        None => Status::Unknown { reason: Reason::NoOffset },
    })
}

/// Returns a filter of the connected consumers if no filter of the group accepts the message.
async fn rejecting_filter(
    source: Source<'_>,
    group: &str,
    stored: &MessageExt,
    routing: &Routing,
) -> Result<Option<String>, ClientError> {
    if routing.accepting > 0 {
        return Ok(None);
    }
    let consumers = source.client.admin().members_at(source.address, group).await?;
    let listed = consumers.and_then(|mut all| all.subscription_table.remove(&stored.message.topic));
    let rejecting = listed.filter(|subscription| !is_match(subscription, &stored.message));
    Ok(rejecting.map(|subscription| subscription.sub_string))
}

/// Returns true if the subscription's tags or SQL92 filter accept the message.
fn is_match(subscription: &SubscriptionData, message: &Message) -> bool {
    if subscription.expression_type == SubscriptionData::SQL92 {
        let expression = filter::Expression::parse(&subscription.sub_string).ok();
        return expression.is_none_or(|it| it.matches(|name| message.properties.get(name)));
    }
    let tags = &subscription.tags_set;
    tags.is_empty() || message.tags().is_some_and(|tag| tags.contains(tag))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscription_matches_by_tag_or_sql() {
        let tags = |tags| SubscriptionData::for_tags("T", tags).expect("tags");
        let sql = |text: &str| SubscriptionData {
            expression_type: SubscriptionData::SQL92.to_owned(),
            sub_string: text.to_owned(),
            ..SubscriptionData::default()
        };
        let message = Message::new("T", "").with_tags("B").with_property("price", "7");
        let subscriptions =
            [tags("*"), tags("A || B"), sql("price > 5"), tags("A"), sql("price > 9")];
        assert_eq!(
            subscriptions.map(|it| is_match(&it, &message)),
            [true, true, true, false, false]
        );
    }
}

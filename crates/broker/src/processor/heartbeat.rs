//! Group membership requests: HEART_BEAT (34) and UNREGISTER_CLIENT (35).

use protocol::RemotingCommand;
use protocol::body::{ConsumerData, HeartbeatData, SubscriptionData};
use remoting::Connection;

use super::answer::{Answer, success};
use crate::consumers::{Conflict, Heartbeat, Manner, Subscription};
use crate::peer::Software;
use crate::refusal::Refusal;
use crate::state::State;
use crate::subscription::{Filter, TagFilter, is_tag_type};
use crate::undecided::steady_ms;

/// The response field that makes a 5.x client resend its subscriptions.
const SUBSCRIPTIONS_WANTED: &str = "IS_SUB_CHANGE";

/// Registers the client in its groups, creates missing groups and retry topics, and notifies the
/// groups whose membership changed.
pub(crate) async fn serve(
    state: &State,
    connection: &Connection,
    request: &RemotingCommand,
) -> Answer {
    let data = HeartbeatData::decode(&request.body)?;
    let now = state.clock.monotonic();
    let client = (&*data.client_id, Software::of(request));
    for producer in &data.producer_data_set {
        let group = &producer.group_name;
        state.members.producers().heartbeat(group, connection.id(), client, now);
        state.transactions.producer_came(&producer.group_name, steady_ms(&state.clock));
    }
    let mut subscriptions_unknown = false;
    let mut refused = None;
    for consumer in data.consumer_data_set {
        match register(state, connection, client, consumer, data.without_sub).await {
            Ok(unknown) => subscriptions_unknown |= unknown,
            // Keep registering the client in its other groups.
            Err(refusal) => refused = refused.or(Some(refusal)),
        }
    }
    // If the connection closed during an await, its cleanup ran before this heartbeat registered
    // it.
    if connection.is_closed() {
        state.forget_members(connection.id());
    }
    if let Some(refusal) = refused {
        return Err(refusal);
    }
    let mut reply = success(request);
    if subscriptions_unknown {
        reply.ext_fields.insert(SUBSCRIPTIONS_WANTED, "true");
    }
    Ok(reply.into())
}

/// Registers a client in one consumer group. Returns true if the client must resend its
/// subscriptions.
async fn register(
    state: &State,
    connection: &Connection,
    (client, software): (&str, Software),
    consumer: ConsumerData,
    without_subscriptions: bool,
) -> Result<bool, Refusal> {
    let name = &consumer.group_name;
    let Some(group) = state.tables.group_or_default(name).await? else {
        tracing::warn!(group = name, client, "unknown group: heartbeat skipped");
        return Ok(false);
    };
    state.tables.retry_topic(&group, consumer.unit_mode).await?;
    let data = consumer.subscription_data_set.into_iter();
    let subscriptions = data.map(|data| (data.topic.clone(), subscription(state, name, data)));
    let beat = Heartbeat {
        group: name,
        connection: connection.id(),
        client,
        software,
        manner: Manner {
            consume_type: consumer.consume_type,
            message_model: consumer.message_model,
            consume_from_where: consumer.consume_from_where,
        },
        subscriptions: (!without_subscriptions).then(|| subscriptions.collect()),
    };
    let heard = state.members.consumers().heartbeat(beat, state.clock.monotonic());
    if heard.changed {
        state.notify_changed(name);
    }
    if let Some(conflict) = heard.conflict {
        warn(name, client, &conflict);
    }
    Ok(heard.subscriptions_unknown)
}

/// Logs a subscription conflict between two consumers of a group.
fn warn(group: &str, client: &str, conflict: &Conflict) {
    let nothing = || "nothing".to_owned();
    tracing::warn!(
        group,
        client,
        other = conflict.other,
        topic = conflict.topic,
        wants = conflict.wants.clone().unwrap_or_else(nothing),
        other_wants = conflict.other_wants.clone().unwrap_or_else(nothing),
        "members of one consumer group have different subscriptions, so each misses messages; \
         give every service a group of its own"
    );
}

/// Builds a subscription from heartbeat data. An unchanged SQL92 expression reuses its compiled
/// filter.
fn subscription(state: &State, group: &str, data: SubscriptionData) -> Subscription {
    if is_tag_type(Some(&data.expression_type)) {
        let (codes, tags) = (data.code_set.clone(), data.tags_set.clone());
        let filter = TagFilter::of_subscription(&data.sub_string, codes, tags);
        return Subscription { data, filter: Some(Filter::Tags(filter)) };
    }
    let mut subscription = Subscription { data, filter: None };
    let held = state.members.consumers().subscription(group, &subscription.data.topic);
    subscription.filter = match held.filter(|held| held.says_the_same(&subscription)) {
        Some(held) => held.filter.clone(),
        None => {
            let SubscriptionData { expression_type, sub_string, topic, .. } = &subscription.data;
            let filter = Filter::parse(Some(expression_type), sub_string);
            let warn = |refusal: &Refusal| {
                tracing::warn!(
                    group,
                    topic,
                    why = refusal.remark,
                    "a subscription selects nothing"
                );
            };
            filter.inspect_err(warn).ok()
        }
    };
    subscription
}

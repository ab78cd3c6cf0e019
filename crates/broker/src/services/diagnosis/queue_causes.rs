//! Determines why a group is stalled in one queue.

use std::collections::BTreeMap;
use std::time::Duration;

use message::record::View;
use message::{QueueOffset, message_id, property};
use protocol::body::GroupFinding;
use state::{Phase, PopState};
use store::{GetRequest, OnLoss};

use crate::base::Limits;
use crate::base::counters::group_events::QueueName;
use crate::base::properties::text_of;
use crate::log::Replica;
use crate::log::history::History;
use crate::services::diagnosis::stalls::{Position, Positions};
use crate::services::diagnosis::subject::{NAMES_MAX, Subject, finding, word};
use crate::services::pop::foreign::is_unclaimed;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    OrderedMessage,
    Listener,
    LeaseLimit,
    Filter,
    AbandonedLock,
    Unread,
    Offline,
}

struct Stall<'a> {
    queue: &'a QueueName,
    position: Position,
    owner: Option<String>,
}

/// Returns the findings for the stalled queues. For each cause, they name only the longest stalls.
pub(super) fn collect(
    subject: &Subject<'_>,
    positions: &Positions,
    is_offline: bool,
) -> Vec<GroupFinding> {
    let state = subject.pulls.state();
    let locks = state
        .locks
        .of(subject.name)
        .map(|((topic, _, id), owner)| ((topic.clone(), *id), owner.to_string()));
    let locks: BTreeMap<QueueName, String> = locks.collect();
    let mut by_cause = BTreeMap::<Cause, Vec<Stall<'_>>>::new();
    for (queue, position) in positions {
        let found = match state.offsets.pop_state(&queue.0, subject.name, queue.1) {
            _ if is_offline => Some((Cause::Offline, None)),
            _ if subject.now.since(position.since) < subject.stall_time => None,
            _ if subject.events.blocked.get(queue) == Some(&position.head)
                && position.delivered == position.head =>
            {
                Some((Cause::Filter, puller(subject, queue).map(|(client, _)| client)))
            }
            Some(popped) if puller(subject, queue).is_none() => {
                of_pops(subject, queue, position, popped)
            }
            _ => Some(of_pulls(subject, queue, position, locks.get(queue))),
        };
        if let Some((cause, owner)) = found {
            by_cause.entry(cause).or_default().push(Stall { queue, position: *position, owner });
        }
    }
    let mut findings = Vec::new();
    for (cause, mut stalls) in by_cause {
        stalls.sort_by_key(|stall| stall.position.since);
        let count = stalls.len();
        let shown = if is_offline { 1 } else { NAMES_MAX };
        for stall in stalls.into_iter().take(shown) {
            let mut found = describe(subject, cause, stall);
            if count > shown {
                found.detail += &format!(" (one of {count} such queues)");
            }
            findings.push(found);
        }
    }
    findings
}

/// Returns the connected client that last pulled the queue, and the time since then.
fn puller(subject: &Subject<'_>, (topic, id): &QueueName) -> Option<(String, Duration)> {
    let clients = &subject.pulls.clients;
    let pull = *clients.consumers().subscribers(subject.name, topic)?.pulls.get(id)?;
    let client = clients.consumers().client_on(subject.name, pull.connection);
    let name = client.unwrap_or_else(|| clients.address(pull.connection));
    (!name.is_empty()).then(|| (name, subject.now.since(pull.at)))
}

fn of_pulls(
    subject: &Subject<'_>,
    queue: &QueueName,
    position: &Position,
    lock: Option<&String>,
) -> (Cause, Option<String>) {
    if let Some(owner) = lock {
        let is_connected = subject
            .pulls
            .clients
            .consumers()
            .group(subject.name)
            .is_some_and(|all| all.of_client(owner).is_some());
        return (
            if is_connected { Cause::OrderedMessage } else { Cause::AbandonedLock },
            Some(owner.clone()),
        );
    }
    match puller(subject, queue) {
        Some((client, idle)) if position.delivered > position.head || idle < subject.stall_time => {
            (Cause::Listener, Some(client))
        }
        _ => (Cause::Unread, None),
    }
}

/// Returns `None` if the oldest message only waits for its retry while later messages are consumed.
fn of_pops(
    subject: &Subject<'_>,
    queue: &QueueName,
    position: &Position,
    popped: &PopState,
) -> Option<(Cause, Option<String>)> {
    let is_stopped = subject.now.since(position.delivered_since) >= subject.stall_time;
    let Some((_, lease)) = popped.leases.first() else { return Some((Cause::Unread, None)) };
    let owner = popped.consumers.get(&lease.holder.consumer).cloned();
    let poppers = subject.pulls.filters.poppers.lock();
    let poppers = poppers.get(subject.name, &queue.0).map(|poppers| &poppers.by_name);
    let is_ordered = poppers.map_or(subject.config.consume_message_orderly, |all| {
        all.values().any(|popper| popper.is_ordered)
    });
    let held = Duration::from_millis(subject.pulls.clock.now_ms().saturating_sub(lease.since_ms));
    let is_visible = held.as_millis() >= u128::from(lease.invisible_ms);
    Some(match lease.holder.phase {
        _ if is_unclaimed(&lease) => (Cause::Filter, None),
        _ if is_visible
            && subject.events.blocked.get(queue) == Some(&position.head)
            && subject.pulls.filters.is_stored(subject.name, &queue.0) =>
        {
            (Cause::Filter, None)
        }
        _ if is_ordered => (Cause::OrderedMessage, owner),
        Phase::Renewed if held >= subject.stall_time => (Cause::Listener, owner),
        _ if !is_stopped => return None,
        _ if popped.leases.size() >= Limits::current().pop_leases_max => (Cause::LeaseLimit, owner),
        Phase::Fixed if !is_visible => (Cause::Listener, owner),
        _ => (Cause::Unread, None),
    })
}

fn describe(subject: &Subject<'_>, cause: Cause, stall: Stall<'_>) -> GroupFinding {
    let Stall { queue: (topic, id), position, owner } = stall;
    let group = word(subject.name);
    let client = owner.as_deref().unwrap_or("a consumer");
    let skip = format!(
        "hotfire group reset {group} -t {} --queue {}:{id} --offset {}",
        word(topic),
        subject.pulls.name,
        position.head + 1
    );
    let (kind, reason, fix) = match cause {
        Cause::OrderedMessage => (
            "queue-blocked-by-message",
            format!("the ordered listener of {client} fails or hangs on that message"),
            format!("correct the listener, or skip the message with `{skip}`"),
        ),
        Cause::Listener => (
            "listener-hung",
            format!("{client} has received that message, but has neither completed nor failed it"),
            "take a thread dump of that consumer, and restart it".to_owned(),
        ),
        Cause::LeaseLimit => (
            "listener-hung",
            "the queue has reached its limit of unacknowledged messages".to_owned(),
            "correct the consumers, so that they acknowledge their messages".to_owned(),
        ),
        Cause::Filter => (
            "queue-blocked-by-filter",
            "that message waits for a consumer with another filter".to_owned(),
            format!("complete or roll back the release; `hotfire group update {group} --on-mismatch skip` discards such messages"),
        ),
        Cause::AbandonedLock => (
            "queue-without-owner",
            format!("{client} has locked it, but is not connected"),
            "stop that consumer if it still runs, and wait for its lock to expire".to_owned(),
        ),
        Cause::Unread => (
            "queue-without-owner",
            "no connected consumer reads it".to_owned(),
            "give all consumers the same topics, the same allocation strategy and unique client IDs, and restart those that hang".to_owned(),
        ),
        Cause::Offline => (
            "queue-without-owner",
            "the group has no connected consumer".to_owned(),
            "start a consumer, or delete the group if it is retired".to_owned(),
        ),
    };
    let mut found = finding(
        kind,
        format!(
            "queue {id} of {topic} does not advance from offset {}, because {reason}",
            position.head
        ),
        fix,
    );
    found.topic = Some(topic.clone());
    found.queue_id = Some(*id);
    found.offset = Some(position.head);
    found.owner = owner;
    found
}

/// Adds the ID and the age of the message that a finding names. Returns `None` if they are unknown.
pub(super) async fn add_message(
    replica: &Replica,
    history: History<'_>,
    found: &mut GroupFinding,
) -> Option<()> {
    let queue = replica.store.find_queue(found.topic.as_ref()?, found.queue_id?)?;
    let from = QueueOffset(found.offset?);
    let request = GetRequest { queue: &queue, from, count_max: 1, bytes_max: 1, filter: &|_| true };
    let read = history.get(&request, None, OnLoss::Stop).await.ok()?;
    let view = View::parse(read.messages.first()?).ok().filter(|view| view.queue_offset == from)?;
    let id = text_of(&view, property::UNIQ_KEY)
        .map_or_else(|| message_id::encode(view.store_host, view.physical_offset), str::to_owned);
    let age_ms = replica.clock.now_ms().saturating_sub(view.store_timestamp);
    found.detail += &format!("; the message is {id}, stored {} s ago", age_ms / 1_000);
    found.message_id = Some(id);
    found.age_ms = Some(age_ms);
    Some(())
}

//! Finds the problems that concern a group as a whole.

use std::collections::BTreeMap;
use std::time::Duration;

use message::{permission, topic};
use protocol::body::{ConsumeType, GroupFinding, OnMismatch};
use state::{Skip, queue_key};

use crate::base::counters::group_events::{Hindrance, QueueName};
use crate::services::consume::skip_log::SKIPPED_TIME;
use crate::services::diagnosis::subject::{NAMES_MAX, Subject, finding, list, word};

/// The time for which a denied or delayed request is reported.
const HINDRANCE_TIME: Duration = Duration::from_secs(60);

/// The time for which dropped messages are reported. A release that removes a tag also drops some.
const DROPPED_TIME: Duration = Duration::from_secs(3_600);

/// The number of characters of a filter in a description.
const EXPRESSION_LEN_MAX: usize = 80;

/// Returns the findings for a group or a topic that an operator has closed to reads.
pub(super) fn pauses(subject: &Subject<'_>) -> Vec<GroupFinding> {
    let paused = |detail, fix| finding("group-paused", detail, fix);
    if !subject.config.consume_enable {
        let fix = format!("run `hotfire group update {} --enabled`", word(subject.name));
        return vec![paused(
            "the group is paused, so the broker rejects its reads".to_owned(),
            fix,
        )];
    }
    // Another broker may have other permissions, for example while it is drained.
    let broker = word(&subject.pulls.name);
    if !permission::is_readable(subject.pulls.config().permission) {
        let fix = format!("run `hotfire broker config --broker {broker} brokerPermission=6`");
        return vec![paused("the broker is not readable".to_owned(), fix)];
    }
    let is_closed = |name: &&String| {
        subject.pulls.tables.topic(name).is_some_and(|config| !permission::is_readable(config.perm))
    };
    let describe = |name: &String| {
        let config = subject.pulls.tables.topic(name);
        let is_writable = config.is_some_and(|config| permission::is_writable(config.perm));
        let letters = if is_writable { "rw" } else { "r" };
        let fix = format!(
            "run `hotfire topic update {} --broker {broker} --permission {letters}`",
            word(name)
        );
        let mut found = paused(format!("the topic {name} is not readable"), fix);
        found.topic = Some(name.clone());
        found
    };
    subject.topics.iter().filter(is_closed).map(describe).collect()
}

/// Returns the findings for the FIFO topics that gRPC consumers of an unordered group receive.
/// Remoting consumers choose their order themselves.
pub(super) fn lost_order(subject: &Subject<'_>) -> Vec<GroupFinding> {
    let mode = subject.pulls.clients.consumers().consume_mode(subject.name);
    let has_grpc_consumers = mode.is_some_and(|mode| mode.consume_type == ConsumeType::Pop);
    if subject.config.consume_message_orderly || !has_grpc_consumers {
        return Vec::new();
    }
    let is_fifo =
        |name: &&String| subject.pulls.tables.topic(name).is_some_and(|config| config.is_fifo());
    let describe = |name: &String| {
        let detail = format!(
            "{name} is a FIFO topic, but the group is not ordered, so its gRPC consumers receive \
             the messages out of order"
        );
        let fix = format!(
            "run `hotfire group update {} --ordered`, and restart the consumers",
            word(subject.name)
        );
        let mut found = finding("group-unordered", detail, fix);
        found.topic = Some(name.clone());
        found
    };
    subject.topics.iter().filter(is_fifo).map(describe).take(NAMES_MAX).collect()
}

/// Returns the findings for recently denied or delayed requests.
pub(super) fn hindrances(subject: &Subject<'_>) -> Vec<GroupFinding> {
    let fix = "raise the quota with `hotfire quota set`, or let the consumers read less";
    let throttled = if_recent(subject, subject.events.throttled.as_ref(), "group-throttled", fix);
    denial(subject).into_iter().chain(throttled).collect()
}

/// Returns the finding for a recently denied request.
pub(super) fn denial(subject: &Subject<'_>) -> Option<GroupFinding> {
    let fix = "correct the consumer's key, or allow its account Sub on the group and the topic";
    if_recent(subject, subject.events.denied.as_ref(), "group-denied", fix)
}

fn if_recent(
    subject: &Subject<'_>,
    hindrance: Option<&Hindrance>,
    kind: &str,
    fix: &str,
) -> Option<GroupFinding> {
    let recent = hindrance.filter(|hindrance| subject.now.since(hindrance.at) < HINDRANCE_TIME)?;
    Some(finding(kind, recent.cause.clone(), fix.to_owned()))
}

/// Returns the findings for the topics in which the consumers differ.
pub(super) fn differences(subject: &Subject<'_>) -> Vec<GroupFinding> {
    let describe = |name: &String| {
        let detail = different_filters(subject, name)
            .or_else(|| non_subscribers(subject, name))
            .or_else(|| broadcasters(subject, name))?;
        let fix = "complete or roll back the release, or use a separate group for each service";
        let mut found = finding("subscriptions-differ", detail, fix.to_owned());
        found.topic = Some(name.clone());
        Some(found)
    };
    let is_served =
        |name: &&String| !topic::is_retry(name) && subject.pulls.tables.topic(name).is_some();
    subject.topics.iter().filter(is_served).filter_map(describe).take(NAMES_MAX).collect()
}

fn different_filters(subject: &Subject<'_>, name: &str) -> Option<String> {
    let connected = Some(subject.pulls.filters.connected(subject.name, name, NAMES_MAX + 1))
        .filter(|all| all.len() > 1)?;
    let uses = connected.iter().map(|(filter, clients)| {
        format!("{:.EXPRESSION_LEN_MAX$} ({})", filter.to_string(), list(clients))
    });
    let effect = if OnMismatch::of(&subject.config) == OnMismatch::Skip {
        "; each skips the messages of the others, because on-mismatch is skip"
    } else if !subject.pulls.filters.is_stored(subject.name, name) {
        "; each skips the messages of the others until all replicas run this version"
    } else {
        ""
    };
    Some(format!(
        "the consumers have different filters for {name}: {}{effect}",
        list(&Vec::from_iter(uses))
    ))
}

fn non_subscribers(subject: &Subject<'_>, name: &str) -> Option<String> {
    let consumers = subject.pulls.clients.consumers();
    consumers.subscribers(subject.name, name)?;
    let members = consumers.group(subject.name)?;
    let current = members.all().values().filter_map(|member| members.of_client(&member.client));
    let others =
        current.filter(|member| !member.versions.is_empty() && !member.versions.contains_key(name));
    let others = list(others.map(|member| &member.client));
    (!others.is_empty()).then(|| format!("only some consumers subscribe to {name}, so any of its queues that are assigned to {others} are not read"))
}

fn broadcasters(subject: &Subject<'_>, name: &str) -> Option<String> {
    let consumers = subject.pulls.clients.consumers();
    let members = consumers.group(subject.name).filter(|members| members.broadcasting > 0)?;
    let names = list(
        members.all().values().filter(|member| member.is_broadcasting).map(|member| &member.client),
    );
    Some(format!(
        "{names} read {name} in broadcasting mode, but the other consumers share its queues with them"
    ))
}

/// Returns the finding for recently dropped messages.
pub(super) fn drops(subject: &Subject<'_>) -> Option<GroupFinding> {
    let (at, born_ms) = subject.events.dropped?;
    if subject.now.since(at) >= DROPPED_TIME {
        subject.pulls.machine.group_events.update(subject.name, |events| events.dropped = None);
        return None;
    }
    let detail =
        "waiting messages were dropped, because their filter had no consumer for two minutes";
    let minutes = subject.pulls.clock.now_ms().saturating_sub(born_ms) / 60_000 + 5;
    let topics = Vec::from_iter(subject.topics.iter().filter(|name| !topic::is_retry(name)));
    let topic = if let [only] = topics[..] { word(only) } else { "TOPIC".to_owned() };
    let fix = format!(
        "if they are needed, start that consumer and run `hotfire group reset {} -t {topic} --to {minutes}m`",
        word(subject.name)
    );
    Some(finding("messages-dropped", detail.to_owned(), fix))
}

/// Returns a finding for a consumer that does not complete a direct delivery.
pub(super) fn hung_delivery(subject: &Subject<'_>) -> Option<GroupFinding> {
    let consumers = subject.pulls.clients.consumers();
    let calls = subject.events.direct.iter();
    let client = calls
        .filter(|(_, sent)| subject.now.since(**sent) >= subject.stall_time)
        .find_map(|(connection, _)| consumers.client_on(subject.name, *connection))?;
    let detail = format!(
        "{client} has received a transferred message, but has neither completed nor failed it"
    );
    let fix = "take a thread dump of that consumer, and restart it".to_owned();
    let mut found = finding("listener-hung", detail, fix);
    found.owner = Some(client);
    Some(found)
}

pub(super) fn duplicates(subject: &Subject<'_>) -> Vec<GroupFinding> {
    let clients = &subject.pulls.clients;
    let duplicates = clients.consumers().group(subject.name).map(|members| members.duplicates());
    let describe = |(client, connections): (String, Vec<u64>)| {
        let addresses =
            list(&Vec::from_iter(connections.into_iter().map(|id| clients.address(id))));
        let detail = format!(
            "the consumers at {addresses} share the client ID {client}, so they read the same queues"
        );
        let mut found = finding(
            "duplicate-client-id",
            detail,
            "give each process a unique instance name".to_owned(),
        );
        found.owner = Some(client);
        found
    };
    duplicates.into_iter().flatten().take(NAMES_MAX).map(describe).collect()
}

/// Returns the skips that only this replica knows, and forgets the outdated ones.
fn local_skips(subject: &Subject<'_>) -> BTreeMap<QueueName, Skip> {
    let Subject { pulls, name, now, .. } = *subject;
    let mut current = BTreeMap::new();
    for (queue @ (topic, id), skipped) in &subject.events.skipped {
        let (key, _) = queue_key(topic, name, 0);
        let is_deleted = pulls.machine.offset(topic, name, *id as i32).is_none()
            && pulls.state().offsets.fences.rejects(&key, skipped.position);
        let is_obsolete = pulls.filters.is_obsolete(name, topic);
        if is_obsolete || is_deleted || now.since(skipped.at) >= SKIPPED_TIME {
            pulls.machine.group_events.update(name, |events| _ = events.skipped.remove(queue));
        } else {
            current.insert(queue.clone(), skipped.skip);
        }
    }
    current
}

/// Returns a finding for each queue with skipped messages. Only the leader reports replicated skips.
pub(super) fn skips(subject: &Subject<'_>) -> Vec<GroupFinding> {
    let Subject { pulls, name, .. } = *subject;
    let mut all = local_skips(subject);
    let stored = pulls.state().skips.clone();
    for (topic, _) in stored.keys().filter(|(_, group)| *group == name && pulls.is_leader()) {
        for (id, skip) in stored.of(topic, name) {
            let known = all.entry((topic.to_owned(), id as u32)).or_insert(skip);
            *known = skip.merged(Some(*known));
        }
    }
    let mut findings = Vec::new();
    for ((topic, id), skipped) in &all {
        let mut detail = format!(
            "the reader of queue {id} of {topic} has skipped messages for another consumer, starting at offset {}",
            skipped.first
        );
        let queue = pulls.store.find_queue(topic, *id);
        let oldest = queue.map(|queue| pulls.history().first_offset(&queue));
        let target = match oldest.filter(|oldest| *oldest > skipped.first) {
            Some(oldest) => {
                detail = format!(
                    "{detail}; the messages before offset {oldest} are deleted and cannot be recovered"
                );
                "--to first".to_owned()
            }
            None => format!("--offset {}", skipped.first),
        };
        let group = word(name);
        let fix = format!(
            "run `hotfire group update {group} --on-mismatch wait`, and then `hotfire group reset {group} -t {} --queue {}:{id} {target}`",
            word(topic),
            pulls.name
        );
        let mut found = finding("messages-skipped", detail, fix);
        found.topic = Some(topic.clone());
        found.queue_id = Some(*id);
        found.offset = Some(skipped.first);
        findings.push(found);
    }
    findings
}

//! A group receives every record of the complete log that matches its subscription, whether a
//! send, a delayed delivery, a transaction commit or a retry created the record.

use std::collections::{BTreeMap, BTreeSet};

use crate::disk::{Record, Waiting};
use crate::fault_free::Faults;
use crate::history::{Event, Sent, What};
use crate::identity::Identity;
use crate::invariant::{Claim, Found, Rule};
use crate::model::{Log, Model, Written};
use crate::world::SETTLE_MS;

pub(super) const RULES: &[Rule] = &[
    Rule(&AT_LEAST_ONCE, every_message_is_processed),
    Rule(&COMMIT, commit_skips_no_message),
    Rule(&RETRY, retry_is_stored),
    Rule(&LEASE, leased_message_is_resolved),
];

/// The event index and the tags of a subscription.
type Subscription<'a> = (usize, &'a Option<Vec<String>>);

/// The subscriptions of all groups, and the messages that the groups have finished so far.
#[derive(Default)]
pub(super) struct Groups<'a> {
    /// The first subscription, by group and topic.
    subscriptions: BTreeMap<(&'a str, &'a str), Subscription<'a>>,
    processed: BTreeSet<(&'a str, Identity)>,
    /// The group, message, topic and queue offset of each record that was sent back for a retry.
    sent_back: BTreeSet<(&'a str, Identity, &'a str, u64)>,
}

impl<'a> Groups<'a> {
    pub(super) fn apply(&mut self, event: &'a Event) {
        match &event.what {
            What::Subscribed { group, topic, tags } => {
                self.subscriptions.entry((group, topic)).or_insert((event.index, tags));
            }
            What::Unsubscribed { group, topic } => _ = self.subscriptions.remove(&(group, topic)),
            What::Processed { group, id, .. } => _ = self.processed.insert((group, *id)),
            What::HandedBack { group, queue, offset, id } => {
                self.sent_back.insert((group, *id, &queue.topic, offset.0));
            }
            _ => {}
        }
    }

    /// Checks that every group for which a record is meant had finished the record at `at_ms`.
    pub(super) fn check_finished(
        &self,
        (model, log): (&'a Model<'_>, &Log<'_>),
        written: &Written,
        at_ms: u64,
        found: &mut Found,
    ) {
        for group in BTreeSet::from_iter(self.subscriptions.keys().map(|(group, _)| *group)) {
            let Some(sent) = self.send_for(model, group, &written.record) else { continue };
            let is_finished = self.is_finished((model, log), (group, sent.id), written, at_ms);
            found.check(is_finished, sent.indices(), || {
                format!("{group} never processed {} in {}", sent.id, written.record.topic)
            });
        }
    }

    /// Returns the send of `record` if the record is meant for `group`.
    fn send_for(&self, model: &'a Model<'_>, group: &str, record: &Record) -> Option<&'a Sent> {
        let sent = model.history.sent(record.id?)?;
        let (subscribed, tags) = self.subscriptions.get(&(group, &sent.topic))?;
        let has_tag =
            tags.as_ref().is_none_or(|tags| sent.tag.as_ref().is_some_and(|it| tags.contains(it)));
        let is_original = record.topic == sent.topic && sent.started > *subscribed && has_tag;
        (is_original || record.topic.strip_prefix("%RETRY%") == Some(group)).then_some(sent)
    }

    /// Returns true if `group` no longer has to process a record of message `id` at `at_ms`.
    fn is_finished(
        &self,
        (model, log): (&Model<'_>, &Log<'_>),
        (group, id): (&str, Identity),
        written: &Written,
        at_ms: u64,
    ) -> bool {
        let (topic, offset) = (written.record.topic.as_str(), written.record.queue_offset);
        self.processed.contains(&(group, id))
            || self.sent_back.contains(&(group, id, topic, offset))
            || log.records_of(id).any(|it| it.record.topic.strip_prefix("%DLQ%") == Some(group))
            || log.is_trimmed(written, at_ms)
            || model.history.is_reset_past(group, (topic, written.record.queue_id), offset)
    }
}

const AT_LEAST_ONCE: Claim = Claim {
    id: "C3",
    sentence: "When the groups have drained, each has processed or sent back every matching \
               message in the log that was sent after it subscribed.",
    source: "at-least-once delivery; Jepsen's unseen; RocketMQ #7927, #8158",
    limits: "Retention and offset resets release a group from a message.",
};

fn every_message_is_processed(model: &Model<'_>, found: &mut Found) {
    let mut groups = Groups::default();
    model.history.events().iter().for_each(|event| groups.apply(event));
    for log in model.logs.iter().filter(|log| log.is_available()) {
        for written in
            log.queues.values().flatten().filter(|it| it.at_ms() + SETTLE_MS < model.drained_ms)
        {
            groups.check_finished((model, log), written, model.drained_ms, found);
        }
    }
}

const COMMIT: Claim = Claim {
    id: "C2",
    sentence: "A group never commits past a matching message that it has neither processed nor \
               sent back for retry.",
    source: "the lowest in-flight offset is the upper bound for a commit",
    limits: "Has the limits of C3, but also covers messages that retention deletes later. A \
             consumer can commit its offset from a lost tail until the broker moves it back.",
};

fn commit_skips_no_message(model: &Model<'_>, found: &mut Found) {
    let (mut groups, mut checked) = (Groups::default(), BTreeMap::new());
    for event in model.history.events() {
        groups.apply(event);
        let What::Committed { group, queue, offset } = &event.what else { continue };
        let (log, count) =
            (model.log(&queue.broker_name), checked.entry((group, queue)).or_insert(0));
        for written in
            log.queue(queue)[*count..].iter().take_while(|it| it.record.queue_offset < offset.0)
        {
            *count += 1;
            let Some(sent) = groups.send_for(model, group, &written.record) else { continue };
            let is_finished =
                groups.is_finished((model, log), (group, sent.id), written, event.at_ms)
                    || log.replaces_visible(written);
            found.check(is_finished, [sent.started, event.index], || {
                format!(
                    "{group} committed offset {offset} of {queue}, past the unprocessed {}",
                    sent.id
                )
            });
        }
    }
}

const RETRY: Claim = Claim {
    id: "R7",
    sentence: "A message that a group sent back has a retry or a dead letter in a log.",
    source: "internals.md §11.1; a client that treats every response as a success loses the message",
    limits: "Y7, Y8 and C3 check that the retry is delivered.",
};

fn retry_is_stored(model: &Model<'_>, found: &mut Found) {
    let mut failed_ms = BTreeMap::new();
    for event in model.history.events() {
        if let What::Delivered { group, seen, .. } = &event.what {
            failed_ms.entry((group, seen.id, seen.offset)).or_insert(event.at_ms);
        }
        let What::HandedBack { group, id, offset, .. } = &event.what else { continue };
        let from_ms = failed_ms.get(&(group, Some(*id), *offset)).copied().unwrap_or(0);
        let is_retry = |written: &Written| {
            let topic =
                Waiting::of(&written.record).map_or(written.record.topic.as_str(), |it| it.topic);
            let owner = topic.strip_prefix("%RETRY%").or(topic.strip_prefix("%DLQ%"));
            owner == Some(group) && written.at_ms() >= from_ms
        };
        let is_stored = model.logs.iter().any(|log| {
            log.records_of(*id).any(|it| log.is_kept(it) && is_retry(it))
                || !model.keeps_changes(log.name, (from_ms, event.at_ms))
        });
        found.check(is_stored, [event.index], || {
            format!("{group} sent back {id}, which has no retry or dead letter")
        });
    }
}

const LEASE: Claim = Claim {
    id: "R12",
    sentence: "A popped message ends processed or as a dead letter, even if its retention ends.",
    source: "docs/start/guarantees.md, Consumption",
    limits: "A legal truncation can remove the lease. A full or failing disk cannot store a dead \
             letter.",
};

fn leased_message_is_resolved(model: &Model<'_>, found: &mut Found) {
    let mut groups = Groups::default();
    model.history.events().iter().for_each(|event| groups.apply(event));
    for event in model.history.events() {
        let What::Leased { group, queue, offset, asked_ms, .. } = &event.what else { continue };
        let log = model.log(&queue.broker_name);
        let expired = log.at(queue, offset.0).filter(|kept| log.is_trimmed(kept, model.drained_ms));
        let Some((written, id)) = expired.and_then(|kept| Some((kept, kept.record.id?))) else {
            continue;
        };
        let period = (*asked_ms, model.drained_ms);
        if model.keeps_reads(log.name, period) && model.is_fault_free(Faults::Disks, period) {
            // At time 0, retention has released the group from no message.
            found.check(
                groups.is_finished((model, log), (group, id), written, 0),
                [event.index],
                || format!("{id} expired after {group} had popped it, and is not a dead letter"),
            );
        }
    }
}

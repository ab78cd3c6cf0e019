//! Confirms the findings about an application from the history of its requests.
//!
//! The history lacks the requests of the procedures that use raw sessions, so it cannot refute a finding
//! about their topics and groups. The procedures that fail on purpose check their own findings.

use std::collections::{BTreeMap, BTreeSet};

use super::samples::Sample;
use crate::history::{CANARY_GROUP, CANARY_TOPIC, Kind, Sent};
use crate::outcome::Class;
use crate::prelude::*;

/// Half of the smallest lag that the check reports, because the history has the offsets of only some
/// messages.
const LAG_MIN: u64 = 50;
/// The maximum delay until a consumer commits its offset, in ms.
const COMMIT_MS: u64 = 10_000;

/// Returns false if the history shows that no send to `topic` was rejected before the end of the check.
pub(super) fn may_have_rejections(model: &Model<'_>, sample: &Sample<'_>, topic: &str) -> bool {
    let sends = Vec::from_iter(model.history.all_sent().filter(|sent| sent.topic == topic));
    let is_rejected =
        |sent: &&Sent| sent.started_ms <= sample.to_ms && sent.class() == Class::Rejected;
    topic != CANARY_TOPIC && (sends.is_empty() || sends.iter().any(is_rejected))
}

/// Returns false if the history shows that `group` had a small lag in every queue during the check.
pub(super) fn may_have_large_lag(model: &Model<'_>, sample: &Sample<'_>, group: &str) -> bool {
    if group == CANARY_GROUP {
        return false;
    }
    let mut subscriptions = BTreeMap::new();
    let mut processed = BTreeSet::new();
    for event in model.history.events() {
        let is_committed = event.at_ms + COMMIT_MS <= sample.from_ms;
        match &event.what {
            What::Subscribed { group: subject, topic, tags } if subject == group => {
                subscriptions.insert(topic, tags);
            }
            What::Processed { group: subject, id, .. } if subject == group && is_committed => {
                processed.insert(*id);
            }
            // The group consumes some of its processed messages again.
            What::Reset { group: subject, .. } | What::MovedTo { group: subject, .. }
                if subject == group =>
            {
                return true;
            }
            _ => {}
        }
    }
    let is_pending = |sent: &Sent| {
        let has_tag = |tags: &Vec<String>| sent.tag.as_ref().is_some_and(|tag| tags.contains(tag));
        let tags = subscriptions.get(&sent.topic);
        tags.is_some_and(|tags| tags.as_ref().is_none_or(has_tag)) && !processed.contains(&sent.id)
    };
    subscriptions.is_empty() || largest_lag(model, sample, is_pending) >= LAG_MIN
}

/// Returns the largest distance from a queue's first pending message to its end.
fn largest_lag(model: &Model<'_>, sample: &Sample<'_>, is_pending: impl Fn(&Sent) -> bool) -> u64 {
    let mut queues = BTreeMap::new();
    // The response to any other message names an internal queue.
    let sends = model.history.all_sent().filter(|sent| sent.kind == Kind::Plain);
    for sent in sends.filter(|sent| sent.started_ms <= sample.to_ms) {
        let Some(placed) = sent.placed() else { continue };
        let broker = model.log(&placed.queue.broker_name).name;
        let key = (broker, &sent.topic, placed.queue.queue_id);
        let (first_pending, end) = queues.entry(key).or_insert((u64::MAX, 0));
        *end = (placed.offset.0 + 1).max(*end);
        if is_pending(sent) {
            *first_pending = placed.offset.0.min(*first_pending);
        }
    }
    let lags = queues.into_values().map(|(first_pending, end)| end.saturating_sub(first_pending));
    lags.max().unwrap_or(0)
}

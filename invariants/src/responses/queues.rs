//! Pulls and offset queries describe the queues of the complete log.

use std::collections::BTreeMap;

use message::MessageQueue;

use crate::fault_free::Faults;
use crate::history::{Asked, Boundary, Bounds, Event, PullStatus, Question, What};
use crate::invariant::{Claim, Found, Rule};
use crate::model::{Model, Written};
use crate::outcome::Class;
use crate::world::SETTLE_MS;

pub(super) const RULES: &[Rule] = &[
    Rule(&NO_GAP, pull_has_no_gap),
    Rule(&MAXIMUM, maximum_never_decreases),
    Rule(&VISIBLE, acknowledged_is_visible),
    Rule(&MINIMUM, minimum_follows_retention),
    Rule(&SEARCH, search_finds_the_boundary),
];

/// Returns the responses that reported the bounds of a queue of the final log.
fn reports<'a>(model: &'a Model<'_>) -> impl Iterator<Item = (&'a Event, Bounds<'a>)> {
    let reports =
        model.history.events().iter().filter_map(|event| Some((event, event.what.bounds()?)));
    reports.filter(|(event, it)| {
        model.keeps_reads(&it.queue.broker_name, (it.started_ms, event.at_ms))
    })
}

const NO_GAP: Claim = Claim {
    id: "E5",
    sentence: "A pull without a filter returns every message from the requested offset up to its \
               next offset.",
    source: "ROCKETMQ-332: a message is treated as missing while the oldest segment is deleted",
    limits: "Covers readers outside consumer groups.",
};

fn pull_has_no_gap(model: &Model<'_>, found: &mut Found) {
    for event in model.history.events() {
        let What::Pulled(pull) = &event.what else { continue };
        let offsets: Vec<u64> = pull.seen.iter().map(|seen| seen.offset.0).collect();
        let advances = matches!(pull.status, PullStatus::Found | PullStatus::NoMatch);
        let expected = if advances { pull.from.0..pull.next.0 } else { 0..0 };
        found.check(expected.clone().eq(offsets.iter().copied()), [event.index], || {
            format!(
                "a pull of {} passed the offsets {expected:?}, but returned {offsets:?}",
                pull.queue
            )
        });
    }
}

const MAXIMUM: Claim = Claim {
    id: "Q3",
    sentence: "The maximum offset that a leader reports for a queue decreases only by a legal \
               truncation.",
    source: "RocketMQ #3503, #6703, #6662: a broker reports a short queue at startup or when \
             replicas leave",
    limits: "Covers readers outside consumer groups, while they cannot have a route to a follower.",
};

fn maximum_never_decreases(model: &Model<'_>, found: &mut Found) {
    let mut highest: BTreeMap<&MessageQueue, (u64, &Event)> = BTreeMap::new();
    for (event, Bounds { started_ms, queue, max, .. }) in reports(model) {
        let Some(max) =
            max.filter(|_| model.is_from_leader(&queue.broker_name, (started_ms, event.at_ms)))
        else {
            continue;
        };
        let (before, earlier) = *highest.entry(queue).or_insert((0, event));
        found.check(
            before <= max.0 || earlier.at_ms >= started_ms,
            [earlier.index, event.index],
            || format!("the maximum offset of {queue} decreased from {before} to {max}"),
        );
        let log = model.log(&queue.broker_name);
        if max.0 > before && log.at(queue, max.0 - 1).is_some_and(|it| !log.replaces_visible(it)) {
            highest.insert(queue, (max.0, event));
        }
    }
}

const VISIBLE: Claim = Claim {
    id: "Q8",
    sentence: "A leader never rejects the offset of an acknowledged message as too high, and its \
               maximum offset includes the message after 10 s without faults.",
    source: "dispatch lags the log; Jepsen's real-time lag",
    limits: "Covers readers outside consumer groups.",
};

fn acknowledged_is_visible(model: &Model<'_>, found: &mut Found) {
    for (event, Bounds { started_ms, queue, max, .. }) in reports(model) {
        let (Some(max), request) = (max, (started_ms, event.at_ms)) else { continue };
        let (offset, wait_ms) = match &event.what {
            What::Pulled(pull) if pull.status == PullStatus::Illegal && pull.from > max => {
                (pull.from, 0)
            }
            _ => (max, SETTLE_MS),
        };
        let next = model.log(&queue.broker_name).at(queue, offset.0);
        let hidden = next.and_then(|it| model.history.sent(it.record.id?)).filter(|sent| {
            sent.class() == Class::Ok
                && sent.placed().is_some_and(|it| (&it.queue, it.offset) == (queue, offset))
                && sent.ended.as_ref().is_some_and(|ended| ended.at_ms + wait_ms < started_ms)
                && model.is_settled(request)
                && model.is_fault_free(Faults::Disks, request)
        });
        let events = hidden.iter().flat_map(|sent| sent.indices()).chain([event.index]);
        found.check(hidden.is_none(), events, || {
            format!("offset {offset} of {queue} was acknowledged, but the queue ends at {max}")
        });
    }
}

const MINIMUM: Claim = Claim {
    id: "Q4",
    sentence: "A queue's minimum offset passes only messages that retention has deleted, never \
               exceeds the maximum offset, and does not decrease without a fault.",
    source: "RocketMQ #10417: truncating a whole queue leaves the minimum above the maximum",
    limits: "A broker hides a segment before it removes the file, so a later deletion counts.",
};

fn minimum_follows_retention(model: &Model<'_>, found: &mut Found) {
    let mut last: BTreeMap<&MessageQueue, (u64, u64, &Event)> = BTreeMap::new();
    for (event, Bounds { started_ms, queue, min, max }) in reports(model) {
        let (Some(min), log) = (min, model.log(&queue.broker_name)) else { continue };
        let is_expired = |offset| {
            log.at(queue, offset).is_some_and(|it| log.is_trimmed(it, event.at_ms + SETTLE_MS))
                || !model.is_settled((started_ms, event.at_ms + SETTLE_MS))
        };
        let is_valid =
            max.is_none_or(|max| min <= max) && min.0.checked_sub(1).is_none_or(is_expired);
        found.check(is_valid, [event.index], || {
            format!("{queue} has the minimum offset {min}, which retention has not reached")
        });
        let Some((before, since_ms, earlier)) = last.insert(queue, (min.0, started_ms, event))
        else {
            continue;
        };
        let decreases = min.0 < before
            && earlier.at_ms < started_ms
            && model.is_settled((since_ms, event.at_ms))
            && model.is_from_leader(log.name, (since_ms, event.at_ms));
        found.check(!decreases, [earlier.index, event.index], || {
            format!("the minimum offset of {queue} decreased from {before} to {min}")
        });
    }
}

const SEARCH: Claim = Claim {
    id: "Q6",
    sentence: "A search by timestamp returns the LOWER or UPPER boundary between older and newer \
               messages, even outside the queue's time range.",
    source: "RocketMQ #8736, #4890, #5752, #2661: results past the end, and off-by-one errors",
    limits: "Requires correct clocks, and 10 s without faults.",
};

fn search_finds_the_boundary(model: &Model<'_>, found: &mut Found) {
    for event in model.history.events() {
        let What::Asked(Asked { started_ms, queue, question, answer }) = &event.what else {
            continue;
        };
        let (Question::Time(time_ms, boundary), request) = (*question, (*started_ms, event.at_ms))
        else {
            continue;
        };
        let log = model.log(&queue.broker_name);
        if !(model.clocks_hold(u64::MAX)
            && model.is_settled(request)
            && model.keeps_reads(log.name, request))
        {
            continue;
        }
        let contradicts = |(position, it): &(usize, &&Written)| {
            let (offset, stored_ms) = (it.record.queue_offset, it.record.store_timestamp);
            let was_visible = it.at_ms() + SETTLE_MS < *started_ms;
            match boundary {
                Boundary::Lower if offset < answer.0 => stored_ms >= time_ms,
                Boundary::Lower => was_visible && stored_ms < time_ms,
                Boundary::Upper if offset < answer.0 => stored_ms > time_ms,
                Boundary::Upper if offset == answer.0 => *position > 0 && stored_ms > time_ms,
                Boundary::Upper => was_visible && stored_ms <= time_ms,
            }
        };
        let retained =
            log.queue(queue).iter().filter(|it| !log.is_trimmed(it, event.at_ms + SETTLE_MS));
        let wrong = retained.enumerate().find(contradicts).map(|(_, it)| it.record.queue_offset);
        found.check(wrong.is_none(), [event.index], || {
            format!("the search {question:?} in {queue} returned {answer}, which contradicts offset {wrong:?}")
        });
    }
}

//! The upper bound of R1: the owner of a retry queue receives a due retry promptly.
//!
//! Y2 checks that a retry enters that queue when it is due.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use message::{MessageQueue, topic};

use crate::fault_free::Faults;
use crate::prelude::*;

/// The maximum time from the write of a due retry to its delivery, in ms.
const LATE_MS_MAX: u64 = 10_000;
/// The time in which a consumer's pull times out after a fault and its route is refreshed, in ms.
const RECONNECT_MS: u64 = 65_000;
/// The maximum time from a consumer's last pull of a queue to the report of its release, in ms.
const RELEASE_MS: u64 = 10_000;
/// A listener that has received no message for this long is idle, in ms.
const IDLE_MS: u64 = 2_000;

/// A period in which a consumer pulled a retry queue.
struct Ownership<'a> {
    group: &'a str,
    queue: &'a MessageQueue,
    /// The index of the event that started the period.
    event: usize,
    period: Range<u64>,
}

/// Returns the periods that ended with a release. A killed consumer reports none.
fn find_ownerships<'a>(world: &World<'a>) -> Vec<Ownership<'a>> {
    let mut open = BTreeMap::<_, BTreeMap<&MessageQueue, &Event>>::new();
    let mut excluded = BTreeSet::new();
    let mut ownerships = Vec::new();
    for event in world.history.events() {
        match &event.what {
            // A reset can skip a retry. C19 covers the groups whose consumers have different filters.
            What::Reset { group, .. } | What::JoinedLate { group, .. } => {
                excluded.insert(group.as_str());
            }
            What::Rewound { group, consumer, queue, .. } if topic::is_retry(&queue.topic) => {
                open.entry((group, consumer)).or_default().insert(queue, event);
            }
            What::Rebalanced { group, consumer, queues } => {
                open.entry((group, consumer)).or_default().retain(|&queue, start| {
                    let is_kept = queues.contains(queue);
                    if !is_kept {
                        let period = start.at_ms..event.at_ms.saturating_sub(RELEASE_MS);
                        ownerships.push(Ownership { group, queue, event: start.index, period });
                    }
                    is_kept
                });
            }
            _ => {}
        }
    }
    ownerships.retain(|owned| !excluded.contains(owned.group));
    ownerships
}

/// Checks each retry that became due while its queue had an owner.
pub(super) fn check(model: &Model<'_>, found: &mut Found) {
    let mut first_deliveries = BTreeMap::new();
    let mut listener_calls = BTreeSet::new();
    for event in model.history.events() {
        if let What::Delivered { group, seen, .. } = &event.what {
            first_deliveries.entry((&seen.queue, seen.offset.0)).or_insert(event.at_ms);
            listener_calls.insert((group.as_str(), event.at_ms));
        }
    }
    for Ownership { group, queue, event, period } in find_ownerships(model) {
        let log = model.log(&queue.broker_name);
        for written in log.queue(queue) {
            let due_ms = written.at_ms();
            let deadline_ms = due_ms + LATE_MS_MAX;
            if due_ms < period.start || period.end < deadline_ms {
                continue;
            }
            let offset = written.record.queue_offset;
            let delivered_ms = first_deliveries.get(&(queue, offset));
            let recently = (due_ms.saturating_sub(RECONNECT_MS), deadline_ms);
            let last_calls = (group, deadline_ms - IDLE_MS)..=(group, deadline_ms);
            let is_late = delivered_ms.is_none_or(|at_ms| *at_ms > deadline_ms)
                && listener_calls.range(last_calls).next().is_none()
                && model.is_fault_free(Faults::ExceptClocks, recently)
                && model.keeps_reads(log.name, (0, deadline_ms))
                && !log.is_trimmed(written, deadline_ms);
            found.check(!is_late, [event], || {
                format!("{group} was idle, but did not receive offset {offset} of {queue} in time")
            });
        }
    }
}

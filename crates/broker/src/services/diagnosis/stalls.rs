//! Finds the queues in which a group has messages but makes no progress.

use std::collections::BTreeMap;

use protocol::body::ConsumeType;
use runtime::Monotonic;
use state::queue_key;

use crate::base::counters::group_events::QueueName;
use crate::services::consume::positions;
use crate::services::diagnosis::hot_queues::Trend;
use crate::services::diagnosis::subject::Subject;

/// A group's position in a queue that has unconsumed messages.
#[derive(Clone, Copy)]
pub(super) struct Position {
    /// The offset of the oldest unconsumed message.
    pub(super) head: u64,
    /// The time since which `head` is unchanged.
    pub(super) since: Monotonic,
    /// The offset after the delivered messages, and the time since which it is unchanged.
    pub(super) delivered: u64,
    pub(super) delivered_since: Monotonic,
    pub(super) end: u64,
    pub(super) trend: Trend,
}

pub(super) type Positions = BTreeMap<QueueName, Position>;

/// Returns the group's positions in its lagging queues. It reads no file.
pub(super) fn sample(subject: &Subject<'_>, earlier: Option<&Positions>) -> Positions {
    let Subject { pulls, name, now, .. } = *subject;
    let mut positions = Positions::new();
    if subject.is_broadcasting || !pulls.is_leader() {
        return positions;
    }
    let is_pulling = pulls
        .clients
        .consumers()
        .consume_mode(name)
        .is_some_and(|mode| mode.consume_type == ConsumeType::Actively);
    for topic in &subject.topics {
        for id in 0..pulls.tables.topic(topic).map_or(0, |config| config.read_queue_nums) {
            let Some(queue) = pulls.store.find_queue(topic, id) else { continue };
            let committed = pulls.machine.offset(topic, name, id as i32).unwrap_or(0).max(0) as u64;
            let end = queue.max_offset().0;
            if committed >= end {
                continue;
            }
            let head = committed.max(pulls.history().first_offset(&queue));
            let last_pull = pulls
                .clients
                .consumers()
                .subscribers(name, topic)
                .and_then(|all| all.pulls.get(&id).copied());
            let pulled = positions::pulled(&pulls.machine, &queue_key(topic, name, id as i32))
                .unwrap_or(0)
                .max(0) as u64;
            let delivered = pulled.max(last_pull.map_or(0, |pull| pull.offset)).max(head);
            // An application that pulls decides when it commits, so only its pulls show its progress.
            let head = if is_pulling { delivered } else { head };
            let key = (topic.clone(), id);
            let earlier = earlier.and_then(|earlier| earlier.get(&key));
            let since =
                earlier.filter(|earlier| earlier.head == head).map_or(now, |earlier| earlier.since);
            let waiting = earlier.filter(|earlier| {
                earlier.delivered == delivered && earlier.delivered < earlier.end
            });
            let delivered_since = waiting.map_or(now, |earlier| earlier.delivered_since);
            let trend = earlier.map(|earlier| earlier.trend);
            let trend = Trend::sample(trend, (head, end), now, subject.stall_time);
            if head < end {
                positions
                    .insert(key, Position { head, since, delivered, delivered_since, end, trend });
            }
        }
    }
    positions
}

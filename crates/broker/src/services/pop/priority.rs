//! The order in which a pop reads a `PRIORITY` topic, where a queue's number is its priority.

use protocol::body::SubscriptionGroupConfig;
use runtime::Rng;
use state::Lease;

use crate::services::metadata::Tables;
use crate::services::pop::views::Queues;

/// The way in which an attempt to pop reads its queues.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scan {
    /// Takes the retries and the new messages of each queue.
    Plain,
    /// Takes only new messages, and leaves a queue only when it has no more of them.
    NewByPriority,
    /// Like `NewByPriority`, but also takes retries.
    AllByPriority,
    /// Takes only retries.
    RetriesByPriority,
}

impl Scan {
    /// Sorts the IDs of the queues into the order in which this scan visits them.
    pub(crate) fn sort(self, queues: &mut [u32], rng: &Rng) {
        if self != Self::Plain {
            queues.sort_unstable_by(|a, b| b.cmp(a));
        } else if queues.len() > 1 {
            // Start at a random queue, so that the last queues do not starve.
            queues.rotate_left(rng.below(queues.len() as u64) as usize);
        }
    }

    /// Returns true if the scan redelivers the message of an expired lease. A message that was
    /// returned undelivered is still new. A queue without `capacity` for further leases must
    /// redeliver, or else its new messages would wait for all lower priorities.
    pub(crate) fn redelivers(self, lease: &Lease, capacity: usize) -> bool {
        self != Self::NewByPriority || lease.is_suspended || capacity == 0
    }
}

/// Decides whether an unordered pop follows priorities.
pub(crate) fn follows_priorities(
    tables: &Tables,
    topic: &str,
    group: &SubscriptionGroupConfig,
    queues: Queues<'_>,
) -> bool {
    let has_priorities = matches!(queues, Queues::All(2..))
        && tables.topic(topic).is_some_and(|config| {
            config.attributes.get("message.type").is_some_and(|kind| kind == "PRIORITY")
        });
    has_priorities && tables.rng.below(100) < u64::from(group.priority_factor())
}

/// Decides whether a pop that follows priorities reads retries before new messages.
pub(crate) fn reads_retries_first(tables: &Tables) -> bool {
    let percent = tables.config().retries_first_percent;
    percent > 0 && tables.rng.below(100) < percent
}

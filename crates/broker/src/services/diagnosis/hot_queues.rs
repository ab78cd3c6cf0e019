//! Finds a queue that has most of a group's lag in its topic, and whose lag keeps growing.

use std::time::Duration;

use protocol::body::GroupFinding;
use runtime::Monotonic;

use crate::base::counters::group_events::QueueName;

/// The number of consecutive windows in which the lag must grow. Commits are seconds apart, so one
/// window can show growth by chance.
const WINDOWS: u32 = 2;
/// The largest share of a window's new messages that a slow consumer completes, in percent.
const CONSUMED_PERCENT_MAX: u64 = 90;
/// The smallest lag of a hot queue, and its smallest share of the topic's lag in percent.
const LAG_MIN: u64 = 100;
const LAG_PERCENT_MIN: u64 = 75;

/// The development of a group's lag in one queue.
#[derive(Clone, Copy)]
pub(super) struct Trend {
    /// The start of the current window, and the queue's first unconsumed offset and end at that time.
    since: Monotonic,
    head: u64,
    end: u64,
    /// The number of consecutive completed windows in which the lag has grown.
    growing_windows: u32,
}

impl Trend {
    /// Continues the `earlier` trend. All windows together take `stall_time`.
    pub(super) fn sample(
        earlier: Option<Self>,
        (head, end): (u64, u64),
        now: Monotonic,
        stall_time: Duration,
    ) -> Self {
        let current = Self { since: now, head, end, growing_windows: 0 };
        let Some(earlier) = earlier.filter(|earlier| earlier.head <= head) else { return current };
        if now.since(earlier.since) < stall_time / WINDOWS {
            return earlier;
        }
        let consumed = head - earlier.head;
        let stored = end.saturating_sub(earlier.end);
        // A queue that does not advance at all is stalled, which has its own findings.
        let is_growing = consumed > 0 && 100 * consumed < CONSUMED_PERCENT_MAX * stored;
        let growing_windows =
            if is_growing { earlier.growing_windows.saturating_add(1) } else { 0 };
        Self { growing_windows, ..current }
    }
}

/// A lagging queue of a topic that has several queues.
pub(super) struct Lagging<'a> {
    pub(super) queue: &'a QueueName,
    pub(super) lag: u64,
    pub(super) trend: Trend,
}

/// Returns the finding for the lagging `queues` of one topic.
pub(super) fn find(queues: &[Lagging<'_>]) -> Option<GroupFinding> {
    let hottest = queues.iter().max_by_key(|lagging| lagging.lag)?;
    let Lagging { queue: (topic, id), lag, trend } = *hottest;
    let percent = 100 * lag / queues.iter().map(|lagging| lagging.lag).sum::<u64>().max(1);
    if trend.growing_windows < WINDOWS || lag < LAG_MIN || percent < LAG_PERCENT_MIN {
        return None;
    }
    let detail = format!(
        "the lag is growing, and queue {id} of {topic} has {percent}% of it ({lag} messages), \
         because it receives messages faster than the group consumes them"
    );
    let fix = "speed up the listener, or spread the messages over more keys; further consumers do not \
               share an ordered or pulled queue, and further queues move keys, which breaks their order";
    let mut found = super::subject::finding("queue-overloaded", detail, fix.to_owned());
    found.topic = Some(topic.clone());
    found.queue_id = Some(*id);
    Some(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Samples each queue's rates of stored and consumed messages for `seconds`, with commits every 5 s.
    fn hot_queue(rates: &[(u64, u64)], seconds: u64) -> Option<u32> {
        let names = Vec::from_iter((0..rates.len() as u32).map(|id| ("T".to_owned(), id)));
        let mut queues = Vec::new();
        for (queue, (stored, consumed)) in names.iter().zip(rates) {
            let range = |second: u64| (consumed * (second - second % 5), stored * second);
            let sample = |earlier, second| {
                let now = Monotonic(Duration::from_secs(second));
                Some(Trend::sample(earlier, range(second), now, Duration::from_mins(1)))
            };
            let trend = (0..=seconds).step_by(4).fold(None, sample)?;
            let (head, end) = range(seconds);
            queues.push(Lagging { queue, lag: end - head, trend });
        }
        find(&queues)?.queue_id
    }

    #[test]
    fn only_one_slow_queue_with_growing_lag_is_hot() {
        assert_eq!(hot_queue(&[(10, 10), (90, 20)], 68), Some(1));
        assert_eq!(hot_queue(&[(10, 10), (90, 20)], 44), None, "one window");
        assert_eq!(hot_queue(&[(90, 20), (90, 20)], 68), None, "all queues are slow");
        assert_eq!(hot_queue(&[(10, 10), (90, 0)], 68), None, "stalled");
        for seconds in (64..600).step_by(4) {
            assert_eq!(hot_queue(&[(1, 1), (900, 900)], seconds), None, "only the commits lag");
        }
    }
}

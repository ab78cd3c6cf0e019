//! Collects the metrics about delayed messages.

use message::topic;

use crate::handlers::context::Context;
use crate::node::metrics::page::{Page, node_labels};

/// The upper bounds of the buckets of `rocketmq_timer_message_snapshot`, in seconds from now.
const SNAPSHOT_BOUNDS_S: [u64; 8] = [5, 60, 300, 900, 3_600, 14_400, 28_800, 86_400];
/// The maximum number of delay index entries that one scrape reads.
const SCANNED_MAX: u64 = 1_000_000;

/// Adds the metrics to `page`. Call this only on the master, which delivers the messages.
pub(super) async fn collect(cx: &Context, page: &mut Page) {
    let (store, node @ [cluster, kind, id]) = (&cx.store, node_labels(cx));
    let stored = [topic::TIMER, topic::SCHEDULE].map(|it| cx.statistics.lock().stored_of(it));
    page.put("rocketmq_timer_enqueue_total", &node, stored.iter().sum::<u64>() as f64);
    let delivered: u64 = store.timings().lateness.counts().iter().sum();
    page.put("rocketmq_timer_dequeue_total", &node, delivered as f64);
    if !store.are_delays_loaded() {
        return;
    }
    page.put("rocketmq_timing_messages", &node, store.delayed_count() as f64);

    let now_ms = cx.clock.now_ms();
    // The first bucket contains the overdue messages.
    let mut counts = [0_u64; SNAPSHOT_BOUNDS_S.len() + 1];
    // The buckets from `complete` onwards are unknown, because the scan reached its limit.
    let (mut earliest_ms, mut scanned, mut complete) = (None, 0, counts.len());
    let scan = store.each_due_time(|due_ms| {
        earliest_ms.get_or_insert(due_ms);
        let bucket = due_ms.checked_sub(now_ms).map_or(0, |left_ms| {
            1 + SNAPSHOT_BOUNDS_S.partition_point(|bound| bound * 1_000 < left_ms)
        });
        if bucket == counts.len() || scanned == SCANNED_MAX {
            complete = bucket;
            return false;
        }
        counts[bucket] += 1;
        scanned += 1;
        true
    });
    if let Err(error) = scan.await {
        tracing::debug!(%error, "failed to read the delay index; omitting its metrics");
        return;
    }
    let late_ms = earliest_ms.map_or(0, |due_ms| now_ms.saturating_sub(due_ms));
    page.put("rocketmq_timer_dequeue_latency_milliseconds", &node, late_ms as f64);
    let Some((overdue, upcoming)) = counts[..complete].split_first() else { return };
    page.put("rocketmq_timer_dequeue_lag", &node, *overdue as f64);
    for (bound, count) in SNAPSHOT_BOUNDS_S.iter().zip(upcoming) {
        let labels = [cluster, kind, id, ("timer_bound_s", &bound.to_string())];
        page.put("rocketmq_timer_message_snapshot", &labels, *count as f64);
    }
}

//! The cluster of the selected features, with random settings.

use runtime::Rng;

use super::selection::Selection;
use super::tables::{RAFT, exactly, pick, span};
use crate::feature::Feature::*;
use crate::scenario::{Cluster, Flush, Group, Settings, Span};

/// Returns the cluster of `selection`. The topology describes its last broker name.
pub(super) fn cluster(selection: &Selection, rng: &Rng) -> Cluster {
    let has = |feature| selection.has(feature);
    let flush = if has(SyncFlush) { Flush::Sync } else { Flush::Async };
    let is_operated = selection.has_any(&[Scale, Change]);
    let mut groups = Vec::from_iter(group(selection, flush));
    let mut singles = u64::from(has(Single));
    if has(Mistakes) && !has(Single) && rng.chance(0.15) {
        // An operator can confuse the members of two similar groups.
        groups.extend(group(selection, flush));
    } else if has(SecondBroker) {
        singles += 1 + u64::from(is_operated && rng.chance(0.25));
    }
    let preferred = 1 + rng.below(3);
    let checks = span(300, pick(&[2_000, 8_000], rng));
    Cluster {
        namesrv: separate_namesrvs(selection, rng),
        brokers: Some(exactly(singles)),
        // With ASYNC_FLUSH, a power failure may undo a step that a single broker has acknowledged.
        flush: if is_operated { Flush::Sync } else { flush },
        groups,
        pool: has(Pool),
        pool_scarce: has(ScarcePool),
        kept_s: has(Retention).then(|| retention_s(selection)),
        // As in production, a tenth of the disk has space for the longest message and its queues.
        disk_kib: has(SmallDisk).then_some(span(1_500, 2_500)),
        copy_on_write: has(CopyOnWrite),
        // The disk decoder of the invariants recognizes only these sizes.
        index_entries: Some(pick(&[20, 200, 200, 200], rng)),
        queue_files_open: Some(pick(&[1, 3, 20, 64], rng)),
        topics: topics(selection),
        transaction_timeout_ms: Some(span(200, 6_000)),
        transaction_interval_ms: Some(if has(SlowChecks) { span(45_000, 60_000) } else { checks }),
        accounts: has(Acl),
        duplicate_window_ms: has(DuplicateWindow).then_some(600_000),
        preferred_leader: has(PreferredLeader).then_some(preferred),
        cut_for_ever: has(CutOff),
        settings: settings(selection, &rng.stream("settings")),
    }
}

fn topics(selection: &Selection) -> Option<Span> {
    if selection.has(ManyQueues) {
        Some(span(10, 24))
    } else {
        // With more queues than a segment has messages, some queues are only in the bucket.
        selection.has(TopicRetention).then_some(span(2, 3))
    }
}

fn group(selection: &Selection, flush: Flush) -> Option<Group> {
    let slaves = exactly(1 + u64::from(selection.has(SecondSlave)));
    selection.0.iter().find_map(|feature| match feature {
        AsyncPair => Some(Group::AsyncMaster { slaves, flush }),
        SyncPair => Some(Group::SyncMaster { slaves, flush }),
        Raft3 => Some(Group::Raft { members: exactly(3), flush }),
        Raft5 => Some(Group::Raft { members: exactly(5), flush }),
        _ => None,
    })
}

fn separate_namesrvs(selection: &Selection, rng: &Rng) -> Span {
    if selection.has(NodeNamesrv) {
        exactly(0)
    } else if selection.has(Gateway) && selection.has_any(RAFT) && rng.chance(0.7) {
        // Two name servers can list different leaders.
        exactly(2)
    } else {
        span(1, 2)
    }
}

/// Returns the time for which segments stay on the local disk.
fn retention_s(selection: &Selection) -> Span {
    if selection.has(Bucket) {
        span(8, 16)
    } else if selection.has(MixedFaults) {
        span(10, 40)
    } else {
        span(5, 25)
    }
}

fn segment_size(selection: &Selection, rng: &Rng) -> Option<u64> {
    if selection.has_any(&[EdgeCases, LargeMessages]) {
        // These producers size their messages for the default segment size.
        None
    } else if selection.has(Scale) && !selection.has(Retention) && rng.chance(0.3) {
        // The operator's dead letter then exceeds 1 MiB, which limits batches and most requests.
        Some(2 << 20)
    } else if selection.has(MixedFaults) {
        Some(pick(&[16 << 10, 32 << 10, 64 << 10, 128 << 10], rng))
    } else {
        // With small segments, many queues are quiet for longer than the retention time.
        Some(pick(&[16 << 10, 32 << 10, 32 << 10], rng))
    }
}

fn settings(selection: &Selection, rng: &Rng) -> Settings {
    let one_of = |values: &[u64]| Some(pick(values, rng));
    let catch_up_rate = one_of(&[16 << 10, 64 << 10, 1 << 20]);
    Settings {
        segment_size: segment_size(selection, rng),
        queue_segment_entries: one_of(&[5, 20, 100, 300, 300]),
        queue_syncs_max: one_of(&[1, 4, 64]),
        flush_interval_ms: one_of(&[100, 500, 500, 2_000]),
        flush_pages_least: one_of(&[0, 4, 16]),
        flush_thorough_ms: one_of(&[2_000, 10_000]),
        queue_flush_interval_ms: one_of(&[300, 30_000, 30_000]),
        slave_catch_up_rate: catch_up_rate.filter(|_| selection.has(FlowControl)),
        cluster_secret: selection.has(ClusterSecret),
    }
}

//! Lists the features of a scenario file, and draws those that can accompany any scenario.

use runtime::Rng;

use super::selection::Selection;
use crate::cluster::Task;
use crate::feature::Feature::{self, *};
use crate::scenario::{Cluster, Flush, Group, Run, Scenario};

/// The features that change neither the brokers nor the applications, with their percentages.
const ADDITIONS: [(Feature, u64); 5] =
    [(Gateway, 12), (Health, 4), (Chaos, 12), (Migration, 15), (LongEnding, 5)];
/// Gateways and health checks poll continuously, which makes a longer run too slow.
const RUN_S_MAX: u64 = 3_600;

/// Returns `scenario` with all its features.
pub(super) fn with_features(mut scenario: Scenario, rng: &Rng) -> Scenario {
    let mut selection = Selection(of_cluster(&scenario.cluster));
    selection.0.extend(scenario.runs.iter().map(of_run));
    selection.0.extend(&scenario.features);
    if scenario.features.is_empty() && scenario.phases.calm + scenario.phases.fault <= RUN_S_MAX {
        add_optional_features(&mut selection, rng);
    }
    scenario.features = selection.0;
    scenario.features.sort();
    scenario.features.dedup();
    scenario
}

/// Draws the features that can accompany any scenario.
pub(super) fn add_optional_features(selection: &mut Selection, rng: &Rng) {
    for (feature, percent) in ADDITIONS {
        if rng.stream(&feature.to_string()).below(100) < percent {
            selection.try_add(feature);
        }
    }
}

fn of_cluster(cluster: &Cluster) -> Vec<Feature> {
    let (topology, flush) = match cluster.groups.last() {
        None => (Single, cluster.flush),
        Some(Group::AsyncMaster { flush, .. }) => (AsyncPair, *flush),
        Some(Group::SyncMaster { flush, .. }) => (SyncPair, *flush),
        Some(Group::Raft { members, flush }) if members.low >= 5 => (Raft5, *flush),
        Some(Group::Raft { flush, .. }) => (Raft3, *flush),
    };
    let features = [
        (topology, true),
        (SyncFlush, flush == Flush::Sync),
        (AsyncFlush, flush == Flush::Async),
        (Acl, cluster.accounts),
        (ClusterSecret, cluster.settings.cluster_secret),
        (Retention, cluster.kept_s.is_some()),
        (Pool, cluster.pool),
        (DuplicateWindow, cluster.duplicate_window_ms.is_some()),
    ];
    features.into_iter().filter_map(|(feature, is_used)| is_used.then_some(feature)).collect()
}

fn of_run(run: &Run) -> Feature {
    match run {
        Run::Produce { odd: true, .. } => EdgeCases,
        Run::Produce { .. } => Produce,
        Run::Consume { orderly: true, .. } => Ordered,
        Run::Consume { broadcast: true, .. } => Broadcast,
        Run::Consume { late: true, .. } => LateGroup,
        Run::Consume { resets, .. } if resets.high > 0 => OffsetResets,
        Run::Consume { .. } => Consume,
        Run::Pop { .. } => Pop,
        Run::Grpc { .. } => Grpc,
        Run::Retry { .. } => Retry,
        Run::Delay { .. } => Delay,
        Run::Transact { .. } => Transact,
        Run::Lookup { .. } => Lookup,
        Run::Resend => Resend,
        Run::Create { .. } => Create,
        Run::Admin { .. } => Admin,
        Run::State { .. } => State,
        Run::Quota { .. } => Quota,
        Run::Rollout { .. } => Rollout,
        Run::Cluster { task: Task::Routes } => Routes,
        Run::Cluster { task: Task::Restart } => RollingRestart,
        Run::Cluster { task: Task::Scale } => Scale,
        Run::Cluster { task: Task::TopicCopy } => TopicCopy,
        Run::Cluster { .. } => Change,
        Run::Retention { .. } => TopicRetention,
        Run::StoppedGroup => StoppedGroup,
        Run::Watch { .. } => Watch,
        Run::Delete { .. } => Delete,
    }
}

//! Draws the features of a scenario from the tables.

use runtime::Rng;

use super::dense;
use super::exclusions::{EXCLUSIONS, Exclusion};
use super::feature::Feature;
use super::tables::{
    self, CONSUMERS, FAULTS, FaultRow, OPTIONS, PRODUCERS, TOPOLOGIES, exactly, span,
};
use crate::scenario::{Cluster, Flush, Group, Nemesis, Phases, Run, Scenario, Settings, Target};

/// The features that a seed has selected so far.
struct Selection {
    features: Vec<Feature>,
    exclusions: &'static [Exclusion],
}

impl Selection {
    fn contains(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    /// Adds `feature` and returns true, unless the selection contains none of `requires` or the
    /// feature would complete an excluded combination. An empty `requires` is always met.
    fn try_add(&mut self, feature: Feature, requires: &[Feature]) -> bool {
        if !requires.is_empty() && !requires.iter().any(|required| self.contains(*required)) {
            return false;
        }
        self.features.push(feature);
        let excluded = self.exclusions.iter().any(|row| row.matches(&self.features));
        if excluded {
            self.features.pop();
        }
        !excluded
    }
}

/// Draws a scenario from all tables.
pub(super) fn generate_swarm(name: &str, exclusions: &'static [Exclusion], rng: &Rng) -> Scenario {
    let (selection, runs, nemeses) = select(exclusions, rng);
    let labels: Vec<String> = selection.features.iter().filter_map(label).collect();
    Scenario {
        name: name.to_owned(),
        title: labels.join(" "),
        weight: 0,
        cluster: cluster(&selection, &rng.stream("cluster")),
        phases: phases(&selection, &rng.stream("phases")),
        runs,
        nemeses,
    }
}

/// Draws a scenario to which the plan adds leader faults.
pub(super) fn generate_dense(
    name: &str,
    choices: (&[(Feature, u64)], &[tables::OptionRow]),
    workloads: &[tables::WorkloadRow],
    rng: &Rng,
) -> Scenario {
    let mut selection = select_cluster(choices, EXCLUSIONS, rng);
    let runs = select_rows(workloads, &mut selection, rng);
    let mut cluster = cluster(&selection, &rng.stream("cluster"));
    // With small segments and a short retention time, many queues are quiet for longer than that time.
    cluster.kept_s = cluster.kept_s.and(Some(span(8, 40)));
    cluster.settings.segment_size =
        Some(pick(&[16 << 10, 16 << 10, 32 << 10], &rng.stream("segments")));
    let (calm, fault) = dense::PHASES_S;
    let title = Vec::from_iter(selection.features.iter().filter_map(label)).join(" ");
    let phases = Phases { calm, fault, ..Phases::default() };
    Scenario { name: name.to_owned(), title, weight: 0, cluster, phases, runs, nemeses: Vec::new() }
}

/// Returns the word for a feature in the title. Faults have none, because the plan lists them.
fn label(feature: &Feature) -> Option<String> {
    (!matches!(feature, Feature::Fault(_) | Feature::PeerFault(_))).then(|| format!("{feature:?}"))
}

/// Selects the features in the order topology, options, workloads, faults. An exclusion therefore
/// drops a fault in preference to a workload, and never changes the topology.
fn select(exclusions: &'static [Exclusion], rng: &Rng) -> (Selection, Vec<Run>, Vec<Nemesis>) {
    let mut selection = select_cluster((TOPOLOGIES, OPTIONS), exclusions, rng);
    let runs = select_workloads(&mut selection, rng);
    let nemeses = select_faults(&mut selection, &rng.stream("faults"));
    (selection, runs, nemeses)
}

fn select_cluster(
    (topologies, options): (&[(Feature, u64)], &[tables::OptionRow]),
    exclusions: &'static [Exclusion],
    rng: &Rng,
) -> Selection {
    let stream = rng.stream("topology");
    let topology = pick_weighted(topologies, |row| row.1, &stream).0;
    let flush = if stream.chance(0.5) { Feature::SyncFlush } else { Feature::AsyncFlush };
    let mut selection = Selection { features: vec![topology, flush], exclusions };
    for (option, percent, requires) in options {
        if rng.stream(&format!("{option:?}")).below(100) < *percent {
            selection.try_add(*option, requires);
        }
    }
    selection
}

/// Selects each workload of `table` with its probability.
fn select_rows(table: &[tables::WorkloadRow], selection: &mut Selection, rng: &Rng) -> Vec<Run> {
    let selected = table.iter().filter(|(workload, percent, requires, _)| {
        rng.stream(&format!("{workload:?}")).below(100) < *percent
            && selection.try_add(*workload, requires)
    });
    selected.map(|row| row.3.clone()).collect()
}

/// Selects at least one workload that sends messages and at least one that consumes them.
fn select_workloads(selection: &mut Selection, rng: &Rng) -> Vec<Run> {
    let mut runs = Vec::new();
    for table in [PRODUCERS, CONSUMERS] {
        let before = runs.len();
        runs.extend(select_rows(table, selection, rng));
        if runs.len() == before {
            let (workload, _, _, run) = &table[0];
            selection.features.push(*workload);
            runs.push(run.clone());
        }
    }
    runs.extend(select_rows(tables::OPERATORS, selection, rng));
    runs
}

/// Selects up to ten rows of the fault table. The plan drops a random half of a list that is longer
/// than three.
fn select_faults(selection: &mut Selection, rng: &Rng) -> Vec<Nemesis> {
    let count = if rng.chance(0.4) { span(2, 3) } else { span(6, 10) }.draw(rng);
    let mut nemeses = Vec::new();
    for _ in 0..count {
        let FaultRow { kind, target, times, requires, together, .. } =
            *pick_weighted(FAULTS, |row| row.weight, rng);
        let feature = match target {
            Target::Client | Target::Namesrv => Feature::PeerFault(kind),
            _ => Feature::Fault(kind),
        };
        if !selection.contains(feature) && selection.try_add(feature, requires) {
            nemeses.push(Nemesis { kind, target, times, together, in_turn: false });
        }
    }
    nemeses
}

fn cluster(selection: &Selection, rng: &Rng) -> Cluster {
    let has = |feature| selection.contains(feature);
    let flush = if has(Feature::SyncFlush) { Flush::Sync } else { Flush::Async };
    let slaves = exactly(1 + u64::from(has(Feature::SecondSlave)));
    let groups = match selection.features[0] {
        Feature::AsyncPair => vec![Group::AsyncMaster { slaves, flush }],
        Feature::SyncPair => vec![Group::SyncMaster { slaves, flush }],
        Feature::Raft3 => vec![Group::Raft { members: exactly(3), flush }],
        Feature::Raft5 => vec![Group::Raft { members: exactly(5), flush }],
        _ => Vec::new(),
    };
    let (pool_scarce, preferred) = (rng.chance(0.3), 1 + rng.below(3));
    Cluster {
        namesrv: span(1, 2),
        brokers: Some(exactly(
            u64::from(has(Feature::Single)) + u64::from(has(Feature::SecondBroker)),
        )),
        flush,
        groups,
        pool: has(Feature::Pool),
        // A scarce pool commits every 3 s, so every replicated send would exceed the 1 s timeout.
        pool_scarce: has(Feature::Pool) && has(Feature::Single) && pool_scarce,
        kept_s: has(Feature::Retention).then_some(span(20, 60)),
        disk_kib: None,
        copy_on_write: false,
        // The disk decoder of the invariants recognizes only these sizes.
        index_entries: Some(pick(&[20, 200], rng)),
        queue_files_open: Some(pick(&[1, 3, 20, 64], rng)),
        topics: None,
        transaction_timeout_ms: Some(span(200, 6_000)),
        transaction_interval_ms: Some(span(300, pick(&[2_000, 8_000], rng))),
        accounts: false,
        duplicate_window_ms: has(Feature::DuplicateWindow).then_some(600_000),
        preferred_leader: has(Feature::PreferredLeader).then_some(preferred),
        cut_for_ever: false,
        settings: settings(selection, &rng.stream("settings")),
    }
}

fn settings(selection: &Selection, rng: &Rng) -> Settings {
    let one_of = |values: &[u64]| Some(pick(values, rng));
    let segment_size = one_of(&[16 << 10, 32 << 10, 64 << 10, 128 << 10]);
    let catch_up_rate = one_of(&[16 << 10, 64 << 10, 1 << 20]);
    Settings {
        // The edge-case producer sizes its messages for the default segment size.
        segment_size: segment_size.filter(|_| !selection.contains(Feature::EdgeCases)),
        queue_segment_entries: one_of(&[5, 20, 100, 300]),
        queue_syncs_max: one_of(&[1, 4, 64]),
        flush_interval_ms: one_of(&[100, 500, 500, 2_000]),
        flush_pages_least: one_of(&[0, 4, 16]),
        flush_thorough_ms: one_of(&[2_000, 10_000]),
        queue_flush_interval_ms: one_of(&[300, 1_000, 1_000]),
        slave_catch_up_rate: catch_up_rate.filter(|_| selection.contains(Feature::FlowControl)),
        cluster_secret: selection.contains(Feature::ClusterSecret),
    }
}

/// Keeps the fault phase short, unless a selected feature needs more time to take effect.
fn phases(selection: &Selection, rng: &Rng) -> Phases {
    let needed = tables::FAULT_PHASE_MIN_S.iter().filter(|row| selection.contains(row.0));
    let fault = needed.map(|row| row.1).fold(span(15, 35).draw(rng), u64::max);
    Phases { fault, ..Phases::default() }
}

pub(super) fn pick<T: Copy>(values: &[T], rng: &Rng) -> T {
    values[rng.below(values.len() as u64) as usize]
}

fn pick_weighted<'a, T>(rows: &'a [T], weight: impl Fn(&T) -> u64, rng: &Rng) -> &'a T {
    let mut position = rng.below(rows.iter().map(&weight).sum());
    for row in rows {
        match position.checked_sub(weight(row)) {
            Some(rest) => position = rest,
            None => return row,
        }
    }
    unreachable!("the position is below the sum of the weights")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seeds() -> impl Iterator<Item = Rng> {
        (0..3_000).map(|seed| Rng::from_seed([7; 32]).stream(&seed.to_string()))
    }

    #[test]
    fn a_seed_always_generates_the_same_scenario() {
        for rng in seeds().take(20) {
            let text = || format!("{:?}", generate_swarm("generated", EXCLUSIONS, &rng));
            assert_eq!(text(), text());
        }
    }

    #[test]
    fn excluded_combinations_are_drawn_only_without_the_exclusions() {
        let draw = |exclusions| -> Vec<Vec<Feature>> {
            seeds().map(|rng| select(exclusions, &rng).0.features).collect()
        };
        let (filtered, all) = (draw(EXCLUSIONS), draw(&[]));
        for row in EXCLUSIONS {
            assert!(!filtered.iter().any(|features| row.matches(features)), "{row:?}");
            assert!(all.iter().any(|features| row.matches(features)), "{row:?}");
        }
    }

    #[test]
    fn every_fault_and_workload_is_drawn_despite_the_exclusions() {
        let drawn: Vec<Feature> =
            seeds().flat_map(|rng| select(EXCLUSIONS, &rng).0.features).collect();
        for row in FAULTS {
            let features = [Feature::Fault(row.kind), Feature::PeerFault(row.kind)];
            assert!(features.iter().any(|feature| drawn.contains(feature)), "{:?}", row.kind);
        }
        for (workload, ..) in PRODUCERS.iter().chain(CONSUMERS).chain(tables::OPERATORS) {
            assert!(drawn.contains(workload), "{workload:?}");
        }
    }
}

//! Generates the plan for a scenario and a seed. These random choices are made before the run
//! starts.

use std::collections::BTreeSet;

use runtime::Rng;
use workloads::generator::Feature;
use workloads::scenario::{self, Group, Scenario};
use workloads::traffic::Traffic;

use crate::plan::{BrokerPlan, ClockOff, CutOff, Flush, LateStart, Phases, Plan, Replication};

/// A feature, the name of its random stream, and the function that adds the feature to a plan.
type Step = (Feature, &'static str, fn(&mut Plan, &Rng));

/// The features that depend on the drawn nodes and traffic, in the order in which they are added.
const STEPS: &[Step] = &[
    (Feature::RollingRestart, "restarts", crate::operations::add_restarts),
    (Feature::Bucket, "tier", crate::tier::add),
    (Feature::Devices, "devices", crate::health::add_devices),
    (Feature::Health, "monitor", crate::health::add_monitor),
    (Feature::Mistakes, "mistakes", crate::mistakes::add),
    (Feature::Copies, "copies", crate::staging::add_copies),
    (Feature::Restores, "restores", crate::staging::add_restores),
    (Feature::Joins, "joins", crate::staging::add_joins),
    (Feature::Tools, "tools", crate::staging::add_tools),
    (Feature::Migration, "migration", crate::staging::add_migration),
    (Feature::Sites, "sites", crate::sites::add_actions),
    (Feature::Chaos, "chaos", crate::chaos::add),
    (Feature::Gateway, "gateways", crate::gateways::add),
    (Feature::Joins, "drains", crate::staging::add_drain),
];

/// Generates the plan for `scenario` and `seed`. `rng` is the seed's random stream for plans; each
/// part of the plan uses its own child stream.
pub fn plan(scenario: &Scenario, seed: u64, rng: &Rng) -> Plan {
    let (namesrvs, brokers) = servers(scenario, &rng.stream("servers"));
    let traffic = workloads::traffic::plan(scenario, &rng.stream("workloads"));
    let phases = Phases {
        calm_ms: scenario.phases.calm * 1_000,
        fault_ms: scenario.phases.fault * 1_000,
        settle_ms: scenario.phases.settle * 1_000,
    };
    let has = |feature| scenario.features.contains(&feature);
    let is_dense = has(Feature::LeaderFaults) || has(Feature::RollingRestart);
    let mut plan = Plan {
        scenario: scenario.name.clone(),
        title: scenario.title.clone(),
        seed,
        features: scenario.features.clone(),
        buggify: rng.stream("buggify").chance(0.5),
        probes: rng.stream("probes").chance(0.5),
        skips: rng.stream("skips").chance(0.9),
        starts_directly: rng.stream("starts_directly").chance(0.5),
        // Only the reference model knows which messages have expired.
        keeps_budget: is_dense || has(Feature::Bucket) || has(Feature::TopicRetention),
        checks_health: false,
        downtime_ms_max: is_dense.then_some(3_000),
        // Each split wakes the reader once more, so most seeds have few.
        split_one_in: rng.stream("splits").chance(0.75).then_some(30),
        cut_ms: None,
        together: false,
        phases,
        stay_dead: Vec::new(),
        cut_off: Vec::new(),
        clocks_off: Vec::new(),
        late_starts: Vec::new(),
        namesrvs,
        brokers,
        strikes: Vec::new(),
        traffic,
        tier: None,
        gateways: Vec::new(),
        chaos: None,
    };
    if plan.has(Feature::Sites) {
        crate::sites::add_standby(&mut plan, &rng.stream("standby"));
    }
    plan.stay_dead = stay_dead(&plan, &rng.stream("core"));
    cut_off(&mut plan, &rng.stream("cut off"));
    if scenario.cluster.cut_for_ever {
        let rng = rng.stream("broker cut off");
        let node = plan.brokers[rng.below(plan.brokers.len() as u64) as usize].node.clone();
        plan.cut_off.push(CutOff { node, hears: rng.chance(0.5) });
    }
    plan.clocks_off = clocks_off(&plan.clients(), &rng.stream("clocks off"));
    plan.late_starts = late_starts(&plan, &rng.stream("late starts"));
    let rng = rng.stream("strikes");
    let bursts_ms = crate::episodes::add(scenario, &mut plan, &rng);
    if plan.has(Feature::LeaderFaults) {
        crate::situations::add(&mut plan, &bursts_ms, &rng.stream("situations"));
    }
    for (feature, stream, add) in STEPS {
        if plan.has(*feature) {
            add(&mut plan, &rng.stream(stream));
            plan.strikes.sort_by_key(|strike| strike.at);
        }
    }
    crate::operations::adapt(&mut plan, &rng.stream("operations"));
    // The recovery checks cannot distinguish a lost file from a file that the store failed to write.
    plan.starts_directly |=
        plan.strikes.iter().any(|it| it.kind == scenario::NemesisKind::LoseFiles);
    plan
}

/// The share of the workloads whose consumers start at any time of the run.
const LATE_GROUPS_SHARE: f64 = 0.3;
/// The latest start of the other clients, in ms.
const START_MS_MAX: u64 = 2_000;

/// Draws the start of each client. An operator of the cluster starts at once, because its plan has the
/// times of the faults.
fn late_starts(plan: &Plan, rng: &Rng) -> Vec<LateStart> {
    let run_ms = plan.phases.calm_ms + plan.phases.fault_ms;
    let mut starts = Vec::new();
    for traffic in plan.traffic.iter().filter(|traffic| !matches!(traffic, Traffic::Cluster(_))) {
        let group_ms = if rng.chance(LATE_GROUPS_SHARE) { rng.below(run_ms + 1) } else { 0 };
        let is_group = matches!(traffic, Traffic::Consume(_) | Traffic::Pop(_) | Traffic::Grpc(_));
        for client in traffic.clients() {
            let from_ms = if is_group && client.contains("-member-") { group_ms } else { 0 };
            starts.push(LateStart { client, after_ms: from_ms + rng.below(START_MS_MAX) });
        }
    }
    starts
}

/// The default limit on open `ConsumeQueue` files.
const QUEUE_FILES_OPEN: u64 = 3;
/// The default number of entries in an `IndexFile`.
const INDEX_ENTRIES: u32 = 20;

/// Generates the name servers and brokers. Store files are small, so that runs cross file
/// boundaries frequently.
fn servers(scenario: &Scenario, rng: &Rng) -> (Vec<String>, Vec<BrokerPlan>) {
    let cluster = &scenario.cluster;
    let flush = flush(cluster.flush, rng);
    let (namesrvs, brokers) = (cluster.namesrv.draw(rng), cluster.alone().draw(rng));
    let kept_ms = cluster.kept_s.map(|kept_s| kept_s.draw(rng) * 1_000);
    let disk_bytes = cluster.disk_kib.map(|kib| kib.draw(rng) << 10);
    let index_entries = cluster.index_entries.unwrap_or(INDEX_ENTRIES);
    let delays = rng.stream("delays");
    // The limit is usually low enough that delayed messages constantly spill to run files, which
    // are then merged.
    let delays_in_memory_max = delays.chance(0.8).then(|| 1 + delays.below(20));
    let checks = rng.stream("transactions");
    let transaction_timeout_ms = cluster.transaction_timeout_ms.map(|ms| ms.draw(&checks));
    let transaction_interval_ms = cluster.transaction_interval_ms.map(|ms| ms.draw(&checks));
    let settings = cluster.settings;
    let alone = |node: String, flush: Flush| BrokerPlan {
        node,
        name: None,
        id: 0,
        replication: Replication::Alone,
        flush,
        pool: cluster.pool,
        pool_scarce: cluster.pool_scarce,
        kept_ms,
        disk_bytes,
        copy_on_write: cluster.copy_on_write,
        segment_size: settings.segment_size.unwrap_or(64 << 10),
        queue_segment_entries: settings.queue_segment_entries.unwrap_or(20),
        // About four slots per five entries, which is RocketMQ's ratio.
        index_slots: index_entries / 5 * 4,
        index_entries,
        queue_files_open_max: cluster.queue_files_open.unwrap_or(QUEUE_FILES_OPEN),
        queue_syncs_max: settings.queue_syncs_max.unwrap_or(4),
        delays_in_memory_max,
        topic_queues: 4,
        // Shorter than the client's timeout, so that the client learns that its message is stored
        // but not flushed.
        sync_flush_timeout_ms: 1_000,
        transaction_timeout_ms,
        transaction_interval_ms,
        accounts: cluster.accounts,
        duplicate_window_ms: cluster.duplicate_window_ms,
        preferred_leader: cluster.preferred_leader,
        flush_interval_ms: settings.flush_interval_ms,
        flush_pages_least: settings.flush_pages_least,
        flush_thorough_ms: settings.flush_thorough_ms,
        queue_flush_interval_ms: settings.queue_flush_interval_ms,
        slave_catch_up_rate: settings.slave_catch_up_rate,
        cluster_secret: settings.cluster_secret,
        is_standby: false,
    };
    let names = (0..namesrvs).map(|number| format!("namesrv-{number}"));
    let mut all: Vec<BrokerPlan> =
        (0..brokers).map(|number| alone(format!("broker-{number}"), flush)).collect();
    for (number, group) in (brokers..).zip(&cluster.groups) {
        let (replication, copies, flush) = copies(group, rng);
        let name = format!("broker-{number}");
        all.extend((0..copies).map(|id| BrokerPlan {
            name: Some(name.clone()),
            id,
            replication,
            ..alone(format!("{name}-{id}"), flush)
        }));
    }
    (names.collect(), all)
}

fn flush(of: scenario::Flush, rng: &Rng) -> Flush {
    match of {
        scenario::Flush::Sync => Flush::Sync,
        scenario::Flush::Async => Flush::Async,
        scenario::Flush::Any if rng.chance(0.5) => Flush::Sync,
        scenario::Flush::Any => Flush::Async,
    }
}

/// Returns the replication mode, replica count and flush mode of a group.
fn copies(group: &Group, rng: &Rng) -> (Replication, u64, Flush) {
    match group {
        Group::AsyncMaster { slaves, flush: of } => {
            (Replication::AsyncMaster, 1 + slaves.draw(rng), flush(*of, rng))
        }
        Group::SyncMaster { slaves, flush: of } => {
            (Replication::SyncMaster, 1 + slaves.draw(rng), flush(*of, rng))
        }
        Group::Raft { members, flush: of } => {
            (Replication::Raft, members.draw(rng).max(1), flush(*of, rng))
        }
    }
}

/// Chooses the nodes that are not restarted after the heal. One name server, one consumer of each
/// group and every broker survive, so that all guarantees can still be met.
fn stay_dead(plan: &Plan, rng: &Rng) -> Vec<String> {
    // Removes random nodes of one kind, leaving at least `least`.
    let mut dead = Vec::new();
    let mut kill_some = |kind: &[String], least: usize| {
        let mut left = kind.to_vec();
        while left.len() > least && rng.chance(0.3) {
            dead.push(left.swap_remove(rng.below(left.len() as u64) as usize));
        }
    };
    kill_some(&plan.namesrvs, 1);
    for traffic in &plan.traffic {
        let clients = traffic.clients();
        let kind = |name: &String| name.split("-member-").next().unwrap_or_default().to_owned();
        let groups: BTreeSet<String> =
            clients.iter().filter(|name| name.contains("-member-")).map(kind).collect();
        for group in groups {
            let prefix = format!("{group}-member-");
            let members: Vec<String> =
                clients.iter().filter(|name| name.starts_with(&prefix)).cloned().collect();
            kill_some(&members, if traffic.is_broadcast() { members.len() } else { 1 });
        }
        // No guarantee depends on a producer or a reader finishing its work.
        let others: Vec<String> =
            clients.into_iter().filter(|name| !name.contains("-member-")).collect();
        kill_some(&others, 0);
    }
    // These clients run their final checks after the heal.
    dead.retain(|name| !name.starts_with("admin-") && !name.starts_with("auditor-"));
    dead
}

/// Turns some of the name servers that would stay dead into live nodes behind a one-way partition.
/// That is harder on their peers, because connections stay open and responses never arrive.
fn cut_off(plan: &mut Plan, rng: &Rng) {
    let is_cut = |node: &String| plan.namesrvs.contains(node) && rng.chance(0.5);
    let (cut, dead): (Vec<_>, Vec<_>) = plan.stay_dead.drain(..).partition(is_cut);
    plan.stay_dead = dead;
    plan.cut_off = cut.into_iter().map(|node| CutOff { node, hears: rng.chance(0.5) }).collect();
}

/// Gives every client an initial clock skew in one seed out of four, because clients and brokers
/// need not agree on the time.
fn clocks_off(clients: &[String], rng: &Rng) -> Vec<ClockOff> {
    if !rng.chance(0.25) {
        return Vec::new();
    }
    let off = |node: &String| {
        let scale = [1_000, 60_000, 12 * 3_600_000][rng.below(3) as usize];
        let by_ms = 1 + rng.below(scale) as i64;
        ClockOff { node: node.clone(), by_ms: if rng.chance(0.5) { by_ms } else { -by_ms } }
    };
    clients.iter().map(off).collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Returns a plan of the scenario `name`.
    pub(crate) fn drawn(name: &str, seed: u8) -> Plan {
        let rng = Rng::from_seed([seed; 32]);
        let scenario = workloads::generator::generate(name, 1, &rng);
        plan(&scenario.expect("the scenario exists"), 1, &rng)
    }

    #[test]
    fn a_share_of_the_seeds_relays_applications_but_no_operator() {
        let mut relayed = 0;
        for seed in 0..=255 {
            let plan = drawn("resets", seed);
            relayed += usize::from(!plan.gateways.is_empty());
            let mut clients = plan.gateways.iter().flat_map(|gateway| &gateway.clients);
            assert!(clients.all(|name| !name.starts_with("operator-")), "{plan:?}");
            let direct = plan.without_gateways(0..plan.gateways.len());
            assert!(direct.strikes.iter().all(|fault| direct.nodes().contains(&fault.node)));
        }
        assert!((16..64).contains(&relayed), "{relayed} of 256");
    }

    #[test]
    fn one_name_server_always_stays_reachable() {
        let mut cuts = 0;
        for seed in 0..200 {
            let plan = drawn("everything", seed);
            cuts += plan.cut_off.len();
            let gone = plan.cut_off.len() + plan.stay_dead.len();
            let all_live = plan.namesrvs.iter().any(|node| {
                !plan.stay_dead.contains(node) && plan.cut_off.iter().all(|cut| cut.node != *node)
            });
            assert!(all_live && gone <= plan.nodes().len(), "{plan:?}");
        }
        assert!((5..60).contains(&cuts), "{cuts} of 200");
    }

    #[test]
    fn brokers_share_a_name_only_within_a_replica_group() {
        let text = r#"
            title = "a master, its slaves, and a group that elects"
            run = []
            [cluster]
            namesrv = 2
            groups = [
                { mode = "sync_master", slaves = 2, flush = "sync" },
                { mode = "raft", flush = "async" },
            ]
        "#;
        let groups = scenario::parse("groups", text).expect("the scenario parses");
        let brokers = plan(&groups, 1, &Rng::from_seed([1; 32])).brokers;
        let told = |at: &BrokerPlan| (at.node.clone(), at.name().to_owned(), at.id, at.replication);
        let expected = |group: u64, id: u64, mode| {
            (format!("broker-{group}-{id}"), format!("broker-{group}"), id, mode)
        };
        let pair = (0..3).map(|id| expected(0, id, Replication::SyncMaster));
        let raft = (0..3).map(|id| expected(1, id, Replication::Raft));
        let all: Vec<_> = brokers.iter().map(told).collect();
        assert_eq!(all, pair.chain(raft).collect::<Vec<_>>());
        let syncs = brokers.iter().filter(|broker| broker.flush == Flush::Sync).count();
        assert_eq!(syncs, 3);
        let alone = drawn("everything", 1).brokers;
        assert!(alone.iter().all(|at| at.name() == at.node && at.replication.is_alone()));
    }
}

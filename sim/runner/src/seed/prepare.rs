//! Builds the cluster of a plan, with its observer and its director.

use std::time::Duration;

use broker::BrokerConfig;
use invariants::Watch;
use invariants::promise::{
    Broker, Checks, Cluster, Flush, Replica, Replication, commit_horizon_ms, horizon_ms,
};
use sim::{Control, Node};
use sim_capsule::Plan;
use store::FlushMode;
use workloads::Recorder;
use workloads::cluster::Task;
use workloads::scenario::NemesisKind;
use workloads::traffic::Traffic;

use super::director::Director;
use super::observer::Observer;
use super::servers::{Role, Server};
use super::tier::Tier;
use super::{chaos, latencies, notes};

/// The interval between two passes of the scrub in a run with corruption, in ms.
const SCRUB_INTERVAL_MS: u64 = 20_000;
/// A `consumerStallTime` that spans three commits of a consumer, and that a load on the disks exceeds.
const CONSUMER_STALL_MS: u64 = 15_000;

/// Starts the servers and sets up the invariant checker with each broker's durability guarantee.
pub(super) fn prepare(control: &Control, plan: &Plan, tier: Option<&Tier>) -> Director {
    if let Some(one_in) = plan.split_one_in {
        control.shape_net(|shape| shape.split_one_in = one_in);
    }
    let namesrvs: Vec<Node> = plan.namesrvs.iter().map(|name| control.node(name)).collect();
    let hosts = Vec::from_iter(plan.namesrv_hosts().iter().map(|name| control.node(name)));
    let addresses = super::config::namesrv_addresses(&hosts);
    super::transport::install(control, plan);
    let mut cluster = Cluster::new();
    let mut brokers: Vec<(Node, BrokerConfig)> = Vec::new();
    for broker in &plan.brokers {
        let node = control.node(&broker.node);
        let master = plan.brokers.iter().find(|other| other.name() == broker.name());
        let master = master.map_or(node.clone(), |master| control.node(&master.node));
        let mut config = super::config::broker_config((&node, &master), addresses.clone(), broker);
        if broker.replication == sim_capsule::Replication::Raft {
            let members = plan.brokers.iter().filter(|other| other.name() == broker.name());
            // The first site learns of the standby through a membership change.
            let members = members.filter(|other| broker.is_standby || !other.is_standby);
            let members: Vec<Node> = members.map(|other| control.node(&other.node)).collect();
            super::config::elect(&mut config, &node, &members, broker.preferred_leader);
            config.follow_member_name_servers(super::config::NAMESRV_PORT);
            super::sites::setup::configure(&mut config, plan, broker);
        }
        if plan.traffic.iter().any(|traffic| matches!(traffic, Traffic::Admin(_))) {
            super::config::enable_optional_features(
                &mut config,
                &node,
                &control.stream("features"),
            );
        }
        if plan.traffic.iter().any(|traffic| matches!(traffic, Traffic::Grpc(_))) {
            config.grpc_listen = Some(format!("{}:{}", node.ip(), workloads::grpc::PORT));
        }
        if plan.has_mistakes() {
            // A mistake can end before the default interval has passed without a leader fault.
            config.flush_delay_offset_interval_ms = 2_000;
        }
        super::config::draw_intervals(&mut config, plan, &control.stream("intervals"));
        super::config::lower_limits(&mut config, &control.stream("limits"));
        super::config::prepare_operations(&mut config, plan, &control.stream("drain"));
        let can_corrupt_log = plan.strikes.iter().any(|strike| {
            matches!(strike.kind, NemesisKind::BitRot | NemesisKind::MisdirectedWrite)
                || strike.files == sim_capsule::ANY_FILE
        });
        if can_corrupt_log {
            config.properties.push(("scrubInterval".to_owned(), SCRUB_INTERVAL_MS.to_string()));
        }
        config.store.retention.keeps_unconsumed = plan.has(sim_capsule::Feature::KeepUnconsumed);
        if plan.has(sim_capsule::Feature::Devices) {
            config.consumer_stall_ms = CONSUMER_STALL_MS;
            config.properties.push(("consumerStallTime".to_owned(), CONSUMER_STALL_MS.to_string()));
        }
        if let Some(bytes) = broker.disk_bytes {
            sim::fault::full_disk::capacity(control, &node, bytes);
        }
        if broker.copy_on_write {
            sim::fault::full_disk::copy_on_write(control, &node);
        }
        let replication = replication(broker.replication);
        let known = cluster.entry(broker.name().to_owned());
        let kept_ms = config.store.retention.reserved_ms;
        let checks = Checks {
            timeout_ms: config.transaction_timeout_ms,
            interval_ms: config.transaction_check_interval_ms,
            max: config.transaction_checks_max,
            age_ms_max: kept_ms - (kept_ms / 4).min(3_600_000),
        };
        let known = known.or_insert(Broker { replication, copies: Vec::new(), checks });
        known.copies.push(promise(&node, &config));
        if let Some(tier) = tier {
            tier.configure(&mut config);
        }
        brokers.push((node, config));
    }
    let truth = control.clone();
    let recorder = Recorder::new(move || truth.now_true_ms()).overheard(notes::listener(control));
    chaos::layer::enable(plan, &mut brokers, &recorder);
    latencies::vary(control, brokers.iter().map(|(node, _)| node));
    let mut watch = Watch::new(cluster, invariants::all());
    watch.locate_namesrvs(plan.namesrv_hosts());
    watch.retain_transactions(brokers.first().map_or(0, |it| it.1.store.retention.reserved_ms));
    watch.deduplicate(brokers.first().map_or(0, |it| it.1.duplicate_window_ms));
    watch.inject_chaos(plan.chaos.is_some());
    watch.keep_unconsumed(plan.has(sim_capsule::Feature::KeepUnconsumed));
    // All brokers of a run have the same retention policy.
    let policy = plan.brokers.first().map(super::config::retention).unwrap_or_default();
    let observer = Observer::new(control.clone(), recorder.clone(), watch, policy);
    let mut director = Director::new(control.clone(), observer, recorder);
    director.namesrv = addresses;
    director.starts_directly = plan.starts_directly;
    director.keeps_budget = plan.keeps_budget;
    director.is_rolling = plan.operator(Task::Restart).is_some();
    director.downtime_max =
        plan.downtime_ms_max.map_or(director.downtime_max, Duration::from_millis);
    director.has_accounts = plan.brokers.iter().any(|broker| broker.accounts);
    let fills_disk = |kind| matches!(kind, NemesisKind::FullDisk | NemesisKind::NearlyFullDisk);
    director.has_retention = plan.brokers.iter().any(|broker| broker.kept_ms.is_some());
    director.may_trim_queues = director.has_retention
        || plan.has(sim_capsule::Feature::TopicRetention)
        || plan.strikes.iter().any(|strike| fills_disk(strike.kind));
    director.add_gateways(plan);
    let secret = brokers.iter().find_map(|(_, config)| config.cluster_secret.clone());
    for node in namesrvs {
        director.add_server(Server::new(node, Role::Namesrv(secret.clone())));
    }
    let servers =
        brokers.into_iter().map(|(node, it)| Server::new(node, Role::Broker(Box::new(it))));
    director.add_brokers(servers.collect(), &plan.strikes);
    director
}

/// `inSyncReplicas`: the number of replicas that must have a message before a synchronous master
/// acknowledges it.
const IN_SYNC: usize = 2;

fn replication(of: sim_capsule::Replication) -> Replication {
    match of {
        sim_capsule::Replication::Alone => Replication::Alone,
        sim_capsule::Replication::AsyncMaster => Replication::AsyncMaster,
        sim_capsule::Replication::SyncMaster => Replication::SyncMaster { in_sync: IN_SYNC },
        sim_capsule::Replication::Raft => Replication::Raft,
    }
}

/// Returns the durability guarantee of a broker's local disk.
fn promise(node: &Node, config: &BrokerConfig) -> Replica {
    let store = &config.store;
    let flush = match store.flush {
        FlushMode::Sync => Flush::Sync,
        FlushMode::Async => Flush::Async,
    };
    let horizon_ms =
        horizon_ms(store.flush_interval_ms, store.flush_pages_least, store.flush_thorough_ms);
    let commit_ms = store.pool_in_use().map(|pool| commit_horizon_ms(pool.commit_delay_ms()));
    Replica { node: node.name().to_owned(), flush, horizon_ms, commit_ms }
}

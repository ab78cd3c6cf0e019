//! The phases of a run: prepare, calm, faults, heal, settle, end.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use broker::BrokerConfig;
use invariants::Watch;
use invariants::disk::{NodeDisk, Room};
use invariants::history::What;
use invariants::ledger::Fault;
use invariants::promise::{
    Broker, Checks, Cluster, Flush, Replica, Replication, commit_horizon_ms, horizon_ms,
};
use runtime::sync::{Either, race};
use sim::{Control, Node, World};
use sim_capsule::Plan;
use store::{FlushMode, Retention};
use workloads::cluster::{SCALER, Task};
use workloads::scenario::NemesisKind;
use workloads::traffic::Traffic;
use workloads::{Recorder, Workload, probe, settle};

use super::delayed;
use super::director::{Client, Director};
use super::log::Log;
use super::observer::Observer;
use super::servers::{Role, Server};
use super::tier::Tier;
use super::{
    chaos, expiry, health, latencies, migration, mistakes, newcomer, notes, offline, verdict,
};
use crate::outcome::{BrokenInvariant, SeedOutcome};

/// The node of the client that waits for consumers to drain and reads all queues back.
const SETTLER: &str = "settler";
/// The event limit up to the heal, a few hundred times what the longest run needs. Exceeding it
/// fails the run, so that a loop that never sleeps is reported instead of hanging.
const EVENTS_MAX: u64 = 100_000_000;
/// The event limit from the heal to the end of the run. It bounds progress in steps as well as in
/// time.
const SETTLE_EVENTS_MAX: u64 = 20_000_000;
/// The time limit for the servers to start without faults.
const PREPARE_MAX: Duration = Duration::from_secs(120);
/// The time limit for the clients to shut down without faults.
const LEAVE_MAX: Duration = Duration::from_secs(120);
/// The interval between two passes of the scrub in a run with corruption, in ms.
const SCRUB_INTERVAL_MS: u64 = 20_000;
/// A probe can make a queue's last file obsolete. Together with the drain, this time covers the
/// flush of the probe and the cleaner's next pass.
const QUEUE_CLEANUP_TIME: Duration = Duration::from_secs(15);
/// The time in which brokers finish the sends of a producer that has died or timed out.
const ABANDONED_SEND_TIME: Duration = Duration::from_secs(10);
/// The time in which the last changes of the clients are appended and replicated.
const STATE_WRITE_TIME: Duration = Duration::from_secs(1);

/// Runs `plan` in `world`, which must have the plan's seed, and returns the outcome.
pub(crate) fn run(world: &World, plan: &Plan) -> SeedOutcome {
    world.probes().set_buggify(plan.buggify);
    world.probes().record_assertions();
    world.probes().expect_divergence(super::divergence::MARKER);
    world.trace().allow(EVENTS_MAX);
    runtime::sometimes!("runner: a goal that cannot hold", plan.seed != world.seed());
    let control = world.control();
    let log = Log::new(control.clone());
    let played = async {
        let tier = Tier::start(&control, plan);
        let mut director = prepare(&control, plan, tier.as_ref());
        let mut stalls = Vec::new();
        let played = play(&mut director, (plan, tier.as_ref()), &mut stalls);
        match plan.cut_ms {
            // Work that is still in progress when the run is stopped early is not a stall.
            Some(cut_ms) => {
                race(control.sleep(Duration::from_millis(cut_ms)), played).await;
            }
            None => played.await,
        }
        chaos::layer::disable(&director);
        director.observer.catch_up();
        if plan.has_mistakes() {
            return (director, stalls);
        }
        stalls.extend(director.outage().map(|outage| verdict::stall(&outage, &director)));
        stalls.extend(tier.as_ref().and_then(|tier| tier.check_objects(&mut director)));
        if plan.cut_ms.is_none() && stalls.is_empty() && director.observer.failed().is_none() {
            if plan.traffic.iter().any(|it| matches!(it, Traffic::Retention(_))) {
                stalls.extend(expiry::check(&mut director, plan));
            }
            stalls.extend(offline::inspect(&director).await);
            if let Some(tier) = &tier {
                stalls.extend(tier.check(&mut director).await);
            } else {
                stalls.extend(newcomer::join(&director).await);
                stalls.extend(migration::migrate(&director).await);
            }
            if plan.checks_health && stalls.is_empty() {
                stalls.extend(health::check(&mut director).await);
            }
            if plan.chaos.is_some() && stalls.is_empty() {
                director.chaos_checks += 1;
                stalls.extend(chaos::phase::check(world).await);
            }
        }
        (director, stalls)
    };
    let (director, stalls) = log.watch(|| world.block_on(played));
    verdict::outcome(world, plan, &director, (stalls, &log))
}

async fn play(
    director: &mut Director,
    (plan, tier): (&Plan, Option<&Tier>),
    stalls: &mut Vec<BrokenInvariant>,
) {
    notes::phase(&director.control, "prepare");
    let mut site = plan.has_mistakes().then(|| mistakes::Site::new(&director.control, plan, tier));
    if let Some(site) = &mut site
        && let Err(details) = mistakes::install(site, director).await
    {
        return stalls.push(mistakes::violation(details));
    }
    if !director.run_for(PREPARE_MAX, Director::all_up).await {
        stalls.push(verdict::stall("the servers did not start", director));
        return;
    }
    let workloads: Vec<Arc<dyn Workload>> = plan.traffic.iter().map(Traffic::workload).collect();
    for off in &plan.clocks_off {
        let node = director.control.node(plan.node_of(&off.node));
        sim::fault::clock::jump(&director.control, &node, off.by_ms);
    }
    for workload in &workloads {
        for (index, name) in workload.clients().iter().enumerate() {
            let (name, node) = (name.clone(), director.control.node(plan.node_of(name)));
            director.add_client(Client { name, node, workload: workload.clone(), index });
        }
    }
    notes::phase(&director.control, "calm");
    director.run_for(Duration::from_millis(plan.phases.calm_ms), |_| false).await;
    notes::phase(&director.control, "faults");
    if let Some(site) = &mut site {
        if let Err(details) = mistakes::make_all(site, director).await {
            return stalls.push(mistakes::violation(details));
        }
    } else {
        director.plan(&plan.strikes);
        if let Some(tier) = tier {
            tier.plan_faults(director);
        }
        let has_ended = |director: &Director| director.control.elapsed() >= director.heals_at;
        director.run_for(Duration::from_millis(plan.phases.fault_ms), has_ended).await;
    }
    let dead: Vec<Node> =
        plan.stay_dead.iter().filter_map(|name| director.control.find(name)).collect();
    notes::phase(&director.control, "heal");
    // Create the node before the heal, so that the permanent partitions also apply to it.
    director.control.node(SETTLER);
    director.heal(&dead, &plan.cut_off);
    director.control.trace().allow(SETTLE_EVENTS_MAX);
    let limit = Duration::from_millis(plan.phases.settle_ms);
    if settle(director, (limit, plan), &workloads, stalls).await {
        let rests = plan.traffic.iter().any(Traffic::stores_later);
        read_back(director, &workloads, stalls).await;
        match &mut site {
            Some(site) => {
                stalls.extend(mistakes::judge(site, director).await.err().map(mistakes::violation))
            }
            None => check_disks(director, rests).await,
        }
    }
}

/// Starts the servers and sets up the invariant checker with each broker's durability guarantee.
fn prepare(control: &Control, plan: &Plan, tier: Option<&Tier>) -> Director {
    if let Some(one_in) = plan.split_one_in {
        control.shape_net(|shape| shape.split_one_in = one_in);
    }
    let namesrvs: Vec<Node> = plan.namesrvs.iter().map(|name| control.node(name)).collect();
    let addresses = super::config::namesrv_addresses(&namesrvs);
    let mut cluster = Cluster::new();
    let mut brokers: Vec<(Node, BrokerConfig)> = Vec::new();
    for broker in &plan.brokers {
        let node = control.node(&broker.node);
        let master = plan.brokers.iter().find(|other| other.name() == broker.name());
        let master = master.map_or(node.clone(), |master| control.node(&master.node));
        let mut config = super::config::broker_config((&node, &master), addresses.clone(), broker);
        if broker.replication == sim_capsule::Replication::Raft {
            let members = plan.brokers.iter().filter(|other| other.name() == broker.name());
            let members: Vec<Node> = members.map(|other| control.node(&other.node)).collect();
            super::config::elect(&mut config, &node, &members, broker.preferred_leader);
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
        super::config::lower_limits(&mut config, &control.stream("limits"));
        super::config::prepare_operations(&mut config, plan, &control.stream("drain"));
        let can_corrupt_log = plan.strikes.iter().any(|strike| {
            matches!(strike.kind, NemesisKind::BitRot | NemesisKind::MisdirectedWrite)
                || strike.files == sim_capsule::ANY_FILE
        });
        if can_corrupt_log {
            config.properties.push(("scrubInterval".to_owned(), SCRUB_INTERVAL_MS.to_string()));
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
    let mut watch = if plan.has_mistakes() {
        // The operator starts the brokers from their configuration files.
        brokers.clear();
        mistakes::watch(cluster)
    } else {
        Watch::new(cluster, invariants::all())
    };
    watch.retain_transactions(brokers.first().map_or(0, |it| it.1.store.retention.reserved_ms));
    // All brokers of a run have the same retention policy.
    let policy = plan.brokers.first().map(super::config::retention).unwrap_or_default();
    let observer = Observer::new(control.clone(), recorder.clone(), watch, policy);
    let mut director = Director::new(control.clone(), observer, recorder);
    director.namesrv = addresses;
    director.starts_directly = plan.starts_directly;
    director.has_mistakes = plan.has_mistakes();
    director.keeps_budget = plan.keeps_budget;
    director.is_rolling = plan.operator(Task::Restart).is_some();
    director.downtime_max =
        plan.downtime_ms_max.map_or(director.downtime_max, Duration::from_millis);
    director.has_accounts = plan.brokers.iter().any(|broker| broker.accounts);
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

/// Waits until all sent messages are consumed. Returns false if the servers did not come up after
/// the heal.
async fn settle(
    director: &mut Director,
    (limit, plan): (Duration, &Plan),
    workloads: &[Arc<dyn Workload>],
    stalls: &mut Vec<BrokenInvariant>,
) -> bool {
    if !director.run_for(limit, Director::all_up).await {
        stalls.push(verdict::stall("the servers did not come up after the heal", director));
        return false;
    }
    notes::phase(&director.control, "settle");
    director.quiet.stop();
    let sent = |director: &Director| {
        !director.busy().iter().any(|name| name.starts_with("producer") || name.starts_with(SCALER))
    };
    if !director.run_for(limit, sent).await {
        stalls.push(verdict::stall("producers or operators did not finish", director));
    }
    // No server starts or stops from here on, so the routes converge during the following waits.
    let (control, routes_at) =
        (director.control.clone(), director.control.elapsed() + settle::ROUTES_SETTLE);
    let routes_left = move || routes_at.saturating_sub(control.elapsed());
    if plan.skips && plan.brokers.iter().any(|it| it.duplicate_window_ms.is_some()) {
        // Skipping time ends the window of deduplication, so no send may be in progress.
        director.run_for(ABANDONED_SEND_TIME, |_| false).await;
    }
    delayed::wait(director, limit, plan.skips).await;
    if plan.probes {
        probe(director, (routes_left(), limit), workloads, stalls).await;
        let entries = director.observer.watch().ledger().entries();
        if entries.iter().any(|entry| matches!(entry.fault, Fault::Deleted(_))) {
            director.run_for(QUEUE_CLEANUP_TIME, |_| false).await;
        }
    }
    let groups: Vec<_> = workloads.iter().flat_map(|workload| workload.groups()).collect();
    let stage = director.stage(&director.control.node(SETTLER));
    let drained = async move { settle::drain_after(&stage, &groups, routes_left(), limit).await };
    if let Err(stuck) = watch_settler(director, limit, drained).await {
        stalls.push(verdict::stall(&format!("consumers did not drain: {stuck}"), director));
    } else {
        director.recorder.record(What::Drained);
    }
    true
}

/// Sends a probe message to every queue.
async fn probe(
    director: &mut Director,
    (routes_left, limit): (Duration, Duration),
    workloads: &[Arc<dyn Workload>],
    stalls: &mut Vec<BrokenInvariant>,
) {
    let (stage, topics) = (director.stage(&director.control.node(SETTLER)), topics_of(workloads));
    let probed = async move {
        probe::probe_after(&stage, &topics, routes_left).await;
        Ok(())
    };
    if let Err(stuck) = watch_settler(director, limit, probed).await {
        stalls
            .push(verdict::stall(&format!("the probe messages were not sent: {stuck}"), director));
    }
}

/// Shuts down the clients, and reads all queues back.
async fn read_back(
    director: &mut Director,
    workloads: &[Arc<dyn Workload>],
    stalls: &mut Vec<BrokenInvariant>,
) {
    notes::phase(&director.control, "end");
    director.leave.stop();
    if !director.run_for(LEAVE_MAX, |director| director.busy().is_empty()).await {
        stalls.push(verdict::stall("clients did not shut down", director));
    }
    let settler = director.control.node(SETTLER);
    stalls.extend(director.check_gateway_reports(&settler).await.map(health::violation));
    director.remove_gateways();
    // This precedes the final read, so only the scrub finds the corruption of consumed messages.
    director.wait_for_repairs().await;
    let (stage, topics) = (director.stage(&director.control.node(SETTLER)), topics_of(workloads));
    let read = async move {
        settle::ask_name_servers(&stage).await;
        settle::read_back(&stage, &topics, LEAVE_MAX).await
    };
    if let Err(stuck) = watch_settler(director, LEAVE_MAX, read).await {
        let what = format!("the queues could not be read back: {stuck}");
        stalls.push(verdict::stall(&what, director));
    }
}

/// Checks the disks. With `rests`, it first waits until the brokers stop appending messages of their own.
async fn check_disks(director: &mut Director, rests: bool) {
    if rests {
        delayed::wait_until_idle(director).await;
    } else {
        director.run_for(STATE_WRITE_TIME, |_| false).await;
        // Retention turns leased messages into dead letters, also after the clients have left.
        if delayed::ends_with_dead_letter(director) {
            delayed::wait_until_idle(director).await;
        }
    }
    let brokers = director.servers().filter(|server| matches!(server.role, Role::Broker(_)));
    let disks: Vec<NodeDisk> = brokers
        .map(|server| {
            let images = director.control.disk_image(&server.node);
            let disk = NodeDisk::new(server.node.name(), images.cache).on_device(images.durable);
            let policy = director.observer.policy();
            let clock_ms = delayed::clock_ms(&director.control, &server.node);
            let disk = disk.at_ms(clock_ms).looked_at(director.control.now_true_ms());
            NodeDisk { room: room(&director.control, &server.node, policy), ..disk }
        })
        .collect();
    director.observer.quiet(&disks);
}

/// Returns the distinct topics of all workloads.
fn topics_of(workloads: &[Arc<dyn Workload>]) -> Vec<String> {
    let topics: BTreeSet<String> =
        workloads.iter().flat_map(|workload| workload.topics()).collect();
    topics.into_iter().collect()
}

/// Returns a broker's disk usage and retention limits, or `None` if its disk cannot be queried.
fn room(control: &Control, node: &Node, policy: &Retention) -> Option<Room> {
    let space = control.runtime(node).disk.space().ok()?;
    // If deletion is limited to certain hours, age alone does not make a file due for deletion.
    let any_hour = policy.hours == store::Hours::ALL;
    Some(Room {
        used: space.total - space.available,
        capacity: space.total,
        kept_ms: if any_hour { policy.reserved_ms } else { u64::MAX / 2 },
        forcible_percent: policy.disk_forcible_percent,
    })
}

/// Runs `task` on the settler node while the run continues. Returns a description of whatever is
/// stuck as the error.
async fn watch_settler(
    director: &mut Director,
    limit: Duration,
    task: impl Future<Output = Result<(), Vec<settle::Stuck>>> + Send + 'static,
) -> Result<(), String> {
    let (control, node) = (director.control.clone(), director.control.node(SETTLER));
    let task = async move { control.on(&node, task).await };
    // The task has its own time limit. This outer limit catches a hang inside a single request.
    let going_on = async {
        director.run_for(limit * 2, |_| false).await;
    };
    match race(going_on, task).await {
        Either::Left(()) => Err("the settler task hung".to_owned()),
        Either::Right(None) => Err("the settler's node died".to_owned()),
        Either::Right(Some(Ok(()))) => Ok(()),
        Either::Right(Some(Err(stuck))) => {
            let lines: Vec<String> = stuck.iter().take(8).map(ToString::to_string).collect();
            Err(format!("{} in total\n{}", stuck.len(), lines.join("\n")))
        }
    }
}

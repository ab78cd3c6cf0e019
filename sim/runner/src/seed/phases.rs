//! The phases of a run: prepare, calm, faults, heal, settle, end.

use std::time::Duration;

use invariants::disk::{NodeDisk, Room};
use invariants::ledger::Fault;
use runtime::sync::race;
use sim::{Control, Node, World};
use sim_capsule::{Feature, Plan, Replication};
use store::Retention;
use workloads::cluster::{SCALER, Task};
use workloads::settle;
use workloads::traffic::Traffic;

use super::convergence::{self, SETTLER};
use super::director::{Client, Director};
use super::log::Log;
use super::operator::{Step, run_until, share};
use super::prepare::prepare;
use super::servers::Role;
use super::tier::Tier;
use super::{actions, delayed};
use super::{chaos, expiry, notes, set_aside, sites, verdict};
use crate::outcome::{BrokenInvariant, SeedOutcome};

/// The event limit up to the heal, a few hundred times what the longest run needs. Exceeding it
/// fails the run, so that a loop that never sleeps is reported instead of hanging.
const EVENTS_MAX: u64 = 100_000_000;
/// The event limit from the heal to the end of the run. It bounds progress in steps as well as in
/// time.
const SETTLE_EVENTS_MAX: u64 = 20_000_000;
/// The time limit for the servers to start without faults.
const PREPARE_MAX: Duration = Duration::from_secs(120);
/// The time in which the name servers and the gateways learn of a new leader.
const REGISTRATION_TIME: Duration = Duration::from_secs(1);
/// The time limit for the clients to shut down without faults.
const LEAVE_MAX: Duration = Duration::from_secs(240);
/// The idle time of a long ending. It exceeds the time in which a broker expires a silent client.
const IDLE_TIME: Duration = Duration::from_secs(200);
/// The time in which a broker checkpoints its last message and cleans its queues, besides the
/// interval of its queue flush, in ms. With ASYNC_FLUSH, a checkpoint waits up to 10 s for the log's
/// flush, and one that began just before the message must end first.
const CHECKPOINT_MS: u64 = 25_000;
/// The time in which the last changes of the clients are appended and replicated.
const STATE_WRITE_TIME: Duration = Duration::from_secs(1);
/// The time limit for the messages that brokers append on their own, such as discarded half messages.
const APPENDS_MAX: Duration = Duration::from_secs(600);

/// Runs `plan` in `world`, which must have the plan's seed, and returns the outcome.
pub(crate) fn run(world: &World, plan: &Plan) -> SeedOutcome {
    world.probes().set_buggify(plan.buggify);
    if plan.operator(Task::Pipeline).is_some() {
        // The ordinary path serves each send in its own task, so it guarantees no order.
        world.probes().disable_site("broker: sends take the ordinary path");
        world.probes().disable_site("broker: forwarded sends take the ordinary path");
    }
    world.probes().record_assertions();
    world.probes().expect_divergence(super::divergence::MARKER);
    world.trace().allow(EVENTS_MAX);
    if !plan.has(Feature::Tls) {
        world.trace().hash_sent_bytes();
    }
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
        stalls.extend(chaos::report::check(&mut director, plan));
        stalls.extend(director.outage().map(|outage| verdict::stall(&outage, &director)));
        stalls.extend(tier.as_ref().and_then(|tier| tier.check_objects(&mut director)));
        if plan.cut_ms.is_none() && stalls.is_empty() && director.observer.failed().is_none() {
            stalls.extend(chaos::report::check_final(&mut director).await);
            if plan.traffic.iter().any(|it| matches!(it, Traffic::Retention(_))) {
                stalls.extend(expiry::check(&mut director, plan));
            }
            if let Some(tier) = &tier {
                stalls.extend(tier.check(&mut director, plan).await);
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
    if !director.run_for(PREPARE_MAX, Director::all_up).await {
        stalls.push(verdict::stall("the servers did not start", director));
        return;
    }
    if let Err(problem) = sites::setup::add_standby(director, plan).await {
        return stalls.push(verdict::stall(&problem, director));
    }
    await_target(director, plan).await;
    for off in &plan.clocks_off {
        let node = director.control.node(plan.node_of(&off.node));
        sim::fault::clock::jump(&director.control, &node, off.by_ms);
    }
    for workload in plan.traffic.iter().map(Traffic::workload) {
        for (index, name) in workload.clients().iter().enumerate() {
            let (name, node) = (name.clone(), director.control.node(plan.node_of(name)));
            let start = plan.late_starts.iter().find(|start| start.client == name);
            let delay = Duration::from_millis(start.map_or(0, |start| start.after_ms));
            let client = Client { name, node, workload: workload.clone(), index };
            director.add_client_after(client, delay);
        }
    }
    notes::phase(&director.control, "calm");
    director.run_for(Duration::from_millis(plan.phases.calm_ms), |_| false).await;
    notes::phase(&director.control, "faults");
    if let Some(tier) = tier {
        tier.plan_faults();
    }
    stalls.extend(actions::run(director, plan, tier.map(|tier| &tier.bucket)).await);
    let dead: Vec<Node> =
        plan.stay_dead.iter().filter_map(|name| director.control.find(name)).collect();
    notes::phase(&director.control, "heal");
    // Create the node before the heal, so that the permanent partitions also apply to it.
    director.control.node(SETTLER);
    director.heal(&dead, &plan.cut_off);
    if let Some(tier) = tier {
        tier.heal();
    }
    director.control.trace().allow(SETTLE_EVENTS_MAX);
    let limit = Duration::from_millis(plan.phases.settle_ms);
    if !director.run_for(limit, Director::all_up).await {
        return stalls.push(verdict::stall("the servers did not come up after the heal", director));
    }
    if let Err(problem) = settle(director, plan, limit).await {
        stalls.push(verdict::stall(&problem, director));
    }
    read_back(director, plan, stalls).await;
    stalls.extend(set_aside::check(director, plan).await);
    check_disks(director, plan).await;
}

/// Waits until the target of the leader faults has a route. The producers would otherwise create their
/// topics only on the other brokers, and the first faults would hit an idle log.
async fn await_target(director: &mut Director, plan: &Plan) {
    let [_, .., target] = &plan.brokers[..] else { return };
    if director.keeps_budget {
        let is_group = target.replication == Replication::Raft;
        let has_leader =
            |director: &Director| !is_group || director.leader_beside(&target.node).is_some();
        director.run_for(PREPARE_MAX, has_leader).await;
        director.run_for(REGISTRATION_TIME, |_| false).await;
    }
}

/// Stops the producers, and waits until the cluster has converged.
async fn settle(director: &mut Director, plan: &Plan, limit: Duration) -> Step {
    notes::phase(&director.control, "settle");
    director.quiet.stop();
    let has_sent = |director: &Director| {
        !director.busy().iter().any(|name| name.starts_with("producer") || name.starts_with(SCALER))
    };
    if !director.run_for(limit, has_sent).await {
        return Err("producers or operators did not finish".to_owned());
    }
    loop {
        let started_ms = director.control.now_true_ms();
        await_slow_operations(director, limit).await;
        converge(director, plan, limit).await?;
        // An fsync error from before the heal can still end a broker, but the final read needs all brokers.
        for server in director.servers() {
            if !director.control.has_foreign_disk(&server.node) {
                sim::fault::sync_error::cancel(&director.control, &server.node);
            }
        }
        director.observer.catch_up();
        let is_failure = |fault: &Fault| matches!(fault, Fault::GaveUp | Fault::SyncError { .. });
        let mut entries = director.observer.watch().ledger().entries().iter();
        if !entries.any(|entry| entry.at_ms >= started_ms && is_failure(&entry.fault)) {
            return Ok(());
        }
        if !director.run_for(limit, Director::all_up).await {
            return Err("the servers did not come up after the heal".to_owned());
        }
    }
}

/// Waits for the disk operations that a stall has delayed beyond the heal, because they can still fail.
async fn await_slow_operations(director: &mut Director, limit: Duration) {
    for node in Vec::from_iter(director.servers().map(|server| server.node.clone())) {
        let mut entries = director.observer.watch().ledger().of(node.name());
        let has_stalled = entries.any(|entry| matches!(entry.fault, Fault::Stall { .. }));
        drop(entries);
        if has_stalled {
            director.run_for(limit, |director| !director.control.is_disk_busy(&node)).await;
        }
    }
}

async fn converge(director: &mut Director, plan: &Plan, limit: Duration) -> Step {
    let shared = share(director);
    run_until(&shared, convergence::await_routes(&shared, plan)).await?;
    delayed::wait(director, limit, plan.skips).await;
    if plan.has(Feature::LongEnding) {
        director.run_for(IDLE_TIME, |_| false).await;
    }
    let since_ms = director.control.now_true_ms();
    let shared = share(director);
    run_until(&shared, convergence::drain(&shared, plan)).await?;
    // This precedes the final read, so only the scrub finds the corruption of consumed messages.
    match run_until(&shared, convergence::await_repairs(&shared)).await {
        Ok(()) => drop(director.record_convergence(since_ms)),
        Err(defect) => drop(director.wholeness.problem.get_or_insert(defect)),
    }
    Ok(())
}

/// Shuts down the clients, and reads all queues back.
async fn read_back(director: &mut Director, plan: &Plan, stalls: &mut Vec<BrokenInvariant>) {
    notes::phase(&director.control, "end");
    director.leave.stop();
    if !director.run_for(LEAVE_MAX, |director| director.busy().is_empty()).await {
        stalls.push(verdict::stall("clients did not shut down", director));
    }
    let settler = director.control.node(SETTLER);
    let wrong_reports = director.check_gateway_reports(&settler).await;
    stalls.extend(wrong_reports.map(|problem| verdict::stall(&problem, director)));
    stalls.extend(super::memory::check(director).await);
    director.remove_gateways();
    let (stage, topics) = (director.stage(&settler), plan.topics());
    let read = async move {
        settle::ask_name_servers(&stage).await;
        settle::read_back(&stage, &topics, LEAVE_MAX).await
    };
    let control = director.control.clone();
    let read = convergence::on_settler(&control, LEAVE_MAX, read);
    if let Err(stuck) = run_until(&share(director), read).await {
        let what = format!("the queues could not be read back: {stuck}");
        stalls.push(verdict::stall(&what, director));
    }
    // The final read is often the only client that downloads from the bucket.
    if stalls.is_empty() {
        stalls.extend(super::memory::check(director).await);
    }
}

/// Checks the disks once the last message has had time to reach a checkpoint.
async fn check_disks(director: &mut Director, plan: &Plan) {
    let intervals = plan.brokers.iter().filter_map(|broker| broker.queue_flush_interval_ms);
    let idle_ms = CHECKPOINT_MS + intervals.max().unwrap_or(0);
    director.run_for(STATE_WRITE_TIME, |_| false).await;
    let is_idle = |director: &Director| {
        let watch = director.observer.watch();
        let mut entries = watch.ledger().entries().iter();
        let last_start = entries.rfind(|entry| entry.fault == Fault::Started);
        let busy_ms = watch.last_message_ms().max(last_start.map_or(0, |entry| entry.at_ms));
        director.all_up() && busy_ms + idle_ms < director.control.now_true_ms()
    };
    director.run_for(APPENDS_MAX, is_idle).await;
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

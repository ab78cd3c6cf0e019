//! The phases of a run: prepare, calm, faults, heal, settle, end.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use invariants::disk::{NodeDisk, Room};
use invariants::history::What;
use invariants::ledger::Fault;
use runtime::sync::{Either, race};
use sim::{Control, Node, World};
use sim_capsule::{Plan, Replication};
use store::Retention;
use workloads::cluster::{SCALER, Task};
use workloads::traffic::Traffic;
use workloads::{Workload, probe, settle};

use super::director::{Client, Director};
use super::log::Log;
use super::prepare::prepare;
use super::servers::Role;
use super::tier::Tier;
use super::{actions, delayed};
use super::{chaos, expiry, migration, notes, set_aside, verdict};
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
/// The time in which the name servers and the gateways learn of a new leader.
const REGISTRATION_TIME: Duration = Duration::from_secs(1);
/// The time limit for the clients to shut down without faults.
const LEAVE_MAX: Duration = Duration::from_secs(120);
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
    if plan.operator(Task::Pipeline).is_some() {
        // The ordinary path serves each send in its own task, so it guarantees no order.
        world.probes().disable_site("broker: sends take the ordinary path");
        world.probes().disable_site("broker: forwarded sends take the ordinary path");
    }
    world.probes().record_assertions();
    world.probes().expect_divergence(super::divergence::MARKER);
    world.trace().allow(EVENTS_MAX);
    if !plan.has(sim_capsule::Feature::Tls) {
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
            if plan.traffic.iter().any(|it| matches!(it, Traffic::Retention(_))) {
                stalls.extend(expiry::check(&mut director, plan));
            }
            if let Some(tier) = &tier {
                stalls.extend(tier.check(&mut director, plan).await);
            } else {
                stalls.extend(migration::migrate(&director).await);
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
    await_target(director, plan).await;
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
    director.control.trace().allow(SETTLE_EVENTS_MAX);
    let limit = Duration::from_millis(plan.phases.settle_ms);
    if settle(director, (limit, plan), &workloads, stalls).await {
        let rests = plan.traffic.iter().any(Traffic::stores_later);
        read_back(director, &workloads, stalls).await;
        stalls.extend(set_aside::check(director, plan).await);
        check_disks(director, rests).await;
    }
}

/// Waits until the target of the leader faults has a route. The producers would otherwise create their
/// topics only on the other brokers, and the faults would hit an idle log.
async fn await_target(director: &mut Director, plan: &Plan) {
    let [first, .., target] = &plan.brokers[..] else { return };
    if director.keeps_budget && first.name() != target.name() {
        let is_group = target.replication == Replication::Raft;
        let has_leader =
            |director: &Director| !is_group || director.leader_beside(&target.node).is_some();
        director.run_for(PREPARE_MAX, has_leader).await;
        director.run_for(REGISTRATION_TIME, |_| false).await;
    }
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
    let wrong_reports = director.check_gateway_reports(&settler).await;
    stalls.extend(wrong_reports.map(|problem| verdict::stall(&problem, director)));
    stalls.extend(super::memory::check(director).await);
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
    // The final read is often the only client that downloads from the bucket.
    if stalls.is_empty() {
        stalls.extend(super::memory::check(director).await);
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

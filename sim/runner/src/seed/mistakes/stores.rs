//! Starts brokers on the wrong volume, on an empty directory, or on a second machine.
//!
//! The model knows one log for each broker name. A process on another store therefore reaches its
//! peers and the name servers but has no clients, and the fault log shows its replica as down.

use std::slice;
use std::time::Duration;

use broker::Role;
use hotfire_client::Message;
use invariants::disk::LogScan;
use invariants::fault_free::Faults;
use sim::Node;
use store::Retention;

use super::steps::{self, LAG_TIME};
use crate::seed::operator::{Operator, Step};
use crate::seed::staging::cluster::Staging;

/// The time in which a new cluster elects a leader and registers.
const STARTUP_TIME: Duration = Duration::from_secs(7);

/// Returns true if no fault is in progress on the replicas of the target.
pub(crate) fn is_possible(operator: &Operator<'_>) -> bool {
    let now_ms = operator.control.now_true_ms();
    steps::is_running(operator) && {
        let faults = Faults::OnBroker(operator.broker(&operator.node).name());
        operator.director().observer.watch().world().is_fault_free(faults, (now_ms, now_ms))
    }
}

/// A single broker or a master cannot distinguish an empty or foreign store with its own names from a
/// replaced disk, so it only gets the store of another broker name.
pub(crate) async fn run(operator: &Operator<'_>) -> Step {
    let node = &operator.node;
    let is_member = steps::is_member(operator);
    let is_slave = steps::correct_config(operator, node).role == Role::Slave
        && operator.leader(node).as_ref() != Some(node);
    match operator.rng.below(10) {
        0..=2 if is_member => leave_unmounted(operator).await,
        3 if is_member => start_duplicate(operator).await,
        4..=9 if is_member || is_slave => return attach_foreign_store(operator).await,
        _ => attach_neighbour_store(operator).await,
    }
    Ok(())
}

/// Starts the target on a snapshot of the volume of another broker name.
async fn attach_neighbour_store(operator: &Operator<'_>) {
    let node = &operator.node;
    let replicas = operator.replicas(node);
    let Some(owner) = operator.brokers().into_iter().find(|other| !replicas.contains(other)) else {
        return;
    };
    let staging = snapshot_of(operator, &owner);
    operator.report(node, "swapped_store", &format!("it has the volume of {owner}"));
    run_on_volumes(operator, &staging, slice::from_ref(node), &staging.machines).await;
}

/// Starts the target on a volume of another cluster, which must keep its messages and take no part
/// in elections.
async fn attach_foreign_store(operator: &Operator<'_>) -> Step {
    let node = &operator.node;
    let staging = create_foreign_stores(operator).await;
    let owner = &staging.machines[operator.broker(node).id as usize];
    if LogScan::of(&operator.control.disk_image(owner).cache).records.is_empty() {
        // An unused volume is a replaced disk, which takes a token and which the model must observe.
        operator.log(owner, "has no log, so its volume is not attached");
        return Ok(());
    }
    let mut lost = LogScan::of(&operator.control.disk_image(owner).durable).records;
    // An empty store may join any group.
    let own = LogScan::of(&operator.control.disk_image(node).durable);
    let before = election_indexes(operator, owner).filter(|_| !lost.is_empty() && own.end > 0);
    operator.report(node, "foreign_store", &format!("it has the volume of {owner}"));
    run_on_volumes(operator, &staging, slice::from_ref(node), slice::from_ref(owner)).await;

    if let Some(((_, last), (applied, _))) = before.zip(election_indexes(operator, owner))
        && applied > last
    {
        return Err(format!("the volume of another cluster has applied the elections of {node}"));
    }
    let log = LogScan::of(&operator.control.disk_image(owner).cache);
    lost.retain(|record| record.is_queued());
    lost.retain(|record| log.records.iter().all(|kept| kept.bytes != record.bytes));
    match lost.len() {
        0 => Ok(()),
        count => Err(format!("the volume of another cluster lost {count} messages on {node}")),
    }
}

/// Returns the applied and the last index of the Raft log on `machine`, if it has one.
fn election_indexes(operator: &Operator<'_>, machine: &Node) -> Option<(u64, u64)> {
    let image = operator.control.disk_image(machine).cache;
    let state: serde_json::Value =
        serde_json::from_slice(image.get("store/election.json")?).ok()?;
    let last = state["from"].as_u64()? + state["entries"].as_array()?.len() as u64;
    Some((state["applied"].as_u64()?, last))
}

/// Runs the broker name of the target on new machines for a while, and stops them.
async fn create_foreign_stores(operator: &Operator<'_>) -> Staging {
    let replicas = operator.replicas(&operator.node);
    let staging = Staging::new(&operator.control, "foreign", replicas.len());
    // Each restart raises the epoch, which can then outrank that of production.
    for _ in 0..operator.pick(&[1, 1, 3]) {
        for (machine, original) in staging.machines.iter().zip(&replicas) {
            let mut config = staging.relocate(machine, steps::correct_config(operator, original));
            config.properties.retain(|(key, _)| !key.starts_with("tier"));
            config.store.retention = Retention::default();
            config.auto_create_topic = true;
            staging.start_namesrv(machine, &config).await;
            staging.spawn_broker(machine, config);
        }
        operator.sleep(STARTUP_TIME).await;
    }
    let result = operator
        .run_at(staging.namesrv(), &|client| {
            Box::pin(async move {
                let producer = client.producer("staging").start()?;
                for _ in 0..3 {
                    producer.send(Message::new("Staging", "a test")).await?;
                }
                Ok(())
            })
        })
        .await;
    operator.log(&staging.machines[0], &format!("is a staging cluster that was used: {result:?}"));
    staging.machines.iter().for_each(|machine| operator.control.kill(machine));
    staging
}

/// Starts all members except the lagging target before their volumes are mounted.
async fn leave_unmounted(operator: &Operator<'_>) {
    let peers = steps::peers(operator);
    operator.director().switch_off(&operator.node);
    operator.sleep(LAG_TIME).await;
    for peer in &peers {
        operator.report(peer, "unmounted_store", "it starts on an empty directory");
    }
    operator.director().switch_on(&operator.node, None);
    let staging = Staging::new(&operator.control, "empty", peers.len());
    run_on_volumes(operator, &staging, &peers, &staging.machines).await;
}

/// Runs a snapshot of the target on a second machine, with the same peers and name servers.
async fn start_duplicate(operator: &Operator<'_>) {
    let node = &operator.node;
    let staging = snapshot_of(operator, node);
    let machine = &staging.machines[0];
    operator.sleep(LAG_TIME).await;
    operator.report(node, "duplicated_store", &format!("its snapshot also runs on {machine}"));
    let original = steps::correct_config(operator, node);
    let mut config = staging.relocate(machine, original.clone());
    config.namesrv = original.namesrv;
    config.peers = original.peers;
    steps::block_clients(operator, machine, true);
    staging.spawn_broker(machine, config);
    steps::endure(operator).await;
}

/// Returns a new machine with a disk snapshot of `node`.
fn snapshot_of(operator: &Operator<'_>, node: &Node) -> Staging {
    let control = &operator.control;
    let staging = Staging::new(control, "snapshot", 1);
    staging.copy_files(&staging.machines[0], &control.disk_image(node).cache);
    control.set_file_identities(&staging.machines[0], &control.file_identities(node));
    staging
}

/// Runs `nodes` on the disks of `volumes`, and later on their own disks again.
async fn run_on_volumes(
    operator: &Operator<'_>,
    staging: &Staging,
    nodes: &[Node],
    volumes: &[Node],
) {
    for (node, volume) in nodes.iter().zip(volumes) {
        operator.director().end_faults(node);
        operator.director().switch_off(node);
        steps::block_clients(operator, node, true);
        operator.control.swap_disks(node, volume);
        operator.control.restart(node);
        staging.spawn_broker(node, steps::correct_config(operator, node));
    }
    steps::endure(operator).await;
    for (node, volume) in nodes.iter().zip(volumes) {
        operator.control.swap_disks(node, volume);
        steps::block_clients(operator, node, false);
    }
    steps::correct(operator, nodes).await;
}

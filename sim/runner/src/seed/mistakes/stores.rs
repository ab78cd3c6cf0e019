//! Attaches stores to the wrong broker, leaves them unmounted, and starts copies of them.

use std::time::Duration;

use invariants::disk::LogScan;
use sim::Node;
use sim_capsule::Replication;

use super::operator::{Operator, Step};
use super::staging::Staging;

/// The time after which every producer has refreshed its route, and no longer avoids a failed broker.
const FAILOVER_TIME: Duration = Duration::from_secs(55);
/// The time in which a resumed consumer finds the new master and commits there.
const COMMIT_TIME: Duration = Duration::from_secs(12);

/// Makes a mistake with the store of `node`. A single broker has no token for an empty disk, and cannot
/// distinguish another cluster's store with the same names from a replaced disk.
pub(super) async fn make(operator: &mut Operator<'_>, node: &Node) -> Step {
    let kinds = match operator.site.broker(node).replication {
        Replication::Alone => 3,
        Replication::Raft => 9,
        // The operator of a pair replaces masters by hand.
        _ => 12,
    };
    match operator.rng.below(kinds) {
        0 => swap_within_cluster(operator, node).await,
        1 => start_copy(operator, node, true).await,
        2 => start_copy(operator, node, operator.rng.chance(0.3)).await,
        3 | 4 => leave_unmounted(operator, node).await,
        5 | 6 => return attach_foreign_store(operator, node).await,
        _ => return switch_on_replaced(operator, node).await,
    }
    Ok(())
}

/// Starts `node` on the volume of any other broker, which starts on the volume of `node` or stays down.
async fn swap_within_cluster(operator: &mut Operator<'_>, node: &Node) {
    let both = [node.clone(), operator.pick_other(operator.site.brokers(), node)];
    let started = &both[..operator.pick(&[1, 2])];
    operator.report(node, "swapped_store", &format!("with {}; {} start", both[1], started.len()));
    swap(operator, node, &both[1]);
    for broker in started {
        operator.start_mistaken(broker, operator.site.files[broker].clone());
    }
    operator.endure(node).await;
    swap(operator, node, &both[1]);
    operator.correct(&both);
}

/// Starts `node` on a volume of another cluster, which must keep its messages too.
async fn attach_foreign_store(operator: &mut Operator<'_>, node: &Node) -> Step {
    let owner = Staging::create_store(operator, node).await;
    let mut lost = LogScan::of(&operator.control.disk_image(&owner).cache).records;
    operator.report(node, "foreign_store", &format!("it has the volume of {owner}"));
    swap(operator, node, &owner);
    operator.start_mistaken(node, operator.site.files[node].clone());
    operator.endure(node).await;
    swap(operator, node, &owner);
    operator.correct(std::slice::from_ref(node));
    let log = LogScan::of(&operator.control.disk_image(&owner).cache);
    lost.retain(|record| record.is_queued());
    lost.retain(|record| log.records.iter().all(|kept| kept.bytes != record.bytes));
    match lost.len() {
        0 => Ok(()),
        count => Err(format!("the volume of another cluster lost {count} messages on {node}")),
    }
}

/// Starts one or several replicas on empty directories, and mounts their volumes later.
async fn leave_unmounted(operator: &mut Operator<'_>, node: &Node) {
    let mut nodes = operator.site.replicas(node);
    let mounted = operator.pick_other(nodes.clone(), node);
    nodes.retain(|other| other == node || *other != mounted && operator.rng.chance(0.6));
    operator.maybe_lag(&mounted).await;
    let volumes = Vec::from_iter(nodes.iter().map(|_| operator.spare()));
    for (node, volume) in nodes.iter().zip(&volumes) {
        operator.report(node, "unmounted_store", "it starts on an empty directory");
        swap(operator, node, volume);
        operator.start_mistaken(node, operator.site.files[node].clone());
    }
    operator.endure(node).await;
    for (node, volume) in nodes.iter().zip(&volumes) {
        swap(operator, node, volume);
    }
    operator.correct(&nodes);
}

/// Starts a copy of the store with the same bucket, in a staging cluster or with the unchanged file.
async fn start_copy(operator: &mut Operator<'_>, node: &Node, is_staging: bool) {
    let copy = operator.spare();
    for (path, bytes) in &operator.control.disk_image(node).cache {
        operator.control.lay_file(&copy, path, bytes).expect("the path is from another disk");
    }
    operator.sleep(Duration::from_millis(operator.rng.below(8_000))).await;
    let cluster = if is_staging { "a staging" } else { "the same" };
    operator.report(node, "copied_store", &format!("it also runs on {copy}, in {cluster} cluster"));
    if !is_staging {
        return run_beside(operator, node, copy).await;
    }
    let staging = Staging::start(operator);
    operator.start_with(&copy, staging.file_like(operator, node));
    staging.exercise(operator).await;
    // Objects are deleted only after `tierDeleteDelay`.
    operator.sleep(Duration::from_secs(15)).await;
    operator.endure(node).await;
    operator.stop(&copy);
    operator.stop(&staging.node);
}

/// Replaces a replica as the manual describes, and later switches its former machine on.
async fn switch_on_replaced(operator: &mut Operator<'_>, node: &Node) -> Step {
    let is_pair = operator.site.broker(node).replication == Replication::SyncMaster;
    if let Some(master) = operator.leader(node).await.filter(|_| is_pair) {
        let successor = operator.pick_other(operator.site.replicas(node), &master);
        operator.maybe_lag(&successor).await;
        operator.stop(&master);
        operator.sleep(Duration::from_secs(1)).await;
        operator.promote(&successor).await;
        operator.sleep(FAILOVER_TIME).await;
        operator.resume_consumers();
        operator.sleep(COMMIT_TIME).await;
        operator.report(&master, "replaced_store", "it returns while its successor is down");
        operator.stop(&successor);
        operator.start_mistaken(&master, operator.site.files[&master].clone());
        operator.endure(&master).await;
        operator.correct(&[successor]);
        return Ok(());
    }
    let former = operator.spare();
    swap(operator, node, &former);
    operator.start(node);
    operator.await_recovery().await?;
    operator.report(node, "replaced_store", &format!("its former disk starts on {former}"));
    run_beside(operator, node, former).await;
    Ok(())
}

/// Runs the store on `machine` with the unchanged file of `original`.
async fn run_beside(operator: &mut Operator<'_>, original: &Node, machine: Node) {
    operator.start_mistaken(&machine, operator.site.files[original].clone());
    operator.endure(original).await;
    operator.stop(&machine);
    operator.episode.copies.push(machine);
}

fn swap(operator: &mut Operator<'_>, one: &Node, other: &Node) {
    operator.stop(one);
    operator.stop(other);
    operator.control.swap_disks(one, other);
}

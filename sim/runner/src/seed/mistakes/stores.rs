//! Attaches stores to the wrong broker, leaves them unmounted, and starts copies of them.

use std::time::Duration;

use invariants::disk::LogScan;
use sim::Node;
use sim_capsule::Replication;

use super::operator::{Operator, Step};
use super::staging::Staging;
use crate::seed::config_file::Section;
use crate::seed::servers::replica_state;

/// The time after which every producer has refreshed its route, and no longer avoids a failed broker.
const FAILOVER_TIME: Duration = Duration::from_secs(55);
/// The time in which a resumed consumer finds the new master and commits there.
const COMMIT_TIME: Duration = Duration::from_secs(12);

/// Makes a mistake with the store of `node`. A single broker has no token for an empty disk, and cannot
/// distinguish another cluster's store with the same names from a replaced disk.
pub(super) async fn make(operator: &mut Operator<'_>, node: &Node) -> Step {
    let kinds = match operator.site.broker(node).replication {
        Replication::Alone => 3,
        Replication::Raft => 11,
        // The operator of a pair replaces masters by hand.
        _ => 14,
    };
    match operator.rng.below(kinds) {
        0 => swap_within_cluster(operator, node).await,
        1 => start_copy(operator, node, true).await,
        2 => start_copy(operator, node, operator.rng.chance(0.3)).await,
        3 | 4 => leave_unmounted(operator, node).await,
        5 | 6 => return attach_foreign_store(operator, node).await,
        7 | 8 => return rehearse_restore(operator, node).await,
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

/// Starts copies of all replicas of `node` in a staging cluster that can reach production. Neither
/// cluster may use a replica of the other as its peer.
async fn rehearse_restore(operator: &mut Operator<'_>, node: &Node) -> Step {
    let control = operator.control.clone();
    let originals = operator.site.replicas(node);
    let copies = Vec::from_iter(originals.iter().map(|_| operator.spare()));
    let is_snapshot = operator.rng.chance(0.5);
    for (original, copy) in originals.iter().zip(&copies) {
        for (path, bytes) in &control.disk_image(original).cache {
            let snapshot = if is_snapshot { without_file_identity(bytes) } else { None };
            let contents = snapshot.as_deref().unwrap_or(&bytes[..]);
            control.lay_file(copy, path, contents).expect("the path is from another disk");
        }
    }
    operator.sleep(Duration::from_millis(operator.rng.below(8_000))).await;
    operator.report(node, "copied_store", "its restore is rehearsed in a staging cluster");
    let staging = Staging::start(operator);
    let mode = operator.site.broker(node).replication;
    for (own, copy) in copies.iter().enumerate() {
        let file = staging.file_like(operator, node).without(Section::Tier);
        operator.start_with(copy, file.with_replication(mode, &copies, own));
    }
    staging.exercise(operator).await;
    operator.endure(node).await;
    copies.iter().chain([&staging.node]).for_each(|machine| operator.stop(machine));
    for (replicas, others) in [(&originals, &copies), (&copies, &originals)] {
        for replica in replicas {
            let state = replica_state(&control.disk_image(replica).cache).unwrap_or_default();
            let is_on =
                |address: &String, host: &Node| address.starts_with(&format!("{}:", host.ip()));
            // A copy that has saved nothing still has the file of its original.
            let is_own_file = state.address.as_ref().is_some_and(|own| is_on(own, replica));
            for peer in state.confirmed_peers() {
                if is_own_file && others.iter().any(|other| is_on(&peer, other)) {
                    return Err(format!(
                        "a replica has a peer in another cluster\n{replica} uses {peer}"
                    ));
                }
            }
        }
    }
    Ok(())
}

/// Returns a JSON file without its recorded file identity, if it has one. Like a disk snapshot, the
/// result is not recognised as a copy.
fn without_file_identity(file: &[u8]) -> Option<Vec<u8>> {
    let mut fields: serde_json::Map<String, serde_json::Value> =
        serde_json::from_slice(file).ok()?;
    fields.remove("identity")?;
    fields.remove("fileChecksum");
    serde_json::to_vec(&fields).ok()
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

//! Describes the problems of a replica's disk, log and links.

use std::time::Duration;

use crate::base::finding::Finding;
use crate::log::Replica;
use crate::services::consume::pull::has_leader;
use crate::services::health::watch::{Health, UNREGISTERED_SAMPLES};

/// The round-trip time from which two voters may fail to elect a leader. It is half of the default
/// election timeout, because the shortest of several round trips is compared with it.
const SLOW_ROUND_TRIP: Duration = Duration::from_millis(500);

const SLOW_DISK_FIX: &str = "check the device, its I/O limits and its other users";

pub(crate) fn collect(health: &Health, replica: &Replica) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut add = |kind, detail: String, fix: &str| {
        findings.push(Finding { kind, name: String::new(), detail, fix: fix.to_owned() });
    };
    if let Some(cause) = health.stall(replica) {
        add(
            "disk-stalled",
            cause.to_owned(),
            "check the device and the kernel log; stop the replica if the device has failed",
        );
    }
    let samples = health.0.lock();
    if let Some(mean) = samples.speed.slow_mean() {
        add("disk-slow", format!("an fsync takes {} ms", mean.as_millis()), SLOW_DISK_FIX);
    }
    for (address, _) in
        samples.unregistered.iter().filter(|(_, count)| **count >= UNREGISTERED_SAMPLES)
    {
        let detail = format!("the replica fails to register with {address}");
        add(
            "namesrv-unreachable",
            detail,
            "check that name server, the network and namesrvAddr; the replica's log has the cause",
        );
    }
    drop(samples);
    for address in replica.machine.blocked_followers.lock().values() {
        let detail = format!(
            "the leader fails to connect to the client port {address} of a running follower"
        );
        add("peer-unreachable", detail, "open listenPort between all members, and check brokerIP1");
    }
    let blocked = replica.machine.retention_inputs.lock().blocked_leader.clone();
    if let Some(address) = blocked {
        let detail = format!(
            "the follower fails to connect to its leader's client port {address}, so it cannot forward sends"
        );
        add("peer-unreachable", detail, "open listenPort between all members, and check brokerIP1");
    }
    let election = replica.ha.as_ref().and_then(|ha| ha.election());
    for (address, time) in election.map(|election| election.round_trips()).unwrap_or_default() {
        if time >= SLOW_ROUND_TRIP {
            let detail = format!(
                "a round trip to the member {address} takes {} ms, so an election can fail",
                time.as_millis()
            );
            add("peer-unreachable", detail, "check the network between the two members");
        }
    }
    if let Some(path) = replica.store.corrupt_index_file() {
        let detail = format!("{path} is corrupt, so some lookups by key fail");
        add("data-quarantined", detail, "restart the replica to rebuild the file; check the disk");
    }
    let mut ranges = replica.store.quarantined();
    ranges.retain(|range| range.to > replica.store.min_offset().0);
    if let Some(first) = ranges.first() {
        let len: u64 = ranges.iter().map(|range| range.to - range.from).sum();
        let detail = format!(
            "{len} bytes of the log are corrupt, starting at offset {}: {}",
            first.from, first.cause
        );
        add(
            "data-quarantined",
            detail,
            "start a replica that has a valid copy, or resend the messages; check the disk",
        );
    }
    // The master may have acknowledged these records, or another master may lack them.
    let withheld = replica.store.held().reached().saturating_sub(replica.store.visible().reached());
    if withheld > 0
        && !replica.is_leader()
        && replica.config().peers.is_none()
        && !has_leader(replica.ha.as_ref())
    {
        let detail = format!(
            "the slave does not serve the last {withheld} bytes of its log, because its master has not confirmed them"
        );
        add(
            "messages-withheld",
            detail,
            "start the master, or run `hotfire replica promote` if the master is lost",
        );
    }
    findings.extend(absent_slow_members(replica));
    findings
}

/// Reports the slow disks of the members that do not follow this leader yet. Such a disk can prolong
/// a role change by a minute, during which the member is not registered and cannot be asked.
fn absent_slow_members(replica: &Replica) -> Vec<Finding> {
    let Some(ha) = replica.ha.as_ref().filter(|_| replica.is_leader()) else { return Vec::new() };
    let followers = ha.status().replicas;
    let mut findings = Vec::new();
    for voter in ha.voters() {
        let is_following = followers.iter().any(|follower| follower.id == voter.id.cast_signed());
        if voter.has_slow_disk && !is_following {
            findings.push(Finding {
                kind: "disk-slow",
                name: format!("n{}", voter.id.saturating_sub(1)),
                detail: "the replica is running, but its disk is slow and it does not replicate"
                    .to_owned(),
                fix: SLOW_DISK_FIX.to_owned(),
            });
        }
    }
    findings
}

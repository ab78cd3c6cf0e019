//! Generates the failing devices of a run, and the monitor that runs `cluster check`.

use std::time::Duration;

use runtime::Rng;
use workloads::cluster::Task;
use workloads::monitor::{self, Device};
use workloads::scenario::NemesisKind;
use workloads::traffic::Traffic;

use crate::faults::pick;
use crate::plan::{BrokerPlan, Flush, Plan, Replication};
use crate::strike::Strike;

/// The durations of a failure. Both exceed the time limit for the reaction, and the second exceeds
/// every timeout, of which a name server's 120 s for a silent broker is the longest.
const FAILURE_MS: [u64; 2] = [100_000, 135_000];
/// The duration of a load on all disks, and of the recovery from it.
const LOAD_MS: u64 = 35_000;
const LOAD_RECOVERY_MS: u64 = 7_000;
/// The share of the seeds in which the other faults of the servers continue during the failure.
const OVERLAP_SHARE: f64 = 0.15;

const CHECK_INTERVAL_MS: u64 = 7_000;
/// The number of checks from which a long run has a longer interval.
const CHECKS_MAX: u64 = 30;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Leader,
    Follower,
}

/// The failures, with their weights for a single broker, a pair and a replica group.
const WEIGHTS: &[(Device, Role, [usize; 3])] = &[
    (Device::HungDisk, Role::Leader, [12, 5, 4]),
    (Device::HungDisk, Role::Follower, [0, 16, 2]),
    (Device::SlowDisk, Role::Leader, [2, 1, 9]),
    (Device::SlowDisk, Role::Follower, [0, 1, 2]),
    (Device::NamesrvLinks, Role::Leader, [2, 1, 7]),
    (Device::ClientPort, Role::Leader, [1, 1, 3]),
    (Device::ClientPort, Role::Follower, [0, 1, 1]),
    (Device::ReplicationPort, Role::Leader, [0, 1, 1]),
    (Device::ReplicationPort, Role::Follower, [0, 0, 6]),
    (Device::NamesrvPort, Role::Leader, [1, 1, 2]),
    (Device::PeerLink, Role::Follower, [0, 0, 2]),
    (Device::HungLink, Role::Leader, [1, 1, 6]),
    (Device::SlowLink, Role::Leader, [1, 1, 9]),
    (Device::WrongClock, Role::Leader, [0, 2, 4]),
    (Device::WrongClock, Role::Follower, [0, 2, 3]),
    (Device::BucketPermission, Role::Leader, [6, 8, 10]),
];

/// Begins the faults with a failing device of the last broker name, sometimes after a load on all
/// of its disks.
pub(crate) fn add_devices(plan: &mut Plan, rng: &Rng) {
    let Some(broker) = plan.brokers.last().cloned() else { return };
    let failure = |device, role, at_ms, lasts_ms| {
        let [at, lasts] = [at_ms, lasts_ms].map(Duration::from_millis);
        let mut strike = Strike::new(at, NemesisKind::FailingDevice, broker.node.clone(), lasts);
        strike.device = Some(device);
        strike.at_leader = role == Role::Leader;
        strike.place = rng.below(1 << 32);
        strike
    };
    let load = draw_load(&broker, rng).map(|device| failure(device, Role::Leader, 0, LOAD_MS));
    let at_ms = if load.is_some() { LOAD_MS + LOAD_RECOVERY_MS } else { 0 };
    let lasts_ms = pick(&FAILURE_MS, rng);
    let (device, role) = draw_device(plan, &broker, rng);
    // A check can miss these failures. Only the longer one leaves time to lose another member then.
    let may_be_missed =
        matches!(device, Device::HungLink | Device::SlowLink | Device::ReplicationPort)
            && broker.replication == Replication::Raft;
    let lasts_ms = if may_be_missed { FAILURE_MS[1] } else { lasts_ms };
    if !rng.chance(OVERLAP_SHARE) {
        let servers = plan.brokers.iter().map(|other| &other.node).chain(&plan.namesrvs);
        let servers = Vec::from_iter(servers);
        let end = Duration::from_millis(at_ms + lasts_ms);
        plan.strikes.retain(|strike| strike.at > end || !servers.contains(&&strike.node));
    }
    plan.strikes.extend(load);
    plan.strikes.push(failure(device, role, at_ms, lasts_ms));
    plan.phases.fault_ms = plan.phases.fault_ms.max(at_ms + lasts_ms);
}

/// Prefers the groups whose every send waits for an fsync, because a load can move their leadership.
fn draw_load(broker: &BrokerPlan, rng: &Rng) -> Option<Device> {
    let is_sensitive = broker.replication == Replication::Raft && broker.flush == Flush::Sync;
    let device = pick(&[Device::BusyLogs, Device::SlowLogs, Device::SlowLogs], rng);
    rng.chance(if is_sensitive { 0.9 } else { 0.25 }).then_some(device)
}

fn draw_device(plan: &Plan, broker: &BrokerPlan, rng: &Rng) -> (Device, Role) {
    let column = match broker.replication {
        Replication::Alone => 0,
        Replication::AsyncMaster | Replication::SyncMaster => 1,
        Replication::Raft => 2,
    };
    let mut choices = Vec::new();
    for (device, role, weights) in WEIGHTS {
        let is_applicable = match device {
            // A member always reaches the name server in its own process.
            Device::NamesrvLinks => !plan.namesrvs.is_empty(),
            Device::BucketPermission => plan.tier.is_some(),
            // A clock jump can end the window of deduplication.
            Device::WrongClock => broker.duplicate_window_ms.is_none(),
            _ => true,
        };
        // Only a preferred member can regain the leadership with a slow disk.
        let may_return = (*device, *role) == (Device::SlowDisk, Role::Leader)
            && broker.flush == Flush::Sync
            && broker.preferred_leader.is_some();
        let weight = if may_return { 3 * weights[column] } else { weights[column] };
        if is_applicable {
            choices.extend(vec![(*device, *role); weight]);
        }
    }
    pick(&choices, rng)
}

/// Adds the monitor. It has a canary if a device fails, unless brokers join and leave the cluster.
pub(crate) fn add_monitor(plan: &mut Plan, _rng: &Rng) {
    let has_device = plan.strikes.iter().any(|strike| strike.kind == NemesisKind::FailingDevice);
    let has_canary = has_device && plan.operator(Task::Scale).is_none();
    let canary = plan.brokers.last().filter(|_| has_canary).map(|broker| broker.name().to_owned());
    let interval_ms =
        CHECK_INTERVAL_MS.max((plan.phases.calm_ms + plan.phases.fault_ms) / CHECKS_MAX);
    plan.traffic.push(Traffic::Monitor(monitor::Plan::new(interval_ms, canary)));
}

//! Adds sequences of faults that random episodes rarely produce.

use std::time::Duration;

use runtime::Rng;
use workloads::generator::{ACTIONS, Feature};
use workloads::scenario::NemesisKind::{self as Kind, *};
use workloads::traffic::Traffic;

use crate::faults::{LOST_GROUP_FILES, pick, strike};
use crate::plan::{Flush, Plan, Replication};
use crate::strike::Strike;

/// The time between two steps of a sequence, in ms. It is just long enough for an election.
const STEP_MS: u64 = 7_000;

/// The share of the seeds in which the disks of all replicas fill up together.
const FULL_DISKS_SHARE: f64 = 0.06;
/// That share if a backlog stops the forced deletion.
const KEPT_BACKLOG_SHARE: f64 = 0.15;
/// That share if the forced deletion must pass the consumed messages of running groups.
const MOVING_BACKLOG_SHARE: f64 = 0.3;
/// How long the disks stay full, in ms. Progress is required only while there is no other fault, and a
/// broker measures its disk only every 10 s.
const FULL_DISKS_MS: u64 = 21_000;

/// The share of the replica groups that have the following faults, each of which takes a token.
const FAULTY_DISKS_SHARE: f64 = 0.5;
const OF_GROUP_DISK: &[Kind] = &[
    LoseFiles,
    LoseFiles,
    LoseFiles,
    BitRot,
    BitRot,
    BitRot,
    MisdirectedWrite,
    Restore,
    Restore,
    NearlyFullDisk,
];

/// The share of the synchronous pairs that lose their master while a new slave catches up.
const NEW_SLAVES_SHARE: f64 = 0.4;
/// The bytes per second of that catch-up, which then takes several seconds.
const CATCH_UP_RATE: u64 = 32 << 10;

/// The share of the seeds in which the log I/O of every replica is slow throughout the faults.
const SLOW_LOGS_SHARE: f64 = 0.08;
/// The share of the single brokers whose disk is a few segments above the ratio for forced deletion.
const TIGHT_DISK_SHARE: f64 = 0.6;
/// The share of the groups with delayed messages whose last leader was replaced shortly before.
const RETURNING_LEADER_SHARE: f64 = 0.33;

/// Adds the situations of a run within the budget, whose bursts end at `bursts_ms`.
pub(crate) fn add(plan: &mut Plan, bursts_ms: &[u64], rng: &Rng) {
    add_faulty_disks(plan, bursts_ms, &rng.stream("faulty disks"));
    add_early_promotions(plan, bursts_ms, &rng.stream("early promotions"));
    add_absent_slaves(plan, bursts_ms, &rng.stream("absent slaves"));
    add_full_disks(plan, &rng.stream("full disks"));
    add_slow_logs(plan, &rng.stream("slow logs"));
    // The remaining situations shorten the fault phase, or replace the retention and the segment size.
    let has_any = |features: &[Feature]| features.iter().any(|feature| plan.has(*feature));
    let needs_time = has_any(ACTIONS) || has_any(&[Feature::Scale, Feature::Change]);
    let needs_settings = has_any(&[Feature::Bucket, Feature::EdgeCases, Feature::LargeMessages]);
    if !needs_settings {
        add_tight_disk(plan, &rng.stream("tight disk"));
    }
    if !needs_time && !needs_settings {
        add_returning_leader(plan, &rng.stream("returning leader"));
    }
    plan.strikes.sort_by_key(|strike| strike.at);
}

/// Returns the replicas of the last broker name.
fn replicas(plan: &Plan) -> Vec<String> {
    let name = plan.brokers.last().map(|broker| broker.name());
    let replicas = plan.brokers.iter().filter(|broker| Some(broker.name()) == name);
    replicas.map(|broker| broker.node.clone()).collect()
}

/// Fills the disks of all replicas in some seeds, instead of the first episodes.
fn add_full_disks(plan: &mut Plan, rng: &Rng) {
    let is_kept = plan.has(Feature::KeepUnconsumed) && !plan.has(Feature::Bucket);
    let share = match (is_kept, plan.has(Feature::StoppedGroup)) {
        (false, _) => FULL_DISKS_SHARE,
        (true, true) => KEPT_BACKLOG_SHARE,
        (true, false) => MOVING_BACKLOG_SHARE,
    };
    if !rng.chance(share) {
        return;
    }
    // The replicas catch up before a leader fault can truncate the records that they lacked.
    plan.strikes.retain(|strike| strike.at >= Duration::from_millis(FULL_DISKS_MS + STEP_MS));
    for node in replicas(plan) {
        let mut fill = strike(NearlyFullDisk, node, 1, rng);
        fill.lasts = Duration::from_millis(FULL_DISKS_MS);
        fill.whole_group = true;
        plan.strikes.push(fill);
    }
}

/// Adds faults that take a token to some bursts of some replica groups.
fn add_faulty_disks(plan: &mut Plan, bursts_ms: &[u64], rng: &Rng) {
    let is_group = plan.brokers.last().is_some_and(|it| it.replication == Replication::Raft);
    if !is_group || !rng.chance(FAULTY_DISKS_SHARE) {
        return;
    }
    let kinds = [(); 2].map(|()| pick(OF_GROUP_DISK, rng));
    for end_ms in bursts_ms.iter().filter(|_| rng.chance(0.35)) {
        let mut fault = disk_fault(pick(&kinds, rng), pick(&replicas(plan), rng), rng);
        fault.at = Duration::from_millis(end_ms.saturating_sub(rng.below(3_000)));
        plan.strikes.push(fault);
    }
}

/// Replaces or restores disks of a synchronous pair in some seeds. Shortly afterwards, the master
/// becomes unreachable, and an operator tries to promote the slave.
fn add_early_promotions(plan: &mut Plan, bursts_ms: &[u64], rng: &Rng) {
    if !rng.chance(NEW_SLAVES_SHARE) {
        return;
    }
    let mut replicas = Vec::new();
    for broker in plan.brokers.iter_mut().filter(|it| it.replication == Replication::SyncMaster) {
        broker.slave_catch_up_rate = Some(CATCH_UP_RATE);
        replicas.push(broker.node.clone());
    }
    if replicas.is_empty() {
        return;
    }
    for lost_ms in bursts_ms.iter().filter(|end_ms| **end_ms >= 2 * STEP_MS).step_by(3).copied() {
        let node = pick(&replicas, rng);
        // A restore begins with its backup.
        let (kind, age_ms) = pick(&[(WipeDisk, 0), (Restore, rng.below(2 * STEP_MS))], rng);
        let [from, age, at] =
            [lost_ms - age_ms, age_ms, lost_ms + rng.below(5_000)].map(Duration::from_millis);
        plan.strikes.push(Strike::new(from, kind, node.clone(), age));
        let failover = [Isolate, Promote].map(|kind| {
            let mut fault = strike(kind, node.clone(), 1, rng);
            (fault.at, fault.lasts) = (at, Duration::from_millis(STEP_MS));
            fault.at_leader = true;
            fault
        });
        plan.strikes.extend(failover);
    }
}

/// Refuses connections after power failures of a synchronous master with ASYNC_FLUSH, which must then
/// wait for the acknowledged tail that only its slaves have.
fn add_absent_slaves(plan: &mut Plan, bursts_ms: &[u64], rng: &Rng) {
    let mut replicas = plan.brokers.clone();
    replicas.retain(|broker| {
        broker.replication == Replication::SyncMaster && broker.flush == Flush::Async
    });
    let Some(first) = replicas.first().filter(|_| rng.chance(0.6)) else { return };
    for end_ms in bursts_ms.iter().step_by(3) {
        let at = Duration::from_millis(end_ms.saturating_sub(2_000));
        let mut failure = Strike::new(at, PowerFail, first.node.clone(), Duration::ZERO);
        failure.at_leader = true;
        plan.strikes.push(failure);
        for broker in &replicas {
            // The fault outlasts the master's downtime, but not its wait.
            let mut refusal =
                Strike::new(at, Refuse, broker.node.clone(), Duration::from_millis(3_500));
            refusal.percent = 100;
            plan.strikes.push(refusal);
        }
    }
}

/// Delays all log I/O in some seeds, which widens the window between a write and its fsync.
fn add_slow_logs(plan: &mut Plan, rng: &Rng) {
    if !rng.chance(SLOW_LOGS_SHARE) {
        return;
    }
    for broker in &plan.brokers {
        for at_ms in (0..plan.phases.fault_ms).step_by(STEP_MS as usize) {
            let [at, lasts] = [at_ms, STEP_MS - 1].map(Duration::from_millis);
            let mut slow = Strike::new(at, SlowFiles, broker.node.clone(), lasts);
            slow.files = "/commitlog/".to_owned();
            slow.delay_ms = pick(&[20, 50, 150, 400], rng);
            plan.strikes.push(slow);
        }
    }
}

/// Fills the disk of a single broker in some seeds, but only so far that deleting segments helps.
fn add_tight_disk(plan: &mut Plan, rng: &Rng) {
    let [broker] = &mut plan.brokers[..] else { return };
    if rng.chance(TIGHT_DISK_SHARE) {
        let at_ms = plan.phases.fault_ms.saturating_sub(FULL_DISKS_MS + rng.below(2 * STEP_MS));
        let [at, lasts] = [at_ms, FULL_DISKS_MS].map(Duration::from_millis);
        let mut fill = Strike::new(at, NearlyFullDisk, broker.node.clone(), lasts);
        fill.whole_group = true;
        // Otherwise the segments would have expired anyway.
        broker.kept_ms = None;
        fill.bytes = 36 * broker.segment_size;
        fill.percent = 86 + rng.below(4);
        // The cleanup needs a few seconds without a crash.
        plan.strikes.retain(|strike| !(at..at + lasts / 2).contains(&strike.at));
        plan.strikes.push(fill);
    }
}

/// Ends the faults of some groups with a leader that is paused, and then leads again without a
/// restart. Its clock is ahead, so it has begun timed work that its successor has not repeated.
fn add_returning_leader(plan: &mut Plan, rng: &Rng) {
    let mut members = plan.brokers.iter().filter(|broker| broker.replication == Replication::Raft);
    let Some((first, second)) = members.next().zip(members.next()) else { return };
    let has_delays = plan.traffic.iter().any(|traffic| matches!(traffic, Traffic::Delay(_)));
    // A clock jump can end the window of deduplication.
    if !has_delays || first.duplicate_window_ms.is_some() || !rng.chance(RETURNING_LEADER_SHARE) {
        return;
    }
    let from_ms = plan.phases.fault_ms.min((2 + rng.below(3)) * STEP_MS);
    let fault = |after_ms, kind, node: &String, lasts_ms| {
        let [at, lasts] = [from_ms + after_ms, lasts_ms].map(Duration::from_millis);
        Strike::new(at, kind, node.clone(), lasts)
    };
    let mut skew = fault(STEP_MS + 1, ClockSkew, &first.node, 3 * STEP_MS - 2);
    skew.by_ms = 30_000 + rng.below(90_000) as i64;
    plan.strikes.retain(|earlier| {
        earlier.kind != Converge && earlier.at + earlier.lasts < Duration::from_millis(from_ms)
    });
    // A transfer from the second member selects the first. After a longer pause, the first would notice
    // the loss of its quorum, and decline to lead.
    plan.strikes.extend([
        fault(STEP_MS / 2, Transfer, &second.node, 0),
        fault(STEP_MS, Pause, &first.node, 4_500),
        skew,
        fault(2 * STEP_MS + 5_000, Transfer, &second.node, 0),
    ]);
    plan.phases.fault_ms = from_ms + 4 * STEP_MS;
    // A truncation across segments restarts the broker, and retention rewrites pending messages.
    for broker in &mut plan.brokers {
        broker.segment_size = 128 << 10;
        broker.kept_ms = None;
    }
}

/// Draws a fault after which one member of a group is no longer whole.
fn disk_fault(kind: Kind, node: String, rng: &Rng) -> Strike {
    let mut fault = strike(kind, node, 1, rng);
    match kind {
        LoseFiles => fault.files = pick(&LOST_GROUP_FILES, rng).to_owned(),
        BitRot if rng.chance(0.2) => fault.files = "/config/".to_owned(),
        BitRot if rng.chance(0.3) => fault.files = "/commitlog/".to_owned(),
        // A replica measures its disk every 10 s, and then waits 15 s for a release.
        NearlyFullDisk => fault.lasts = Duration::from_millis(25_000 + rng.below(15_000)),
        Restore => fault.lasts = Duration::from_millis(2_000 + rng.below(20_000)),
        _ => {}
    }
    fault
}

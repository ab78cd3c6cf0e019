//! Generates the injected faults of a run from its scenario.

use std::time::Duration;

use runtime::Rng;
use workloads::scenario::{NemesisKind, Scenario, Target};

use crate::strike::{Danger, Strike};

/// Generates the faults, sorted by time. If the scenario has more than three fault classes, a
/// random half of them is disabled (swarm testing), because always enabling all of them finds fewer
/// bugs.
pub(crate) fn strikes(scenario: &Scenario, nodes: &[String], rng: &Rng) -> Vec<Strike> {
    let phase_ms = scenario.phases.fault * 1_000;
    let swarm = scenario.nemeses.len() > 3;
    let mut strikes = Vec::new();
    for nemesis in &scenario.nemeses {
        let times = nemesis.times.draw(rng);
        let is_disabled = swarm && rng.chance(0.5);
        let targets: Vec<&String> =
            nodes.iter().filter(|node| hits(nemesis.target, node)).collect();
        if is_disabled || targets.is_empty() {
            continue;
        }
        if nemesis.in_turn {
            let pause_ms = phase_ms / targets.len() as u64;
            for (turn, node) in (0..).zip(targets.iter().rev()) {
                let mut one = strike(nemesis.kind, (*node).clone(), pause_ms, rng);
                one.at += Duration::from_millis(turn * pause_ms);
                strikes.push(one);
            }
            continue;
        }
        for _ in 0..times {
            let node = targets[rng.below(targets.len() as u64) as usize].clone();
            let mut one = strike(nemesis.kind, node, phase_ms, rng);
            one.at_leader = nemesis.target == Target::Leader;
            let others = targets.iter().filter(|node| nemesis.together && ***node != one.node);
            strikes.extend(others.map(|node| {
                let mut other = one.clone();
                other.node.clone_from(node);
                other
            }));
            strikes.push(one);
        }
    }
    strikes.sort_by_key(|strike| strike.at);
    strikes
}

/// The minimum duration of a slow startup. It exceeds the longest downtime of a machine.
const SLOW_START_MIN: Duration = Duration::from_secs(15);

/// Longer than the time after which a name server expires a silent broker.
const ABSENCE_MIN: Duration = Duration::from_secs(160);

/// Longer than a replica group takes to replace a leader whose disk has stalled.
const STALL_MIN: Duration = Duration::from_secs(40);

/// Longer than a group with a quorum may be unavailable.
const PARTIAL_PARTITION_MIN: Duration = Duration::from_secs(60);

/// Long enough for an election between a backup and its restore.
const BACKUP_AGE_MIN: Duration = Duration::from_secs(12);

fn hits(target: Target, node: &str) -> bool {
    let (broker, namesrv) = (node.starts_with("broker"), node.starts_with("namesrv"));
    match target {
        Target::Broker | Target::Leader => broker,
        Target::Namesrv => namesrv,
        Target::Client => !broker && !namesrv,
        Target::Any => true,
    }
}

pub(crate) fn strike(kind: NemesisKind, node: String, phase_ms: u64, rng: &Rng) -> Strike {
    let at = Duration::from_millis(rng.below(phase_ms.max(1)));
    // Most faults are short, but some outlast every lease and timeout.
    let scale = [500, 5_000, 40_000][rng.below(3) as usize];
    let lasts = Duration::from_millis(50 + rng.below(scale));
    let sign = if rng.chance(0.5) { 1 } else { -1 };
    let amount = match kind {
        NemesisKind::ClockJump => {
            let scale = [1_000, 60_000, 6 * 3_600_000][rng.below(3) as usize];
            sign * (1 + rng.below(scale)) as i64
        }
        NemesisKind::ClockDrift => sign * (1 + rng.below(100_000)) as i64,
        NemesisKind::SyncError | NemesisKind::RemoveError => 1 + rng.below(3) as i64,
        NemesisKind::SlowDisk => 2 + rng.below(50) as i64,
        // The number of disk operations before the power failure or the second crash.
        NemesisKind::PowerFailAmid
        | NemesisKind::KillInRecovery
        | NemesisKind::PowerFailInRecovery => {
            let scale = [4, 20, 80][rng.below(3) as usize];
            1 + rng.below(scale) as i64
        }
        NemesisKind::WritebackError
        | NemesisKind::ReadError
        | NemesisKind::WriteError
        | NemesisKind::BitRot
        | NemesisKind::MisdirectedWrite
        | NemesisKind::BadSector
        | NemesisKind::Latency
        | NemesisKind::Loss
        | NemesisKind::Clog
        | NemesisKind::Refuse
        | NemesisKind::SlowReader
        | NemesisKind::Bandwidth
        | NemesisKind::AcceptError => rng.below(1 << 40) as i64,
        NemesisKind::ClockSkew => sign * (1 + rng.below(30_000)) as i64,
        NemesisKind::ReplaceMachine => sign * (1 + rng.below(3_600_000)) as i64,
        NemesisKind::SlowStart => 10 + rng.below(90) as i64,
        _ => 0,
    };
    let lasts = match kind {
        // The fault must last until the node attempts its startup.
        NemesisKind::SlowStart | NemesisKind::UnreadableTail | NemesisKind::LateTask => {
            lasts + SLOW_START_MIN
        }
        NemesisKind::StalledDisk => lasts + STALL_MIN,
        NemesisKind::Absence => ABSENCE_MIN + lasts * 3,
        NemesisKind::PartialPartition => PARTIAL_PARTITION_MIN + halved(halved(lasts)),
        NemesisKind::Restore => BACKUP_AGE_MIN + halved(halved(lasts)),
        _ => lasts,
    };
    let mut strike = Strike::new(at, kind, node, lasts).with_amount(amount);
    match kind {
        NemesisKind::PowerFailInDanger => {
            let dangers =
                [Danger::Unnamed, Danger::TableReplaced, Danger::Checkpoint, Danger::NewLogFile];
            strike.danger = Some(dangers[rng.below(dangers.len() as u64) as usize]);
            strike.count = 1 + rng.below(6);
        }
        NemesisKind::PartialPartition => {
            strike.at = halved(at);
            strike.place = rng.below(1 << 20);
        }
        NemesisKind::Restore => {
            strike.at = halved(at);
            strike.whole_group = rng.chance(0.5);
            strike.place = rng.below(2);
        }
        NemesisKind::RestoreGroup => {
            (strike.whole_group, strike.place) = (rng.chance(0.5), rng.below(3))
        }
        NemesisKind::Transfer => strike.place = rng.below(1 << 20),
        NemesisKind::LoseFiles => {
            strike.files = LOST_FILES[rng.below(LOST_FILES.len() as u64) as usize].to_owned();
        }
        NemesisKind::NearlyFullDisk => {
            (strike.at, strike.lasts) = (halved(halved(at)), lasts + STALL_MIN);
            strike.percent = 91 + rng.below(6);
        }
        NemesisKind::Convert => {
            strike.at = Duration::ZERO;
            strike.bytes = [2_000, 5_000, 20_000][rng.below(3) as usize];
        }
        NemesisKind::AtProbe => {
            strike.at = halved(at);
            strike.probe = PROBES[rng.below(PROBES.len() as u64) as usize].to_owned();
            strike.count = 1 + rng.below(2);
            strike.place = rng.below(3);
        }
        NemesisKind::LateTask => {
            strike.task = LATE_TASKS[rng.below(LATE_TASKS.len() as u64) as usize].to_owned();
            strike.delay_ms = [300, 1_000, 3_000][rng.below(3) as usize];
        }
        NemesisKind::SlowFiles => {
            strike.files = SLOW_FILES[rng.below(SLOW_FILES.len() as u64) as usize].to_owned();
            strike.delay_ms = [20, 200, 2_000][rng.below(3) as usize];
        }
        _ => {}
    }
    strike
}

/// Returns half of `duration` in whole milliseconds, which is what a reproducer can store.
fn halved(duration: Duration) -> Duration {
    Duration::from_millis(duration.as_millis() as u64 / 2)
}

/// The `sometimes!` probes that mark a narrow window in which a crash or a stall is dangerous.
const PROBES: [&str; 11] = [
    "ha: a vote or a Raft entry was persisted",
    "ha: a leader began its epoch",
    "ha: a slave's log was cut",
    "ha: a follower saved its leader's epochs",
    "ha: a follower caught up",
    "ha: a member was elected",
    "broker: a snapshot was partly written",
    "store: the log tail was zeroed but not yet fsynced",
    "store: a segment was created but not yet fsynced",
    "store: a segment was removed from the end of the log",
    "store: the queues were fsynced for a checkpoint",
];

/// The tasks that a `LateTask` fault delays. Dispatch is listed three times, because most of the
/// other tasks depend on it.
const LATE_TASKS: [&str; 9] = [
    "store.dispatch",
    "store.dispatch",
    "store.dispatch",
    "store.flush",
    "store.vouch",
    "store.delay",
    "broker.apply",
    "broker.state",
    "broker.transactions",
];

/// Makes a `LoseFiles` fault damage or remove one file from the listing of the store.
pub const ANY_FILE: &str = "*";

/// Path fragments that select the files that a `LoseFiles` fault removes.
const LOST_FILES: [&str; 10] = [
    ANY_FILE,
    ANY_FILE,
    ANY_FILE,
    ANY_FILE,
    "/consumequeue/",
    "/consumequeue/Traffic-0/",
    "/index/",
    "/checkpoint",
    "/expired.json",
    "/delay/",
];

/// Further files that a member of a replica group can lose, because its peers can replace them.
pub(crate) const LOST_GROUP_FILES: [&str; 18] = [
    "/config/",
    "/config/",
    "/config/",
    "/state/",
    "/state/topics-",
    "/state/manifest",
    "/election.json",
    ANY_FILE,
    ANY_FILE,
    ANY_FILE,
    ANY_FILE,
    ANY_FILE,
    ANY_FILE,
    ANY_FILE,
    ANY_FILE,
    ANY_FILE,
    ANY_FILE,
    "/replication.json",
];

/// Path fragments that select the files slowed down by a `SlowFiles` fault.
const SLOW_FILES: [&str; 6] =
    ["/config/", "/state/", "/consumequeue/", "/index/", "/checkpoint", "/commitlog/"];

#[cfg(test)]
mod tests {
    use workloads::scenario;

    use super::*;

    fn drawn(seed: u8) -> Vec<Strike> {
        let nodes = ["namesrv-0", "broker-0", "producer-0"].map(str::to_owned);
        strikes(
            &scenario::named("everything").expect("the scenario exists"),
            &nodes,
            &Rng::from_seed([seed; 32]),
        )
    }

    #[test]
    fn the_seed_determines_the_faults() {
        assert_eq!(drawn(1), drawn(1));
        assert_ne!(drawn(1), drawn(2));
    }

    #[test]
    fn simultaneous_faults_hit_all_targets_at_once() {
        let blackout = scenario::named("blackout").expect("the scenario exists");
        let nodes = ["namesrv-0", "broker-0-0", "broker-0-1"].map(str::to_owned);
        let drawn = strikes(&blackout, &nodes, &Rng::from_seed([1; 32]));
        let power = drawn.iter().filter(|strike| strike.kind == NemesisKind::PowerFail);
        let moments: Vec<_> = power.map(|strike| (strike.at, strike.node.as_str())).collect();
        assert!(!moments.is_empty() && moments.len().is_multiple_of(2));
        for pair in moments.chunks(2) {
            assert!(pair[0].0 == pair[1].0 && pair[0].1 != pair[1].1, "{moments:?}");
        }
    }

    #[test]
    fn rolling_faults_hit_each_target_once_in_reverse_order() {
        let upgrade = scenario::named("upgrade").expect("the scenario exists");
        let nodes = ["namesrv-0", "broker-0-0", "broker-0-1", "broker-0-2"].map(str::to_owned);
        let drawn = strikes(&upgrade, &nodes, &Rng::from_seed([1; 32]));
        let stops = drawn.iter().filter(|strike| strike.kind == NemesisKind::Stop);
        let struck: Vec<_> = stops.map(|strike| strike.node.as_str()).collect();
        assert_eq!(struck, ["broker-0-2", "broker-0-1", "broker-0-0"]);
    }

    #[test]
    fn a_random_half_of_the_fault_classes_is_disabled() {
        let kinds = |seed| -> std::collections::BTreeSet<NemesisKind> {
            drawn(seed).iter().map(|strike| strike.kind).collect()
        };
        let mean: usize = (0..50).map(|seed| kinds(seed).len()).sum::<usize>() / 50;
        assert!((6..=16).contains(&mean), "{mean}");
    }

    #[test]
    fn faults_hit_only_their_configured_targets() {
        for seed in 0..50 {
            for strike in drawn(seed) {
                let slow = strike.kind == NemesisKind::SlowDisk;
                assert!(!slow || strike.node == "broker-0", "{strike:?}");
            }
        }
    }
}

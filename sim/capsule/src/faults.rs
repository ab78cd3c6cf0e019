//! Draws the parameters of one fault.

use std::time::Duration;

use runtime::Rng;
use workloads::scenario::NemesisKind;

use crate::strike::{Danger, Strike};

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

pub(crate) fn pick<T: Clone>(values: &[T], rng: &Rng) -> T {
    values[rng.below(values.len() as u64) as usize].clone()
}

/// Draws a fault at a random time before `phase_ms`.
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

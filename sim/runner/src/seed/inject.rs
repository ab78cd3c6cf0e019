//! Injects planned faults into the simulated world and undoes them.

use std::time::Duration;

use invariants::ledger::Fault;
use runtime::sync::Stop;
use sim::fault::{
    bad_sector, clock, full_disk, io_error, late_task, misdirected_write, slow_disk, sync_error,
    wiped_disk,
};
use sim::{Control, Danger, Life, Node};
use sim_capsule::Strike;
use tokio::sync::mpsc::UnboundedSender;
use workloads::scenario::NemesisKind;

use super::servers::News;
use super::{bit_rot, network_faults};

/// The capacity in bytes that a disk gets when a disk-full fault ends.
const CAPACITY: u64 = 1 << 40;

/// Injects a fault and returns the entries to add to the fault log now. The list is empty for a
/// fault that is only armed, whose entries are added when it takes effect. Returns `None` if the
/// fault has no effect, such as killing a dead node.
pub(crate) fn apply(control: &Control, strike: &Strike) -> Option<Vec<Fault>> {
    let node = control.find(&strike.node)?;
    let life = control.life(&node);
    if network_faults::is_network_fault(strike.kind) {
        network_faults::begin(control, &node, strike);
        let mut for_ms = strike.lasts.as_millis() as u64;
        let what = format!("{:?} for {for_ms} ms", strike.kind);
        if strike.kind == NemesisKind::Clog {
            // Data that is sent just before the fault ends is still delayed.
            for_ms += strike.delay_ms;
        }
        return Some(vec![Fault::Network { what, for_ms }]);
    }
    match strike.kind {
        NemesisKind::Kill | NemesisKind::KillInRecovery => {
            alive(life)?;
            control.kill(&node);
            Some(vec![Fault::ProcessKill])
        }
        NemesisKind::PowerFail
        | NemesisKind::Absence
        | NemesisKind::PowerFailInRecovery
        | NemesisKind::Promote => {
            if life == Life::Dark {
                return None;
            }
            control.power_fail(&node);
            Some(vec![Fault::PowerLoss])
        }
        NemesisKind::SlowStart => {
            alive(life)?;
            control.kill(&node);
            slow_disk::factor(control, &node, strike.slower as u32);
            Some(vec![Fault::ProcessKill, stall(strike)])
        }
        NemesisKind::LateTask => {
            alive(life)?;
            control.kill(&node);
            let delay = Duration::from_millis(strike.delay_ms);
            late_task::delay(control, &node, &strike.task, delay);
            // A task that is spawned just before the fault ends is still delayed.
            let for_ms = (strike.lasts + delay).as_millis() as u64;
            Some(vec![Fault::ProcessKill, Fault::Stall { for_ms }])
        }
        NemesisKind::ReplaceMachine | NemesisKind::WipeDisk | NemesisKind::UntoldWipe => {
            Some(wipe(control, &node, strike))
        }
        NemesisKind::ClockJump | NemesisKind::ClockSkew => {
            clock::jump(control, &node, strike.by_ms);
            Some(vec![Fault::Clock { off_by_ms: clock::error_ms(control, &node) }])
        }
        NemesisKind::ClockDrift => {
            clock::drift(control, &node, strike.drift_ppm);
            Some(vec![Fault::Clock { off_by_ms: clock::error_ms(control, &node) }])
        }
        NemesisKind::Pause => {
            alive(life)?;
            control.pause(&node);
            Some(vec![stall(strike)])
        }
        // The director or the server itself carries out the following faults.
        NemesisKind::RemoveMember => {
            let for_ms = strike.lasts.as_millis() as u64;
            Some(vec![Fault::Network { what: format!("Removed for {for_ms} ms"), for_ms }])
        }
        NemesisKind::Transfer => {
            Some(vec![Fault::Network { what: "Transfer".to_owned(), for_ms: 0 }])
        }
        NemesisKind::UnreadableTail => {
            alive(life)?;
            control.kill(&node);
            make_log_tail_unreadable(control, &node);
            Some(vec![Fault::ProcessKill])
        }
        NemesisKind::Restore
        | NemesisKind::LoseFiles
        | NemesisKind::RestoreGroup
        | NemesisKind::Convert
        | NemesisKind::AtProbe
        | NemesisKind::AcceptLoss
        | NemesisKind::ChangeAddress => Some(Vec::new()),
        NemesisKind::Stop | NemesisKind::PowerFailAmid | NemesisKind::PowerFailInDanger => {
            alive(life)?;
            Some(Vec::new())
        }
        _ => apply_disk_fault(control, &node, strike),
    }
}

/// Returns the worst effect that a fault has on the data of its node, for the fault budget.
pub(crate) fn worst_effect(strike: &Strike) -> Option<Fault> {
    use NemesisKind::*;
    Some(match strike.kind {
        WipeDisk | ReplaceMachine | Restore | ChangeAddress | BitRot | MisdirectedWrite => {
            Fault::DiskLost
        }
        NearlyFullDisk if !strike.whole_group => Fault::DiskLost,
        PowerFail | PowerFailAmid | PowerFailInDanger | PowerFailInRecovery | Absence | Promote => {
            Fault::PowerLoss
        }
        Kill | KillInRecovery | SlowStart | LateTask | UnreadableTail | LoseFiles => {
            Fault::ProcessKill
        }
        SyncError | WritebackError => Fault::SyncError { path: "commitlog".to_owned() },
        _ => return None,
    })
}

/// Wipes the node's disk. For a replaced machine, also changes its clock.
fn wipe(control: &Control, node: &Node, strike: &Strike) -> Vec<Fault> {
    control.power_fail(node);
    wiped_disk::wipe(control, node);
    match strike.kind {
        // The fault log records only a power loss, so the missing data is not excused.
        NemesisKind::UntoldWipe => vec![Fault::PowerLoss],
        NemesisKind::ReplaceMachine => {
            clock::repair(control, node);
            clock::jump(control, node, strike.by_ms);
            vec![Fault::DiskLost, Fault::Clock { off_by_ms: clock::error_ms(control, node) }]
        }
        _ => vec![Fault::DiskLost],
    }
}

/// Injects a disk fault: slowness, no space, corruption, I/O errors or a bad sector.
fn apply_disk_fault(control: &Control, node: &Node, strike: &Strike) -> Option<Vec<Fault>> {
    let (count, chance) = (strike.count as u32, strike.percent as f64 / 100.0);
    match strike.kind {
        NemesisKind::Evict => {
            sync_error::evict_clean_pages(control, node);
            return Some(vec![Fault::PagesEvicted]);
        }
        NemesisKind::BitRot => {
            return bit_rot::strike(control, node, strike).map(|fault| vec![fault]);
        }
        NemesisKind::SlowDisk | NemesisKind::StalledDisk => {
            match strike.slower {
                0 => slow_disk::stall(control, node),
                slower => slow_disk::factor(control, node, slower as u32),
            }
            return Some(vec![stall(strike)]);
        }
        NemesisKind::SlowFiles => {
            let delay = Duration::from_millis(strike.delay_ms);
            slow_disk::files(control, node, &strike.files, delay);
            // An operation that starts just before the fault ends is still delayed.
            let for_ms = (strike.lasts + delay).as_millis() as u64;
            return Some(vec![Fault::Stall { for_ms }]);
        }
        NemesisKind::FullDisk => {
            full_disk::capacity(control, node, 0);
            return Some(vec![Fault::NoSpace, stall(strike)]);
        }
        NemesisKind::NearlyFullDisk => {
            match strike.bytes {
                0 => full_disk::fill(control, node, strike.percent),
                bytes_min => full_disk::tighten(control, node, bytes_min, strike.percent),
            }
            return Some(vec![Fault::NoSpace]);
        }
        NemesisKind::SyncError => sync_error::next(control, node, count),
        NemesisKind::RemoveError => io_error::removals(control, node, count),
        NemesisKind::MisdirectedWrite => {
            misdirected_write::evicted(control, node, strike.uncached);
            // Only the CommitLog is targeted, because an overwritten queue must be rebuilt
            // manually; see FORMAT.md.
            misdirected_write::within(control, node, "/commitlog/");
            misdirected_write::next(control, node, count);
        }
        NemesisKind::WritebackError => sync_error::in_background(control, node, chance),
        NemesisKind::ReadError => io_error::reads(control, node, chance),
        NemesisKind::WriteError => io_error::writes(control, node, chance),
        NemesisKind::BadSector => {
            let (path, offset) = select_sector(control, node, strike)?;
            return bad_sector::page(control, node, &path, offset).then(Vec::new);
        }
        _ => {}
    }
    Some(Vec::new())
}

/// Returns the path and the offset of a bad sector, or `None` if the store has no suitable file.
pub(crate) fn select_sector(
    control: &Control,
    node: &Node,
    strike: &Strike,
) -> Option<(String, u64)> {
    let image = control.disk_image(node).cache;
    let of_store = |path: &&String| path.contains("/commitlog/") || path.contains("queue/");
    let files: Vec<(&String, u64)> = image
        .iter()
        .filter(|(path, bytes)| of_store(path) && !bytes.is_empty())
        .map(|(path, bytes)| (path, bytes.len() as u64))
        .collect();
    let recorded = files.iter().find(|(path, _)| Some(path.as_str()) == strike.recorded_file());
    let drawn = files.get((strike.place % files.len().max(1) as u64) as usize);
    recorded.or(drawn).map(|(path, len)| ((*path).clone(), strike.place % len))
}

/// Makes the page with the last byte of the CommitLog unreadable, if the log is not empty.
fn make_log_tail_unreadable(control: &Control, node: &Node) {
    let image = control.disk_image(node).cache;
    let mut segments = image.iter().rev().filter(|(path, _)| path.contains("/commitlog/"));
    let last_byte = |bytes: &[u8]| bytes.iter().rposition(|byte| *byte != 0);
    if let Some((path, at)) = segments.find_map(|(path, bytes)| Some((path, last_byte(bytes)?))) {
        bad_sector::page(control, node, path, at as u64);
    }
}

/// A crash that is injected when a condition on the node's disk is met.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CrashTrigger {
    /// The condition that triggers the crash.
    pub(crate) when: When,
    /// If true, the crash is a power failure; otherwise it is a process kill.
    pub(crate) power: bool,
    /// The fault class under which the crash is counted.
    pub(crate) class: &'static str,
}

/// The condition that triggers a crash.
#[derive(Clone, Copy, Debug)]
pub(crate) enum When {
    /// The node's disk starts this many operations.
    Operations(u64),
    /// The node's disk enters this state for the nth time.
    Danger(Danger, u64),
}

/// Returns the conditional crash that `strike` arms, if any.
pub(crate) fn crash_trigger(strike: &Strike) -> Option<CrashTrigger> {
    let after = When::Operations(strike.operations);
    let (when, power, class) = match strike.kind {
        NemesisKind::KillInRecovery => (after, false, "kill_in_recovery"),
        NemesisKind::PowerFailInRecovery => (after, true, "power_fail_in_recovery"),
        NemesisKind::PowerFailAmid => (after, true, "power_fail_amid"),
        NemesisKind::PowerFailInDanger => {
            let danger = match strike.danger? {
                sim_capsule::Danger::Unnamed => Danger::Unnamed,
                sim_capsule::Danger::TableReplaced => Danger::TableReplaced,
                sim_capsule::Danger::Checkpoint => Danger::Checkpoint,
                sim_capsule::Danger::NewLogFile => Danger::NewLogFile,
            };
            (When::Danger(danger, strike.count), true, "power_fail_in_danger")
        }
        _ => return None,
    };
    Some(CrashTrigger { when, power, class })
}

/// Waits for the trigger, then crashes the node and notifies the director. Does nothing if the node
/// is not running, or if the cluster has been healed or the crash disarmed by then.
pub(crate) async fn crash_when_triggered(
    control: Control,
    node: Node,
    crash_trigger: CrashTrigger,
    (cancellations, to): ([Stop; 2], UnboundedSender<News>),
) {
    match crash_trigger.when {
        When::Operations(count) => control.disk_operations(&node, count).await,
        When::Danger(danger, count) => control.disk_dangers(&node, danger, count).await,
    }
    if control.life(&node) != Life::Running || cancellations.iter().any(Stop::is_stopped) {
        return;
    }
    let fault = if crash_trigger.power {
        control.power_fail(&node);
        Fault::PowerLoss
    } else {
        control.kill(&node);
        Fault::ProcessKill
    };
    // The receiver is gone when the run is over.
    let _ = to.send(News::Struck { node, fault, class: crash_trigger.class });
}

/// Undoes a fault. Does nothing if the fault is irreversible.
pub(crate) fn undo(control: &Control, strike: &Strike) {
    let Some(node) = control.find(&strike.node) else { return };
    match strike.kind {
        kind if network_faults::is_network_fault(kind) => network_faults::end(control, &node, kind),
        NemesisKind::SlowDisk | NemesisKind::StalledDisk | NemesisKind::SlowStart => {
            slow_disk::factor(control, &node, 1);
            slow_disk::release(control, &node);
        }
        NemesisKind::SlowFiles => slow_disk::files(control, &node, "", Duration::ZERO),
        NemesisKind::LateTask => late_task::delay(control, &node, "", Duration::ZERO),
        NemesisKind::FullDisk => full_disk::capacity(control, &node, CAPACITY),
        NemesisKind::NearlyFullDisk => {
            full_disk::fill(control, &node, 0);
            if strike.bytes > 0 {
                full_disk::capacity(control, &node, CAPACITY);
            }
        }
        NemesisKind::Pause => control.resume(&node),
        NemesisKind::ClockDrift => clock::drift(control, &node, 0),
        NemesisKind::WritebackError => sync_error::in_background(control, &node, 0.0),
        NemesisKind::ReadError => io_error::reads(control, &node, 0.0),
        NemesisKind::WriteError => io_error::writes(control, &node, 0.0),
        NemesisKind::BadSector | NemesisKind::UnreadableTail => bad_sector::mend(control, &node),
        _ => {}
    }
}

fn alive(life: Life) -> Option<()> {
    (life == Life::Running).then_some(())
}

fn stall(strike: &Strike) -> Fault {
    Fault::Stall { for_ms: strike.lasts.as_millis() as u64 }
}

//! From a strike on paper to the world, and back.

use std::time::Duration;

use invariants::ledger::Fault;
use runtime::sync::Stop;
use sim::fault::{
    bad_sector, clock, full_disk, io_error, misdirected_write, slow_disk, sync_error, wiped_disk,
};
use sim::{Control, Danger, Life, Node};
use sim_capsule::Strike;
use tokio::sync::mpsc::UnboundedSender;
use workloads::scenario::NemesisKind;

use super::servers::News;
use super::{disturb, rot};

/// A disk that was full has this much again.
const CAPACITY: u64 = 1 << 40;

/// Applies a strike. The faults that the ledger must know now; none for a disk that is only made
/// ready to fail, whose entries come when it does. `None` when it hits nothing: a dead node cannot
/// die.
pub(crate) fn apply(control: &Control, strike: &Strike) -> Option<Vec<Fault>> {
    let node = control.find(&strike.node)?;
    let life = control.life(&node);
    if disturb::is_between_nodes(strike.kind) {
        disturb::begin(control, &node, strike);
        let for_ms = strike.lasts.as_millis() as u64;
        let what = format!("{:?} for {for_ms} ms", strike.kind);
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
        // The server's own doing, or the director's.
        NemesisKind::RemoveMember => {
            let for_ms = strike.lasts.as_millis() as u64;
            Some(vec![Fault::Network { what: format!("Removed for {for_ms} ms"), for_ms }])
        }
        NemesisKind::Restore | NemesisKind::Convert | NemesisKind::AtProbe => Some(Vec::new()),
        NemesisKind::Stop | NemesisKind::PowerFailAmid | NemesisKind::PowerFailInDanger => {
            alive(life)?;
            Some(Vec::new())
        }
        _ => turn_bad(control, &node, strike),
    }
}

/// Takes the node's disk, and all of the machine when it is replaced.
fn wipe(control: &Control, node: &Node, strike: &Strike) -> Vec<Fault> {
    control.power_fail(node);
    wiped_disk::wipe(control, node);
    match strike.kind {
        // Who hears of that only has no excuse for what is missing.
        NemesisKind::UntoldWipe => vec![Fault::PowerLoss],
        NemesisKind::ReplaceMachine => {
            clock::repair(control, node);
            clock::jump(control, node, strike.by_ms);
            vec![Fault::DiskLost, Fault::Clock { off_by_ms: clock::error_ms(control, node) }]
        }
        _ => vec![Fault::DiskLost],
    }
}

/// Lets the node's disk be slow, full or wrong, or fail now and then, or in one place.
fn turn_bad(control: &Control, node: &Node, strike: &Strike) -> Option<Vec<Fault>> {
    let (count, chance) = (strike.count as u32, strike.percent as f64 / 100.0);
    match strike.kind {
        NemesisKind::Evict => {
            sync_error::evict_clean_pages(control, node);
            return Some(vec![Fault::PagesEvicted]);
        }
        NemesisKind::BitRot => return rot::strike(control, node, strike).map(|fault| vec![fault]),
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
            // What is under way at the end still takes its time.
            let for_ms = (strike.lasts + delay).as_millis() as u64;
            return Some(vec![Fault::Stall { for_ms }]);
        }
        NemesisKind::FullDisk => {
            full_disk::capacity(control, node, 0);
            return Some(vec![Fault::NoSpace]);
        }
        NemesisKind::SyncError => sync_error::next(control, node, count),
        NemesisKind::RemoveError => io_error::removals(control, node, count),
        NemesisKind::MisdirectedWrite => {
            misdirected_write::evicted(control, node, strike.uncached);
            // A queue that was written over is made anew by hand only: see FORMAT.md.
            misdirected_write::within(control, node, "/commitlog/");
            misdirected_write::next(control, node, count);
        }
        NemesisKind::WritebackError => sync_error::in_background(control, node, chance),
        NemesisKind::ReadError => io_error::reads(control, node, chance),
        NemesisKind::WriteError => io_error::writes(control, node, chance),
        NemesisKind::BadSector => return spoil(control, node, strike.place).then(Vec::new),
        _ => {}
    }
    Some(Vec::new())
}

/// Lets a page of a file of the store be unreadable. Whether there is one.
fn spoil(control: &Control, node: &Node, place: u64) -> bool {
    let image = control.disk_image(node).cache;
    let of_store = |path: &&String| path.contains("/commitlog/") || path.contains("queue/");
    let files: Vec<(&String, u64)> = image
        .iter()
        .filter(|(path, bytes)| of_store(path) && !bytes.is_empty())
        .map(|(path, bytes)| (path, bytes.len() as u64))
        .collect();
    match files.get((place % files.len().max(1) as u64) as usize) {
        Some((path, len)) => bad_sector::page(control, node, path, place % len),
        None => false,
    }
}

/// A crash that waits for its moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ambush {
    /// When it strikes.
    pub(crate) when: When,
    /// Whether the power fails; otherwise the process is killed.
    pub(crate) power: bool,
    /// The class of fault that it counts as.
    pub(crate) class: &'static str,
}

/// What a crash waits for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum When {
    /// So many operations of the node's disk.
    Operations(u64),
    /// A state of its disk, for the so-manieth time.
    Danger(Danger, u64),
}

/// The crash that a strike prepares, if it does.
pub(crate) fn ambush(strike: &Strike) -> Option<Ambush> {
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
    Some(Ambush { when, power, class })
}

/// Strikes a node when the moment has come, unless all faults are over by then. Sends the news when
/// it did.
pub(crate) async fn lie_in_ambush(
    control: Control,
    node: Node,
    ambush: Ambush,
    (healed, to): (Stop, UnboundedSender<News>),
) {
    match ambush.when {
        When::Operations(count) => control.disk_operations(&node, count).await,
        When::Danger(danger, count) => control.disk_dangers(&node, danger, count).await,
    }
    if control.life(&node) != Life::Running || healed.is_stopped() {
        return;
    }
    let fault = if ambush.power {
        control.power_fail(&node);
        Fault::PowerLoss
    } else {
        control.kill(&node);
        Fault::ProcessKill
    };
    // Nobody listens any more when the run is over.
    let _ = to.send(News::Struck { node, fault, class: ambush.class });
}

/// Undoes a strike that can be undone; for the others nothing happens.
pub(crate) fn undo(control: &Control, strike: &Strike) {
    let Some(node) = control.find(&strike.node) else { return };
    match strike.kind {
        kind if disturb::is_between_nodes(kind) => disturb::end(control, &node, kind),
        NemesisKind::SlowDisk | NemesisKind::StalledDisk | NemesisKind::SlowStart => {
            slow_disk::factor(control, &node, 1);
            slow_disk::release(control, &node);
        }
        NemesisKind::SlowFiles => slow_disk::files(control, &node, "", Duration::ZERO),
        NemesisKind::FullDisk => full_disk::capacity(control, &node, CAPACITY),
        NemesisKind::Pause => control.resume(&node),
        NemesisKind::ClockDrift => clock::drift(control, &node, 0),
        NemesisKind::WritebackError => sync_error::in_background(control, &node, 0.0),
        NemesisKind::ReadError => io_error::reads(control, &node, 0.0),
        NemesisKind::WriteError => io_error::writes(control, &node, 0.0),
        NemesisKind::BadSector => bad_sector::mend(control, &node),
        _ => {}
    }
}

fn alive(life: Life) -> Option<()> {
    (life == Life::Running).then_some(())
}

fn stall(strike: &Strike) -> Fault {
    Fault::Stall { for_ms: strike.lasts.as_millis() as u64 }
}

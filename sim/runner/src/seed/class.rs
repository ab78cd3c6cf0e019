//! Maps faults to the classes that the coverage report counts. `ci/coverage-floor.toml` has a
//! minimum for each class, and `cargo sim coverage` fails if a class occurs without one.

use sim::IncidentKind;
use sim_capsule::Strike;
use workloads::scenario::NemesisKind;

/// Returns the class of a fault that is counted when it is injected, usually its name in scenario
/// files. Returns `None` for a fault that is only armed and is counted when it takes effect.
pub(crate) fn of_strike(strike: &Strike) -> Option<String> {
    let client = !strike.node.starts_with("broker") && !strike.node.starts_with("namesrv");
    let class = match strike.kind {
        NemesisKind::Kill | NemesisKind::KillInRecovery if client => "client_kill",
        NemesisKind::KillInRecovery => "kill",
        NemesisKind::PowerFail | NemesisKind::PowerFailInRecovery if client => "client_power_fail",
        NemesisKind::PowerFailInRecovery => "power_fail",
        NemesisKind::Pause if client => "client_pause",
        NemesisKind::ReplaceMachine => "replaced_machine",
        NemesisKind::WipeDisk | NemesisKind::UntoldWipe => "wiped_disk",
        NemesisKind::OneWay => "partition_one_way",
        NemesisKind::ClockSkew | NemesisKind::ClockJump | NemesisKind::ClockDrift if client => {
            "client_clock"
        }
        NemesisKind::ClockJump if strike.by_ms < -HOUR_MS => "clock_back_by_hours",
        NemesisKind::ClockJump if strike.by_ms < 0 => "clock_back",
        NemesisKind::ClockJump => "clock_forward",
        NemesisKind::SlowDisk if strike.slower == 0 => "stalled_disk",
        NemesisKind::FullDisk
        | NemesisKind::SyncError
        | NemesisKind::Restore
        | NemesisKind::AtProbe
        | NemesisKind::PowerFailAmid
        | NemesisKind::PowerFailInDanger
        | NemesisKind::RemoveError
        | NemesisKind::WritebackError
        | NemesisKind::ReadError
        | NemesisKind::WriteError
        | NemesisKind::MisdirectedWrite => return None,
        kind => return Some(kind.name()),
    };
    Some(class.to_owned())
}

/// An hour, in ms.
const HOUR_MS: i64 = 3_600_000;

/// Returns the class of a disk incident. Returns `None` for `Overwritten`, because the same write
/// is also reported as `Misdirected`.
pub(crate) fn of_incident(kind: IncidentKind) -> Option<&'static str> {
    Some(match kind {
        IncidentKind::Sync | IncidentKind::SyncNoSpace => "sync_error",
        IncidentKind::Read => "read_error",
        IncidentKind::Write => "write_error",
        IncidentKind::Remove => "remove_error",
        IncidentKind::Writeback => "writeback_error",
        IncidentKind::NoSpace => "full_disk",
        IncidentKind::Misdirected => "misdirected_write",
        IncidentKind::Overwritten => return None,
        IncidentKind::PagesLost => "unsynced_pages_lost",
        IncidentKind::PagesTorn => "pages_torn",
        IncidentKind::FilesReordered => "files_reordered",
        IncidentKind::NamesLost => "names_lost",
    })
}

//! Checks that a ready member of a replica group is whole, and that every member becomes whole again.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use invariants::Watch;
use invariants::disk::{DiskImage, LogScan};
use invariants::ledger::Fault;
use runtime::sync::Mutex;

use super::divergence;
use crate::outcome::BrokenInvariant;

pub(super) const CLAIM: (&str, &str) =
    ("WHOLE", "A ready replica is whole, and a group repairs its replicas.");

/// The result of `/readyz`: the log range of a ready member, or the reason why it is not ready.
pub(crate) type Readiness = Result<Range<u64>, String>;

/// The changes of one member's readiness, oldest first.
pub(crate) type Reports = Arc<Mutex<Vec<Readiness>>>;

/// The readiness that the members have reported, and the first violation.
#[derive(Default)]
pub(crate) struct Wholeness {
    last: BTreeMap<String, Readiness>,
    pub(crate) checks: u64,
    pub(crate) problem: Option<String>,
}

impl Wholeness {
    /// Checks a member's report against the release records and the acknowledged messages.
    pub(crate) fn report(
        &mut self,
        watch: &Watch,
        (broker, node): (&str, &str),
        readiness: Readiness,
    ) {
        self.last.insert(node.to_owned(), readiness.clone());
        // A decommissioned member stays unregistered, but it must still repair its log.
        if watch.history().is_decommissioned(broker) {
            self.last.remove(node);
        }
        let Ok(log) = readiness else { return };
        let lost_ms = watch
            .ledger()
            .of(node)
            .rfind(|it| it.fault == Fault::DiskLost)
            .map_or(0, |it| it.at_ms);
        let end = watch.acknowledged_end(broker, lost_ms);
        let start = watch.world().released_to(node, u64::MAX);
        self.checks += 1;
        if log.start > start || log.end < end {
            self.problem.get_or_insert_with(|| {
                format!("{node} was ready with the log {log:?}, but needs {start}..{end}")
            });
        }
    }

    /// Describes a defect that the members of one group, with these disks, have yet to repair.
    pub(crate) fn defect(&self, watch: &Watch, disks: &[(&str, DiskImage)]) -> Option<String> {
        let logs = Vec::from_iter(disks.iter().map(|(_, image)| LogScan::of(image)));
        let valid_to = |log: &LogScan| {
            log.records.iter().find(|it| !it.is_sound()).map_or(log.end, |it| it.address)
        };
        let end = logs.iter().map(valid_to).max()?;
        disks.iter().zip(&logs).find_map(|((node, image), log)| {
            let at = valid_to(log);
            if at < end {
                return Some(format!("the log of {node} is corrupt or ends at {at}, before {end}"));
            }
            if divergence::is_on(image) {
                return Some(format!("{node} still has the injected divergence"));
            }
            // A member that had to delete more is not ready until the log start has passed its own.
            let reason = self.last.get(*node)?.as_ref().err()?;
            (log.start <= watch.world().released_to(node, u64::MAX))
                .then(|| format!("{node} is not ready: {reason}"))
        })
    }

    /// Returns the first violation if the run is within the fault budget.
    pub(crate) fn violation(&self, watch: &Watch) -> Option<BrokenInvariant> {
        Some(BrokenInvariant {
            id: CLAIM.0.to_owned(),
            sentence: CLAIM.1.to_owned(),
            details: self.problem.clone().filter(|_| watch.beyond_budget().is_none())?,
            events: Vec::new(),
        })
    }
}

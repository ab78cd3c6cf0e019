//! The cluster checks of a run, and the faults that can affect them.

use crate::history::{ClusterOp, Finding, HealthReport, MONITOR};
use crate::ledger::{Entry, Fault};
use crate::world::World;

/// The findings for a replica that is down or does not replicate.
pub(super) const ABSENT: &[&str] = &["broker-missing", "replica-out-of-sync"];

/// One run of the check.
pub(super) struct Sample<'a> {
    /// The index in the history.
    pub(super) index: usize,
    pub(super) from_ms: u64,
    pub(super) to_ms: u64,
    pub(super) report: &'a HealthReport,
}

impl Sample<'_> {
    /// Returns true if the command failed, or if a finding that concerns `broker` matches.
    pub(super) fn reports(&self, broker: &str, matches: impl Fn(&Finding) -> bool) -> bool {
        let is_wanted = |finding: &Finding| {
            (finding.broker == broker || finding.broker.is_empty()) && matches(finding)
        };
        self.report.error.is_some() || self.report.findings.iter().any(is_wanted)
    }
}

pub(super) fn samples<'a>(world: &World<'a>) -> Vec<Sample<'a>> {
    let mut samples = Vec::new();
    for (event, op, (from_ms, to_ms)) in world.history.cluster_ops() {
        if let ClusterOp::Reported(report) = op {
            samples.push(Sample { index: event.index, from_ms, to_ms, report });
        }
    }
    samples
}

/// Returns the faults of the brokers, the name servers and the monitor. Role changes and retention
/// are no faults.
pub(super) fn server_faults<'a>(world: &World<'a>) -> Vec<&'a Entry> {
    let is_relevant = |entry: &&Entry| {
        let is_on_server = !world.copies_with(&entry.node).is_empty()
            || entry.node.starts_with("namesrv")
            || entry.node.starts_with(MONITOR);
        is_on_server
            && !matches!(entry.fault, Fault::Deleted(_))
            && !world.ledger.is_role_change(entry)
    };
    world.ledger.entries().iter().filter(is_relevant).collect()
}

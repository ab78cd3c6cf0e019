//! HC1: the cluster check finds no problem in a healthy cluster.

use super::applications::{may_have_large_lag, may_have_rejections};
use super::samples::{Sample, samples};
use crate::fault_free::Faults;
use crate::history::{CANARY_GROUP, Finding};
use crate::invariant::Rule;
use crate::ledger::Entry;
use crate::prelude::*;

/// The time in which a replica registers and catches up after a fault, in ms.
const RECOVERY_MS: u64 = 45_000;
/// The time in which a broker repeats its probes of the other servers, in ms.
const PROBE_MS: u64 = 10_000;
/// The time for which an idle broker remembers the speed and the usage of its disk, in ms.
const MEMORY_MS: u64 = 60_000 + RECOVERY_MS;

/// The findings that remain until an operator acts.
const AWAIT_OPERATOR: &[&str] = &[
    "account-differs",
    "broker-not-joined",
    "client-denied",
    "data-quarantined",
    "data-set-aside",
    "group-differs",
    "lost-tail",
    "namespace-ignored",
    "quota-differs",
    "retention-pending",
    "setting-differs",
    "tier-conflict",
    "tier-failing",
    "topic-differs",
    "unconsumed-deleted",
];
/// The findings about a consumer group. Only the canary is a correct application.
const OF_GROUPS: &[&str] = &[
    "duplicate-client-id",
    "group-denied",
    "group-failing",
    "group-paused",
    "group-throttled",
    "group-unordered",
    "listener-hung",
    "messages-dropped",
    "messages-skipped",
    "queue-blocked-by-filter",
    "queue-blocked-by-message",
    "queue-without-owner",
    "subscriptions-differ",
];

pub(super) const RULE: Rule = Rule(&CLAIM, on_model);

const CLAIM: Claim = Claim {
    id: "HC1",
    sentence: "A healthy, settled cluster has no findings except those that wait for an operator.",
    source: "operators ignore a check that reports a healthy cluster",
    limits: "A cluster is settled 45 s after its last fault, or after 10 s if it has converged. \
             A warning about a filling disk must be true. A finding about rejected sends or a growing \
             lag is checked for the applications whose requests are in the history. \
             Other findings about groups are checked only for the canary.",
};

fn on_model(model: &Model<'_>, found: &mut Found) {
    for sample in samples(model).iter().filter(|sample| is_settled(model, sample)) {
        found.check(sample.report.error.is_none(), [sample.index], || {
            format!("the check of a healthy cluster failed: {:?}", sample.report.error)
        });
        for finding in &sample.report.findings {
            let is_true = match finding.kind {
                "disk-filling" => has_filling_disk(model, sample, finding),
                "sends-rejected" | "topic-missing" => {
                    may_have_rejections(model, sample, &finding.name)
                }
                "sends-failing" => {
                    model.has_injected_failure(&finding.name, (sample.from_ms, sample.to_ms))
                        && finding.detail.contains("hotfire chaos injected")
                }
                "queue-overloaded" => may_have_large_lag(model, sample, &finding.name),
                _ => false,
            };
            found.check(is_true || awaits_operator(finding), [sample.index], || {
                format!("a healthy cluster has the finding {}: {finding:?}", finding.kind)
            });
        }
    }
}

/// Returns true if the simulator has measured the usage that `finding` reports about its broker name.
fn has_filling_disk(model: &Model<'_>, sample: &Sample<'_>, finding: &Finding) -> bool {
    let period = sample.from_ms.saturating_sub(PROBE_MS)..=sample.to_ms;
    let replicas = model.cluster.get(&finding.broker).map_or(&[][..], |broker| &broker.copies);
    model.ledger.filling_disks.iter().any(|(node, at_ms)| {
        period.contains(at_ms) && replicas.iter().any(|replica| replica.node == *node)
    })
}

fn awaits_operator(finding: &Finding) -> bool {
    AWAIT_OPERATOR.contains(&finding.kind)
        || OF_GROUPS.contains(&finding.kind) && finding.name != CANARY_GROUP
}

/// Returns true if every server was running during the check, and remembered no fault.
fn is_settled(model: &Model<'_>, sample: &Sample<'_>) -> bool {
    let ledger = model.ledger;
    let period = (sample.from_ms, sample.to_ms);
    let memory = sample.from_ms.saturating_sub(MEMORY_MS)..=sample.to_ms;
    let is_slow_disk = |entry: &Entry| {
        matches!(entry.fault, Fault::Stall { .. } | Fault::NoSpace)
            && !model.copies_with(&entry.node).is_empty()
            && entry.at_ms <= *memory.end()
            && entry.ends_ms() >= *memory.start()
    };
    let is_lost_namesrv = |entry: &Entry| {
        let mut later = ledger.of(&entry.node).filter(|later| later.index > entry.index);
        let start = later.find(|later| later.fault == Fault::Started);
        entry.node.starts_with("namesrv")
            && entry.fault.ends()
            && entry.at_ms <= sample.to_ms
            && start.is_none_or(|start| start.at_ms >= sample.from_ms)
    };
    let mut findings = sample.report.findings.iter();
    model.has_recovered(RECOVERY_MS, period)
        && model.is_fault_free(Faults::All, (period.0.saturating_sub(PROBE_MS), period.1))
        && model.is_fault_free(Faults::Disks, period)
        && !ledger.entries().iter().any(|entry| is_slow_disk(entry) || is_lost_namesrv(entry))
        && !ledger.full_disks.iter().any(|(_, at_ms)| memory.contains(at_ms))
        && ledger.namesrv_partitioned_ms.is_none_or(|at_ms| at_ms > sample.to_ms)
        && !findings.any(|finding| finding.kind == "decommission-pending")
        && !model.cluster.keys().any(|name| model.history.is_decommissioned(name))
}

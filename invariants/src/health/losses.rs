//! HC4: the cluster check reports the deletion of unconsumed messages.

use super::samples::{Sample, samples};
use crate::fault_free::Faults;
use crate::invariant::Rule;
use crate::model::Written;
use crate::prelude::*;
use crate::world::SETTLE_MS;

/// The time from a deletion until the leader has counted its messages, in ms.
const COUNTED_MS_MAX: u64 = 2_000;

pub(super) const RULE: Rule = Rule(&CLAIM, on_model);

const CLAIM: Claim = Claim {
    id: "HC4",
    sentence: "After retention has deleted a message that a group had not consumed, a cluster check \
               names that group.",
    source: "the warnings about a group's lag disappear with its messages",
    limits: "Requires no outage from the leader's deletion to the next check, and that neither the \
             group nor its topic was deleted between the message and that check. Covers the groups of E8.",
};

fn on_model(model: &Model<'_>, found: &mut Found) {
    let checks = samples(model);
    // A decommissioned broker has left the cluster that the check examines.
    let is_listed = |name| !model.history.is_decommissioned(name);
    for log in model.logs.iter().filter(|log| !log.has_tier && is_listed(log.name)) {
        let mut deletions = Vec::new();
        for replica in &log.broker.copies {
            let is_leader = |at_ms| log.broker.served_by(at_ms, model.ledger).node == replica.node;
            let own = model.ledger.deletions(&replica.node);
            deletions.extend(own.filter(|deletion| is_leader(deletion.at_ms)));
        }
        for deletion in deletions {
            let is_later = |sample: &&Sample<'_>| deletion.at_ms + COUNTED_MS_MAX < sample.from_ms;
            let Some(sample) = checks.iter().find(is_later) else { continue };
            let period = (deletion.at_ms.saturating_sub(SETTLE_MS), sample.to_ms);
            if !model.is_fault_free(Faults::Outages, period) {
                continue;
            }
            for (group, message) in log.unconsumed_in(deletion) {
                let is_reported = sample.reports(log.name, |finding| {
                    finding.kind == "unconsumed-deleted" && finding.name == group
                });
                let later = log.tree.records[message.index..].iter();
                let mut before_check = later.take_while(|written| written.at_ms() <= sample.to_ms);
                let is_deleted = before_check.any(|Written { record, .. }| {
                    let topic = &message.record.topic;
                    record.changes("deleteGroup").iter().any(|change| change["group"] == group)
                        || record
                            .changes("deleteTopic")
                            .iter()
                            .any(|change| change["topic"] == *topic)
                });
                found.check(is_reported || is_deleted, [sample.index], || {
                    format!("the check does not report that {group} lost messages in {deletion:?}")
                });
            }
        }
    }
}

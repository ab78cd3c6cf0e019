//! K6: the cluster check reports dead replicas and lasting outages.

use super::samples::{ABSENT, Sample, samples, server_faults};
use crate::invariant::Rule;
use crate::ledger::Entry;
use crate::prelude::*;
use crate::promise::Replica;

/// The duration of an outage from which the check must report an error, in ms.
const OUTAGE_MS_MAX: u64 = 60_000;

pub(super) const RULE: Rule = Rule(&CLAIM, on_model);

const CLAIM: Claim = Claim {
    id: "K6",
    sentence: "A cluster check reports every broker with a dead replica, and an error once sends or \
               deliveries have failed for a minute.",
    source: "a dead broker disappears from the name servers, and a hung disk returns no error",
    limits: "The minute begins again when a fault begins or ends. A broker is not checked for dead \
             replicas once an operator removes a member or decommissions it.",
};

fn on_model(model: &Model<'_>, found: &mut Found) {
    let samples = samples(model);
    if samples.is_empty() {
        return;
    }
    let faults = server_faults(model);
    for sample in &samples {
        check_dead_replicas(model, sample, found);
        check_outage(&faults, sample, found);
    }
}

fn check_dead_replicas(world: &World<'_>, sample: &Sample<'_>, found: &mut Found) {
    let is_dead = |replica: &&Replica| {
        let entries = world.ledger.of(&replica.node);
        let times = entries.map(|entry| entry.at_ms.clamp(sample.from_ms, sample.to_ms));
        times.chain([sample.to_ms]).all(|at_ms| world.was_down(replica, at_ms))
    };
    let is_removal =
        |fault: &Fault| matches!(fault, Fault::Network { what, .. } if what.starts_with("Removed"));
    for (name, broker) in world.cluster {
        if world.history.is_decommissioned(name) || world.has_struck_broker(name, is_removal) {
            continue;
        }
        if let Some((index, dead)) = broker.copies.iter().enumerate().find(|(_, it)| is_dead(it)) {
            let is_reported = sample.reports(name, |finding| {
                ABSENT.contains(&finding.kind)
                    || finding.kind == "standby-lagging"
                        && finding.detail.contains(&format!(" n{index}"))
            });
            found.check(is_reported, [sample.index], || {
                format!("{} is dead, but the check did not report it", dead.node)
            });
        }
    }
}

fn check_outage(faults: &[&Entry], sample: &Sample<'_>, found: &mut Found) {
    let Some(canary) = &sample.report.canary else { return };
    let minute = sample.from_ms.saturating_sub(OUTAGE_MS_MAX)..=sample.to_ms;
    let is_steady = !faults
        .iter()
        .any(|entry| minute.contains(&entry.at_ms) || minute.contains(&entry.ends_ms()));
    if is_steady && canary.stored_ms.min(canary.delivered_ms) < *minute.start() {
        found.check(
            sample.reports(&canary.broker, |finding| finding.is_error),
            [sample.index],
            || {
                format!(
                    "{} has failed for a minute, but the check reported no error",
                    canary.broker
                )
            },
        );
    }
}

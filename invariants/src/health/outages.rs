//! K6: the cluster check reports dead replicas and lasting outages.

use super::samples::{ABSENT, Sample, samples, server_faults};
use crate::invariant::Rule;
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
    limits: "The minute begins again when a fault begins or ends, and a crash ends with the startup. \
             A broker is not checked for dead replicas once an operator removes a member or decommissions it.",
};

fn on_model(model: &Model<'_>, found: &mut Found) {
    let samples = samples(model);
    if samples.is_empty() {
        return;
    }
    let faults = server_faults(model).into_iter().flat_map(|fault| [fault.at_ms, fault.ends_ms()]);
    let startups = model.ledger.startups.iter().map(|(_, at_ms)| *at_ms);
    let changes_ms = Vec::from_iter(faults.chain(startups));
    for sample in &samples {
        check_dead_replicas(model, sample, found);
        check_outage(&changes_ms, sample, found);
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

/// `changes_ms` are the times at which a fault began or ended.
fn check_outage(changes_ms: &[u64], sample: &Sample<'_>, found: &mut Found) {
    let Some(canary) = &sample.report.canary else { return };
    let minute = sample.from_ms.saturating_sub(OUTAGE_MS_MAX)..=sample.to_ms;
    let is_steady = !changes_ms.iter().any(|at_ms| minute.contains(at_ms));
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

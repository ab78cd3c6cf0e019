//! Compares the brokers' reports of injected faults with the sends in the history.

use std::collections::{BTreeMap, BTreeSet};

use broker::chaos::{FaultKind, InjectedFault};
use invariants::history::Sent;
use invariants::outcome::Class;
use sim_capsule::Plan;

use super::layer::resenders;
use crate::outcome::BrokenInvariant;
use crate::seed::director::Director;
use crate::seed::servers::Role;

pub(crate) const CLAIM: (&str, &str) = (
    "CHAOS",
    "The report lists at most one send fault for a message, and the history shows that fault.",
);

/// The faults that leave an attempt without `SEND_OK` in the history.
const SEND_FAULTS: [FaultKind; 5] = [
    FaultKind::Duplicate,
    FaultKind::UnknownOutcome,
    FaultKind::LostResponse,
    FaultKind::WeakAck,
    FaultKind::RejectedSend,
];

/// Checks the report of each broker name, and returns the first violation.
pub(crate) fn check(director: &mut Director, plan: &Plan) -> Option<BrokenInvariant> {
    let resenders = resenders(plan);
    for faults in reported_faults(director).into_values() {
        let mut listed = BTreeSet::new();
        for injected in faults.iter().filter(|injected| SEND_FAULTS.contains(&injected.fault)) {
            director.chaos_checks += 1;
            if !listed.insert((&injected.topic, injected.number)) {
                return Some(violation(format!("a message has a second fault: {injected:?}")));
            }
            // The history lacks the IDs of batches and of gRPC messages, and the failed sends of resenders.
            let sends = director.observer.watch().history().all_sent();
            let sends = sends.filter(|sent| !resenders.contains(&sent.id.producer));
            let attempts: Vec<&Sent> =
                sends.filter(|sent| sent.keys.contains(&injected.id)).collect();
            if !attempts.is_empty() && attempts.iter().all(|sent| sent.class() == Class::Ok) {
                return Some(violation(format!("every attempt succeeded despite {injected:?}")));
            }
        }
    }
    None
}

/// Returns the faults by broker name. The replicas of a name share one report.
fn reported_faults(director: &Director) -> BTreeMap<String, Vec<InjectedFault>> {
    let mut faults = BTreeMap::new();
    for server in director.servers() {
        if let Role::Broker(config) = &server.role
            && let Some(chaos) = &config.chaos
        {
            faults.entry(config.name.clone()).or_insert_with(|| chaos.report().faults);
        }
    }
    faults
}

fn violation(details: String) -> BrokenInvariant {
    BrokenInvariant {
        id: CLAIM.0.to_owned(),
        sentence: CLAIM.1.to_owned(),
        details,
        events: Vec::new(),
    }
}

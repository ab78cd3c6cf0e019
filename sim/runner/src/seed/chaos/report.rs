//! Compares the brokers' reports of injected faults with the sends in the history.

use std::collections::{BTreeMap, BTreeSet};

use broker::chaos::{Chaos, FaultKind, FindingKind, Report};
use invariants::history::Sent;
use invariants::outcome::Class;
use message::topic::{DLQ_PREFIX, dead_letter};
use serde_json::Value;
use sim_capsule::Plan;

use super::layer::resenders;
use crate::outcome::BrokenInvariant;
use crate::seed::director::Director;
use crate::seed::expiry::CompleteLog;
use crate::seed::operator::{Step, run_until, share};
use crate::seed::servers::{Role, Server};

pub(crate) const CLAIM: (&str, &str) = (
    "CHAOS",
    "The report lists at most one send fault for a message, and the history shows that fault. It \
     names exactly the groups that have dead letters.",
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
    for chaos in handles(director).into_values() {
        let faults = chaos.report().faults;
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

/// Ends each broker name's run as `hotfire chaos` does, and checks its final report.
pub(crate) async fn check_final(director: &mut Director) -> Option<BrokenInvariant> {
    for (name, chaos) in handles(director) {
        let report = run_until(&share(director), chaos.finish()).await;
        let Some(log) = CompleteLog::of(director, &name) else { continue };
        if let Err(details) = check_lines(&report).and_then(|()| check_dead_letters(&report, &log))
        {
            return Some(violation(format!("in the report of {name}, {details}")));
        }
    }
    None
}

/// Checks that each fault and each finding is one line, as text and as JSON.
fn check_lines(report: &Report) -> Step {
    let faults = report.faults.iter().map(ToString::to_string);
    let findings = report.findings.iter().map(|found| format!("{}: {found}", found.finding));
    let lines = Vec::from_iter(faults.chain(findings));
    if let Some(line) = lines.iter().find(|line| line.contains(char::is_control)) {
        return Err(format!("a line has a control character: {line:?}"));
    }
    let json = report.to_json_lines();
    let objects = json.lines().filter(|line| serde_json::from_str::<Value>(line).is_ok()).count();
    if objects != lines.len() {
        return Err(format!("{} entries have {objects} lines of JSON", lines.len()));
    }
    Ok(())
}

/// Checks that a complete report names exactly the groups that have dead letters. A deletion removes
/// the dead letters of a group.
fn check_dead_letters(report: &Report, log: &CompleteLog) -> Step {
    let topics = log.records.iter().map(|(_, record)| &record.topic);
    let stored = BTreeSet::from_iter(topics.filter_map(|topic| topic.strip_prefix(DLQ_PREFIX)));
    let findings = report.findings.iter().filter(|found| found.finding == FindingKind::DeadLetters);
    let reported = BTreeSet::from_iter(findings.map(|found| found.subject.as_str()));
    runtime::sometimes!("runner: a chaos report named dead letters", !reported.is_empty());
    let deletions = log.changes("deleteTopic");
    let is_deleted =
        |group: &str| deletions.iter().any(|(_, change)| change["topic"] == dead_letter(group));
    match stored.symmetric_difference(&reported).find(|group| !is_deleted(group)) {
        Some(group) if report.is_complete => Err(format!(
            "{group} differs: {reported:?} are named, and {stored:?} have dead letters"
        )),
        _ => Ok(()),
    }
}

/// Returns the handle that the replicas of each broker name share.
fn handles(director: &Director) -> BTreeMap<String, Chaos> {
    let handle = |server: &Server| match &server.role {
        Role::Broker(config) => Some((config.name.clone(), config.chaos.clone()?)),
        _ => None,
    };
    director.servers().filter_map(handle).collect()
}

fn violation(details: String) -> BrokenInvariant {
    BrokenInvariant {
        id: CLAIM.0.to_owned(),
        sentence: CLAIM.1.to_owned(),
        details,
        events: Vec::new(),
    }
}

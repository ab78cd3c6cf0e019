//! Checks that set-aside messages stay readable, and shows the model those that are reported.

use std::time::Duration;

use invariants::disk::{DiskImage, LogScan, Record};
use sim::Removal;
use sim_capsule::{Plan, Strike};
use workloads::scenario::NemesisKind;

use super::diagnosis;
use super::director::Director;
use super::operator::{Operator, share};
use crate::outcome::BrokenInvariant;

pub(super) const CLAIM: (&str, &str) = (
    "KEPT",
    "Set-aside messages stay readable, and a corrected mistake has removed no message from another \
     cluster's store or from a worker.",
);

/// How long a broker's clock must show that a set-aside directory has expired.
const CONFIRMATION_TIME: Duration = Duration::from_secs(6 * 3_600);

/// Inspects the set-aside directories at the end of a run, before the model judges the run.
pub(super) async fn check(director: &mut Director, plan: &Plan) -> Option<BrokenInvariant> {
    for broker in &plan.brokers {
        let node = director.control.node(&broker.node);
        let files = director.control.hidden_files(&node);
        let count = messages(files.clone()).count() as u64;
        director.kept_checks += count;
        if count > 0 && director.observer.watch().ledger().was_detached(&broker.node) {
            record_reported(director, plan, &broker.node, files).await;
        }
    }
    director.observer.catch_up();
    let mut removals = director.observer.set_aside_removals().iter();
    Some(BrokenInvariant {
        details: removals.find_map(|removal| find_loss(director, removal))?,
        id: CLAIM.0.to_owned(),
        sentence: CLAIM.1.to_owned(),
        events: Vec::new(),
    })
}

/// Passes the model the messages whose directory `cluster check` names in a command.
async fn record_reported(director: &mut Director, plan: &Plan, node: &str, mut files: DiskImage) {
    let strike =
        Strike::new(Duration::ZERO, NemesisKind::WrongSettings, node.to_owned(), Duration::ZERO);
    let operator = Operator::new(share(director), plan, None, strike);
    let findings = operator.perform(operator.findings()).await.unwrap_or_else(|error| {
        operator.log(&operator.node, &format!("could not be checked: {error}"));
        Vec::new()
    });
    files.retain(|path, _| {
        let mut words = findings.iter().flat_map(|finding| finding.fix.split([' ', '`']));
        words.any(|word| word.contains("set-aside/") && path.starts_with(word))
    });
    runtime::sometimes!(
        "runner: the message of a mistaken broker was set aside",
        !files.is_empty()
    );
    operator.director().observer.set_aside(node, messages(files));
}

/// Describes a message that only a deleted set-aside segment had, unless the deletion was due.
fn find_loss(director: &Director, removal: &Removal) -> Option<String> {
    let Removal { node, path, .. } = removal;
    let ledger = director.observer.watch().ledger();
    let at_ms = diagnosis::epoch_ms(director) + removal.at.as_millis() as u64;
    if removal.at >= CONFIRMATION_TIME || ledger.may_have_lost_set_aside(node.name(), at_ms) {
        return None;
    }
    // After a crash, a broker replaces the incomplete copy of a segment.
    let kept = Vec::from_iter(messages(director.control.hidden_files(node)));
    let mut removed = messages([(path.clone(), removal.bytes.clone())].into());
    let lost = removed.find(|record| kept.iter().all(|other| other.bytes != record.bytes))?;
    Some(format!("{node} deleted {path} with {}, although its disk had space", lost.id?))
}

/// Returns the workloads' messages in the CommitLog segments among `files`.
fn messages(files: DiskImage) -> impl Iterator<Item = Record> {
    let records = files.into_iter().flat_map(|file| LogScan::of(&[file].into()).records);
    records.filter(|record| record.id.is_some() && record.is_sound())
}

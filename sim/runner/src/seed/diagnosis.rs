//! Collects diagnostics for a violation: the history of the affected message and the guarantee that
//! applied to it.

use std::collections::BTreeSet;

use invariants::derivation;
use invariants::history::{Event, History, What};
use invariants::identity::Identity;
use invariants::ledger::{Entry, Fault, Ledger};
use invariants::violation::Violation;
use sim::Incident;

use super::director::Director;
use super::log::Log;
use super::notes;
use crate::outcome::Diagnosis;
use crate::recording::identities;

/// The number of most recent events of the affected message to keep.
const LIFE_MAX: usize = 200;
/// The width at which lines are truncated.
const COLUMNS_MAX: usize = 240;

/// Collects the diagnostics for a failed run. Without a violation, there is no message history or
/// derivation.
pub(super) fn of(director: &Director, log: &Log, violation: Option<&Violation>) -> Diagnosis {
    let watch = director.observer.watch();
    let (history, ledger) = (watch.history(), watch.ledger());
    let epoch_ms = epoch_ms(director);
    let shown = violation.map_or(&[][..], |violation| &violation.events);
    let events: Vec<&Event> = shown.iter().filter_map(|at| history.events().get(*at)).collect();
    let named = violation.map(|violation| identities(violation.details.as_bytes()));
    let named = named.iter().flatten().filter_map(|name| Identity::parse(name.as_bytes()));
    let cited = events.iter().filter_map(|event| culprit(history, event));
    let ids: BTreeSet<Identity> = named.chain(cited).take(1).collect();
    let touches = |event: &&Event| ids.iter().any(|id| names(&event.what, *id));
    let life: Vec<&Event> = history.events().iter().filter(touches).collect();
    let skip = life.len().saturating_sub(LIFE_MAX);
    let sent = ids.iter().find_map(|id| history.sent(*id));
    let derivation = sent.map(|sent| watch.explain(sent, epoch_ms)).unwrap_or_default();
    let ledger = ledger.entries().iter().map(|entry| {
        let label = if is_inspection(ledger, entry) { " for the runner's inspection" } else { "" };
        derivation::told(entry, epoch_ms) + label
    });
    Diagnosis {
        derivation: derivation.iter().map(|line| short(line)).collect(),
        life: life[skip..].iter().map(|event| line(event, epoch_ms)).collect(),
        ledger: ledger.map(|entry| short(&entry)).collect(),
        disks: director.observer.incidents().iter().map(incident).collect(),
        log: log.last().iter().map(|line| short(line)).collect(),
        answers: answers(director, epoch_ms),
    }
}

/// Returns each client's last unsuccessful response, oldest first.
fn answers(director: &Director, epoch_ms: u64) -> Vec<String> {
    let mut answers = director.recorder.refusals();
    answers.sort_by_key(|(_, at_ms, _)| *at_ms);
    let line = |(who, at_ms, words): &(String, u64, String)| {
        let seconds = at_ms.saturating_sub(epoch_ms) as f64 / 1_000.0;
        short(&format!("{seconds:>9.3} s  {who:<12} {words}"))
    };
    answers.iter().map(line).collect()
}

/// Formats a disk incident as one line.
fn incident(incident: &Incident) -> String {
    let Incident { at, node, kind, path, range } = incident;
    let range = range.as_ref().map(|range| format!(" at {}..{}", range.start, range.end));
    let (at, node, range) = (at.as_secs_f64(), node.name(), range.unwrap_or_default());
    short(&format!("{at:>9.3} s  {node:<12} {} {path}{range}", kind.words()))
}

/// Returns the start time of the run, in ms of true time.
pub(super) fn epoch_ms(director: &Director) -> u64 {
    director.control.now_true_ms() - director.control.elapsed().as_millis() as u64
}

/// Formats a history event as one line.
pub(super) fn line(event: &Event, epoch_ms: u64) -> String {
    let seconds = event.at_ms.saturating_sub(epoch_ms) as f64 / 1_000.0;
    short(&format!("#{} {seconds:.3} s {}", event.index, notes::line(&event.what)))
}

fn short(line: &str) -> String {
    line.chars().take(COLUMNS_MAX).collect()
}

/// Returns the identity of the message that an event concerns, if it concerns exactly one.
fn culprit(history: &History, event: &Event) -> Option<Identity> {
    match &event.what {
        What::SendStarted { id, .. }
        | What::SendEnded { id, .. }
        | What::Processed { id, .. }
        | What::HandedBack { id, .. }
        | What::Recalled { id, .. }
        | What::Deciding { id, .. }
        | What::Decided { id, .. }
        | What::Failed { id, .. } => Some(*id),
        What::Checked(checked) => Some(checked.id),
        What::Delivered { seen, .. } => seen.id,
        What::Leased { queue, offset, .. } | What::Acknowledged { queue, offset, .. } => {
            let mut seen = history.events().iter().flat_map(|event| event.what.seen());
            seen.find(|seen| (&seen.queue, seen.offset) == (queue, *offset))?.id
        }
        _ => None,
    }
}

fn names(what: &What, id: Identity) -> bool {
    match what {
        What::SendStarted { id: other, .. }
        | What::SendEnded { id: other, .. }
        | What::Processed { id: other, .. }
        | What::HandedBack { id: other, .. }
        | What::Recalled { id: other, .. }
        | What::Deciding { id: other, .. }
        | What::Decided { id: other, .. }
        | What::Failed { id: other, .. } => *other == id,
        What::Checked(checked) => checked.id == id,
        other => other.seen().iter().any(|seen| seen.id == Some(id)),
    }
}

/// Returns true if `entry` is the start of an inspection, which the broker's start follows without an exit.
fn is_inspection(ledger: &Ledger, entry: &Entry) -> bool {
    let is_start = |entry: &Entry| entry.fault == Fault::Started;
    let mut later = ledger.of(&entry.node).filter(|later| later.index > entry.index);
    is_start(entry) && later.find(|next| is_start(next) || next.fault.ends()).is_some_and(is_start)
}

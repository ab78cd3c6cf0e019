//! Writes notes to the trace: client events, fault log entries and violations. Notes do not affect
//! the run, and they are not formatted unless the trace has a sink.

use std::fmt;

use invariants::history::{Asked, Checked, Outcome, Placed, Pull, Seen, What};
use invariants::ledger::Fault;
use invariants::violation::Violation;
use sim::Control;

/// Returns a callback that writes each client event to the trace, with its index in the history.
pub(crate) fn listener(control: &Control) -> impl Fn(&str, usize, &What) + Send + Sync + 'static {
    let control = control.clone();
    move |who, index, what| {
        // The CommitLog offset plus one if the event has exactly one offset, otherwise 0.
        let address = address(what).map_or(0, |address| address + 1);
        let numbers = [index as u64, address];
        control.note(who, kind(what), numbers, format_args!("{}", DisplayEvent(what)));
    }
}

/// Writes the start of a phase to the trace.
pub(crate) fn phase(control: &Control, name: &str) {
    control.note("world", "phase", [0, 0], format_args!("{name}"));
}

/// Writes a fault log entry to the trace.
pub(crate) fn fault(control: &Control, node: &str, fault: &Fault) {
    let what = match fault {
        Fault::Started => "ledger-start",
        Fault::Stopped => "ledger-stop",
        _ => "ledger",
    };
    control.note(node, what, [0, 0], format_args!("{} {fault:?}", fault.code()));
}

/// Writes a violation to the trace as JSON. Its `events` are indices into the history.
pub(crate) fn violation(control: &Control, violation: &Violation) {
    let about = violation.node.as_deref().unwrap_or("world");
    let json = serde_json::to_string(violation).expect("a violation is serializable");
    control.note(about, "violation", [0, 0], format_args!("{json}"));
}

/// Formats a client event as one line.
pub(crate) fn line(what: &What) -> String {
    format!("{} {}", kind(what), DisplayEvent(what))
}

fn kind(what: &What) -> &'static str {
    match what {
        What::SendStarted { .. } => "sending",
        What::SendEnded { outcome: Outcome::Ok(_), .. } => "sent-ok",
        What::SendEnded { outcome: Outcome::Weak(_), .. } => "sent-weak",
        What::SendEnded { outcome: Outcome::Rejected { .. }, .. } => "sent-rejected",
        What::SendEnded { outcome: Outcome::Unknown, .. } => "sent-unknown",
        What::Subscribed { .. } => "subscribed",
        What::JoinedLate { .. } => "joined-late",
        What::Unsubscribed { .. } => "unsubscribed",
        What::Rebalanced { .. } => "rebalanced",
        What::Rewound { .. } => "rewound",
        What::Reset { .. } => "offset-reset",
        What::MovedTo { .. } => "moved-to",
        What::Leased { .. } => "leased",
        What::Released { .. } => "released",
        What::Acknowledged { .. } => "acknowledged",
        What::Delivered { .. } => "delivered",
        What::Processed { .. } => "processed",
        What::Failed { .. } => "failed",
        What::HandedBack { .. } => "handed-back",
        What::Recalled { is_ok: false, .. } => "recalling",
        What::Recalled { is_ok: true, .. } => "recalled",
        What::Answers { .. } => "answers",
        What::Deciding { .. } => "deciding",
        What::Decided { .. } => "decided",
        What::Checked(_) => "checked",
        What::Committed { .. } => "committed",
        What::WrittenDown { .. } => "written-down",
        What::Pulled(_) => "pulled",
        What::Asked(_) => "asked",
        What::ReadBack { .. } => "read-back",
        What::Queried(_) => "queried",
        What::Administered(_) => "administered",
        What::Cluster { .. } => "cluster",
        What::Rollout { .. } => "rollout",
        What::State(_) => "state",
        What::Created { .. } => "created",
        What::Listed { .. } => "listed",
        What::ReadAgain { .. } => "read-again",
        What::GroupAgain { .. } => "group-again",
        What::Probed { .. } => "probed",
        What::Led { .. } => "led",
        What::Stands { .. } => "stands",
        What::Drained => "drained",
        What::Gateway(_) => "gateway",
    }
}

fn address(what: &What) -> Option<u64> {
    match what {
        What::SendEnded { outcome, .. } => outcome.placed()?.address().map(|address| address.0),
        What::Delivered { seen, .. } => Some(seen.address.0),
        _ => None,
    }
}

/// Displays a client event. Messages are shown by their identity, which ends with `;`.
struct DisplayEvent<'a>(&'a What);

impl fmt::Display for DisplayEvent<'_> {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            What::SendStarted { id, topic, .. } => write!(to, "{id} to {topic}"),
            What::SendEnded { id, outcome } => match outcome {
                Outcome::Ok(placed) | Outcome::Weak(placed) => {
                    write!(to, "{id} in {}", DisplayPlaced(placed))
                }
                Outcome::Rejected { code } => write!(to, "{id} with code {code}"),
                Outcome::Unknown => write!(to, "{id}"),
            },
            What::Delivered { group, seen, .. } => write!(to, "{} to {group}", DisplaySeen(seen)),
            What::Processed { group, id, .. } => write!(to, "{id} by {group}"),
            What::Failed { group, id, failures, .. } => {
                write!(to, "{id} by {group}, after {failures} earlier failures")
            }
            What::Deciding { id, commits } => write!(to, "{id}: {}", decision(*commits)),
            What::Decided { id, commits, is_first } => {
                let stands =
                    if *is_first { "" } else { ", but the transaction was already resolved" };
                write!(to, "{id}: {}{stands}", decision(*commits))
            }
            What::Checked(Checked { producer, id, .. }) => write!(to, "{id}, of {producer}"),
            What::Committed { group, queue, offset } => {
                write!(
                    to,
                    "{group}: {}/{}/{} at {}",
                    queue.broker_name, queue.topic, queue.queue_id, offset.0
                )
            }
            What::Pulled(Pull { queue, from, status, next, min, max, seen, .. }) => {
                let (broker, topic, id) = (&queue.broker_name, &queue.topic, queue.queue_id);
                write!(to, "{broker}/{topic}/{id} from {}: {status:?}, next {}, ", from.0, next.0)?;
                write!(to, "{}..{}", min.0, max.0)?;
                seen.iter().try_for_each(|seen| write!(to, " {}", DisplaySeen(seen)))
            }
            What::Asked(Asked { queue, question, answer, .. }) => {
                let (broker, topic, id) = (&queue.broker_name, &queue.topic, queue.queue_id);
                write!(to, "{broker}/{topic}/{id} {question:?}: {}", answer.0)
            }
            What::ReadBack { queue, seen } => {
                write!(to, "{}/{}/{}:", queue.broker_name, queue.topic, queue.queue_id)?;
                seen.iter().try_for_each(|seen| write!(to, " {}", DisplaySeen(seen)))
            }
            other => write!(to, "{other:?}"),
        }
    }
}

fn decision(commits: bool) -> &'static str {
    if commits { "commit" } else { "roll back" }
}

/// Displays where a message was stored, according to the send response.
struct DisplayPlaced<'a>(&'a Placed);

impl fmt::Display for DisplayPlaced<'_> {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (queue, offset) = (&self.0.queue, self.0.offset.0);
        write!(to, "{}/{}/{} at {offset}", queue.broker_name, queue.topic, queue.queue_id)?;
        match self.0.address() {
            Some(address) => write!(to, ", log {}", address.0),
            None => Ok(()),
        }
    }
}

/// Displays a message that a client received, with its queue and offset.
struct DisplaySeen<'a>(&'a Seen);

impl fmt::Display for DisplaySeen<'_> {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Seen { queue, offset, id, .. } = self.0;
        match id {
            Some(id) => write!(to, "{id}")?,
            None => write!(to, "an unidentified message")?,
        }
        write!(to, " of {}/{}/{} at {}", queue.broker_name, queue.topic, queue.queue_id, offset.0)
    }
}

//! Formats a message's state, timeline and status in each group for `hotfire message query`.

use hotfire_client::lookup::{Found, Report, State, Status, Step, original_topic};
use text::utc;

use crate::term::escape;
use crate::term::table::table;

/// Formats the report of one message, after an empty line.
pub(super) fn render(found: &Found, report: &Report) -> String {
    let id = found.record.message_id();
    let heading = format!("{id} in {}: {}", original_topic(&found.record), state(&report.state));
    let events = report.events.iter().map(|event| vec![utc(event.at_ms), step(&event.step)]);
    let mut tables = table(&["TIME", "STAGE"], events);
    if !report.groups.is_empty() {
        let rows = report.groups.iter().map(|group| {
            let (label, details) = status(&group.status);
            vec![group.group.clone(), label.to_owned(), details]
        });
        tables += "\n";
        tables += &table(&["GROUP", "STATUS", "DETAILS"], rows);
    } else if matches!(report.state, State::Available) && report.gaps.is_empty() {
        tables += "\nno consumer group has consumed this topic\n";
    }
    let mut text = format!("\n{}\n", escape::line(&heading));
    for line in tables.lines() {
        text += format!("  {line}").trim_end();
        text.push('\n');
    }
    text
}

fn state(state: &State) -> String {
    match state {
        State::Available => "available to consumers".to_owned(),
        State::Delayed { due_ms, .. } => format!("delayed until {}", utc(*due_ms)),
        State::Cancelled => "cancelled, or deleted after its delay".to_owned(),
        State::Uncommitted { producer_group, checks } => {
            format!("uncommitted; transaction checks sent to {producer_group}: {checks}")
        }
        State::RolledBack => "rolled back, or deleted after its commit".to_owned(),
        State::Abandoned { resume_id } => {
            format!(
                "uncommitted; an administrator can restart its checks with `hotfire tx resume {resume_id}`"
            )
        }
        _ => "state unknown".to_owned(),
    }
}

fn step(step: &Step) -> String {
    match step {
        Step::Sent { host, .. } => format!("sent from {host}"),
        Step::HalfStored => "stored as a half message".to_owned(),
        Step::ChecksStopped => "transaction checks stopped".to_owned(),
        Step::TransactionEnded { state } => format!("local transaction ended with {state}"),
        Step::Committed => "committed".to_owned(),
        Step::Delayed => "delayed".to_owned(),
        Step::Stored { broker, queue, offset, .. } => {
            format!("stored in {broker}:{queue} at offset {offset}")
        }
        Step::Delivered(delivery) => {
            let result = match delivery.succeeded {
                Some(true) => "consumed by",
                Some(false) => "failed in",
                None => "delivered to",
            };
            let client = delivery.client.as_deref().unwrap_or("a consumer");
            format!("{}: attempt {} {result} {client}", delivery.group, delivery.attempt)
        }
        Step::Returned { group, attempt } => {
            format!("{group}: attempt {attempt} returned for a retry")
        }
        Step::Acknowledged { group, attempt } => format!("{group}: attempt {attempt} acknowledged"),
        Step::RetryScheduled { group, .. } => format!("{group}: retry scheduled"),
        Step::RetryQueued { group, .. } => format!("{group}: queued for redelivery"),
        Step::DeadLettered { group, .. } => format!("{group}: moved to the dead-letter queue"),
        _ => "unknown".to_owned(),
    }
}

fn status(status: &Status) -> (&'static str, String) {
    match status {
        Status::Consumed => ("consumed", "-".to_owned()),
        Status::Skipped { reset_ms } => ("skipped", format!("by a reset at {}", utc(*reset_ms))),
        Status::Pending { ahead } => ("pending", format!("{ahead} ahead in the queue")),
        Status::InFlight { attempt, client, .. } => {
            let client = client.as_deref().unwrap_or("an unknown consumer");
            ("in flight", format!("attempt {attempt} at {client}"))
        }
        Status::Filtered { subscription } => {
            ("filtered out", format!("the group subscribes to {subscription}"))
        }
        Status::Retrying { failures: 0, .. } => ("pending", "queued for redelivery".to_owned()),
        Status::Retrying { failures, next_retry_ms, .. } => {
            let due = next_retry_ms.map_or_else(|| "unknown".to_owned(), utc);
            ("retrying", format!("failed attempts: {failures}; next retry: {due}"))
        }
        Status::Retried { failures: 0 } => ("consumed", "after a redelivery".to_owned()),
        Status::Retried { failures } => ("consumed", format!("failed attempts: {failures}")),
        Status::DeadLettered { failures } => {
            ("dead letter", format!("failed attempts: {failures}"))
        }
        Status::Unknown { reason } => ("unknown", reason.to_string()),
        _ => ("unknown", "-".to_owned()),
    }
}

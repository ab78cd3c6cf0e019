//! Queries and formats the numbers of failed messages that await a retry.

use hotfire_client::RetryCounts;
use text::grouped;

use super::admin::AdminSession;
use crate::failure::Failure;
use crate::term::table::table;

/// The line that replaces unknown counts.
pub(crate) const UNKNOWN: &str = "the number of messages that await a retry is unknown\n";

/// Fetches the counts of `group`, or of all groups. A failed query only makes them unknown.
pub(crate) async fn fetch(
    session: &AdminSession,
    group: Option<&str>,
) -> Result<RetryCounts, Failure> {
    let masters = session.available_masters().await?;
    if !session.is_complete() {
        return Ok(RetryCounts::default());
    }
    let mut parts = Vec::new();
    for master in masters {
        let response = session.tool.client.inspect(&master.address).retry_counts(group).await;
        parts.push(response.unwrap_or_default());
    }
    Ok(parts.iter().collect())
}

/// Formats a group's counts after a blank line, or returns an empty string if all are zero.
pub(crate) fn table_of(counts: &RetryCounts, group: &str) -> String {
    if !counts.is_complete {
        return format!("\n{UNKNOWN}");
    }
    let Some(topics) = counts.groups.get(group) else { return String::new() };
    let rows = topics.iter().map(|(topic, count)| vec![topic.clone(), grouped(*count)]);
    format!("\n{}", table(&["TOPIC", "AWAITING RETRY"], rows))
}

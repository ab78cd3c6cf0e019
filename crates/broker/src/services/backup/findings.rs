//! Reports the tier's conflicts and other histories to `hotfire cluster check`.

use super::histories;
use crate::base::finding::Finding;
use crate::log::Replica;
use crate::log::tier::SendGate;

/// Returns this replica's findings. It does not use the bucket.
pub(crate) fn collect(replica: &Replica) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut add =
        |kind, detail, fix| findings.push(Finding { kind, name: String::new(), detail, fix });
    if let Some(url) = replica.missing_tier_url() {
        add(
            "tier-conflict",
            format!("the log keeps its older messages in {url}, which this replica does not use"),
            format!("set tierUrl={url} and the other tier settings, and restart the replica"),
        );
    }
    let Some(tier) = &replica.tier else { return findings };
    let status = tier.status.lock().clone();
    if let SendGate::Closed(url) = status.send_gate {
        let detail = format!("sends are rejected, because the store is new and {url} has a backup");
        add("tier-conflict", detail, replica.unrestored_fix());
    }
    if let Some(fence) = status.fence {
        add(
            "tier-conflict",
            format!("{}, so this leader releases no segment", fence.cause),
            format!(
                "stop this broker if it is outdated; otherwise run `hotfire tier new-history {}`",
                replica.name
            ),
        );
    }
    for store in status.other_histories.unwrap_or_default() {
        let url = tier.bucket.url(&format!("{store}/"));
        let detail = format!("the bucket keeps another history of this broker in {url}");
        add("data-set-aside", detail, histories::fix(replica, store));
    }
    findings
}

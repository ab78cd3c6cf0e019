//! Checks that the servers return their memory budgets and request permits.

use std::collections::BTreeSet;
use std::time::Duration;

use super::director::Director;
use crate::outcome::BrokenInvariant;

pub(super) const CLAIM: (&str, &str) =
    ("MEMORY", "After the clients have left, every memory budget and request limit becomes empty.");

/// The time limit. A server closes the half-open connection of a dead client after two minutes.
const RELEASE_TIME_MAX: Duration = Duration::from_secs(300);
/// The interval between two measurements. It is not a multiple of the servers' polling intervals.
const POLL_INTERVAL: Duration = Duration::from_millis(730);

/// Continues the run until each budget has been empty once. The budgets need not be empty at the same
/// time, because the servers still send requests to each other.
pub(super) async fn check(director: &mut Director) -> Option<BrokenInvariant> {
    let deadline = director.control.elapsed() + RELEASE_TIME_MAX;
    let mut budgets = director.control.budget_usage();
    director.memory_checks += budgets.len() as u64;
    budgets.retain(|budget| budget.used > 0);
    while !budgets.is_empty() && director.control.elapsed() < deadline {
        let ids = BTreeSet::from_iter(budgets.iter().map(|budget| budget.id));
        director.run_for(POLL_INTERVAL, |_| false).await;
        budgets = director.control.budget_usage();
        budgets.retain(|budget| budget.used > 0 && ids.contains(&budget.id));
    }
    let leak = budgets.first()?;
    Some(BrokenInvariant {
        id: CLAIM.0.to_owned(),
        sentence: CLAIM.1.to_owned(),
        details: format!("on {}: {} {} are still in use", leak.node.name(), leak.used, leak.name),
        events: Vec::new(),
    })
}

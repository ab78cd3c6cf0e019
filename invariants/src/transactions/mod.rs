//! The T family: a half message is resolved exactly once by its producers, and is invisible until
//! it is committed.

mod check_interval;
mod check_limit;
mod checks_continue;
mod checks_survive_corruption;
mod commit_is_atomic;
mod decisions;
mod discard_only_after_checks;
mod due_checks;
mod first_decision_wins;
mod no_check_after_decision;
mod no_early_check;
mod pending_is_invisible;
mod progress_skips_nothing;
mod rolled_back_is_invisible;

use crate::identity::Identity;
use crate::invariant::Invariant;
use crate::model::Model;
use crate::promise::Checks;
use crate::world::World;

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::<pending_is_invisible::PendingIsInvisible>::default(),
        Box::<rolled_back_is_invisible::RolledBackIsInvisible>::default(),
        Box::new(commit_is_atomic::CHECK),
        Box::<first_decision_wins::FirstDecisionWins>::default(),
        Box::new(no_early_check::CHECK),
        Box::<no_check_after_decision::NoCheckAfterDecision>::default(),
        Box::<check_limit::CheckLimit>::default(),
        Box::<check_interval::CheckInterval>::default(),
        Box::<discard_only_after_checks::DiscardOnlyAfterChecks>::default(),
        Box::<checks_continue::ChecksContinue>::default(),
        Box::<checks_survive_corruption::ChecksSurviveCorruption>::default(),
        Box::new(progress_skips_nothing::CHECK),
    ]
}

/// Returns the transaction check settings, which are identical for all brokers of a run.
fn checks(world: &World<'_>) -> Checks {
    world.cluster.values().next().map(|broker| broker.checks).unwrap_or_default()
}

/// Returns true if no legal truncation removed half message `id`, or a decision until `at_ms`.
fn is_intact(model: &Model<'_>, id: Identity, at_ms: u64) -> bool {
    let from_ms = model.history.sent(id).map_or(0, |sent| sent.started_ms);
    model.cluster.keys().all(|name| model.keeps_changes(name, (from_ms, at_ms)))
}

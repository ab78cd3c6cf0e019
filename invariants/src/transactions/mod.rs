//! The T family: a half message is resolved exactly once by its producers, and is invisible until
//! it is committed.

mod check_interval;
mod check_limit;
mod checks_continue;
mod checks_survive_corruption;
mod commit_is_atomic;
mod commit_is_delivered;
mod decisions;
mod discard_only_after_checks;
mod due_checks;
mod first_decision_wins;
mod no_check_after_decision;
mod no_early_check;
mod pending_is_invisible;
mod progress_skips_nothing;
mod rolled_back_is_invisible;

use crate::data_loss::{is_async_promotion, may_lose_data};
use crate::history::Sent;
use crate::identity::Identity;
use crate::invariant::Invariant;
use crate::ledger::Fault;
use crate::promise::Checks;
use crate::world::World;

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::<pending_is_invisible::PendingIsInvisible>::default(),
        Box::<rolled_back_is_invisible::RolledBackIsInvisible>::default(),
        Box::<commit_is_atomic::CommitIsAtomic>::default(),
        Box::<first_decision_wins::FirstDecisionWins>::default(),
        Box::<commit_is_delivered::CommitIsDelivered>::default(),
        Box::<no_early_check::NoEarlyCheck>::default(),
        Box::<no_check_after_decision::NoCheckAfterDecision>::default(),
        Box::<check_limit::CheckLimit>::default(),
        Box::<check_interval::CheckInterval>::default(),
        Box::<discard_only_after_checks::DiscardOnlyAfterChecks>::default(),
        Box::<checks_continue::ChecksContinue>::default(),
        Box::<checks_survive_corruption::ChecksSurviveCorruption>::default(),
        Box::<progress_skips_nothing::ProgressSkipsNothing>::default(),
    ]
}

/// Returns the transaction check settings, which are identical for all brokers of a run.
fn checks(world: &World<'_>) -> Checks {
    world.cluster.values().next().map(|broker| broker.checks).unwrap_or_default()
}

/// Returns true if the broker that acknowledged this half message still has everything that it
/// stored since, so no fault can have removed an acknowledged commit or rollback.
fn is_whole(world: &World<'_>, sent: &Sent) -> bool {
    let Some(placed) = sent.placed() else { return false };
    let copies = world.copies_of(&placed.queue);
    let mut of_it =
        world.ledger.entries().iter().filter(|at| copies.iter().any(|copy| copy.node == at.node));
    // Earlier corruption also counts, because it stays latent until the next recovery.
    let is_since = |at_ms: u64, fault: &Fault| at_ms >= sent.started_ms || fault.damage().is_some();
    let loses = |at| may_lose_data(world, at) || is_async_promotion(world, at);
    !of_it.any(|at| loses(at) && is_since(at.at_ms, &at.fault))
}

/// Returns the send of half message `id` if its broker still has that message and all later
/// records.
fn whole<'a>(world: &World<'a>, id: Identity) -> Option<&'a Sent> {
    world.history.sent(id).filter(|sent| is_whole(world, sent))
}

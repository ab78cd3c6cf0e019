//! The T family: a half message is resolved exactly once by its producers, and is invisible until
//! it is committed.

mod asked_in_the_end;
mod asked_no_more;
mod asked_once_per_interval;
mod asked_really;
mod asked_so_often;
mod commit_is_delivered;
mod damage_blocks_nobody;
mod decisions;
mod first_decision_wins;
mod forgotten;
mod not_asked_early;
mod one_append;
mod progress_skips_nothing;
mod rolled_back_is_unseen;
mod undecided_is_unseen;

use crate::history::Sent;
use crate::identity::Identity;
use crate::invariant::Invariant;
use crate::ledger::Fault;
use crate::promise::Checks;
use crate::taken::may_take;
use crate::world::World;

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::<undecided_is_unseen::UndecidedIsUnseen>::default(),
        Box::<rolled_back_is_unseen::RolledBackIsUnseen>::default(),
        Box::<one_append::OneAppend>::default(),
        Box::<first_decision_wins::FirstDecisionWins>::default(),
        Box::<commit_is_delivered::CommitIsDelivered>::default(),
        Box::<not_asked_early::NotAskedEarly>::default(),
        Box::<asked_no_more::AskedNoMore>::default(),
        Box::<asked_so_often::AskedSoOften>::default(),
        Box::<asked_once_per_interval::AskedOncePerInterval>::default(),
        Box::<asked_really::AskedReally>::default(),
        Box::<asked_in_the_end::AskedInTheEnd>::default(),
        Box::<damage_blocks_nobody::DamageBlocksNobody>::default(),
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
    !of_it.any(|at| may_take(world, at) && is_since(at.at_ms, &at.fault))
}

/// Returns the send of half message `id` if its broker still has that message and all later
/// records.
fn whole<'a>(world: &World<'a>, id: Identity) -> Option<&'a Sent> {
    world.history.sent(id).filter(|sent| is_whole(world, sent))
}

//! The L family: leader election in replica groups.

mod leader_holds_what_was_shown;
mod leader_stays;
mod one_leader_a_round;
mod own_epoch_first;
mod shown_is_held;
mod stalled_leader_is_replaced;

use crate::invariant::Invariant;

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::<one_leader_a_round::OneLeaderARound>::default(),
        Box::<leader_holds_what_was_shown::LeaderHoldsWhatWasShown>::default(),
        Box::<own_epoch_first::OwnEpochFirst>::default(),
        Box::new(shown_is_held::ShownIsHeld),
        Box::<leader_stays::LeaderStays>::default(),
        Box::new(stalled_leader_is_replaced::StalledLeaderIsReplaced),
    ]
}

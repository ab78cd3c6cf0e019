//! The Y family: delayed messages are delivered on time and exactly once.

mod due_order;
mod in_time;
mod levels_and_limits;
mod made_as_meant;
mod made_once;
mod never_early;
mod none_forgotten;
mod outlives_its_file;
mod own_place;
mod reaches_groups;
mod recalled_is_gone;

use crate::invariant::Invariant;

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::<never_early::NeverEarly>::default(),
        Box::<in_time::InTime>::default(),
        Box::<made_as_meant::MadeAsMeant>::default(),
        Box::<levels_and_limits::LevelsAndLimits>::default(),
        Box::<made_once::MadeOnce>::default(),
        Box::<due_order::DueOrder>::default(),
        Box::<outlives_its_file::OutlivesItsFile>::default(),
        Box::<none_forgotten::NoneForgotten>::default(),
        Box::<reaches_groups::ReachesGroups>::default(),
        Box::<own_place::OwnPlace>::default(),
        Box::<recalled_is_gone::RecalledIsGone>::default(),
    ]
}

//! The N family: name servers report correct routes.

mod forgets_who_is_gone;
mod lists_who_runs;
mod names_the_master;

use crate::invariant::Invariant;

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::<lists_who_runs::ListsWhoRuns>::default(),
        Box::<forgets_who_is_gone::ForgetsWhoIsGone>::default(),
        Box::<names_the_master::NamesTheMaster>::default(),
    ]
}

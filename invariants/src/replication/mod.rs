//! The H family: replication between masters and slaves.

mod acknowledged_is_held;
mod copies_agree;
mod cuts_are_needed;
mod end_is_steady;
mod no_ok_alone;
mod one_takes_messages;
mod tables_follow;

use crate::invariant::Invariant;

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::<copies_agree::CopiesAgree>::default(),
        Box::<acknowledged_is_held::AcknowledgedIsHeld>::default(),
        Box::<end_is_steady::EndIsSteady>::default(),
        Box::<one_takes_messages::OneTakesMessages>::default(),
        Box::<no_ok_alone::NoOkAlone>::default(),
        Box::<cuts_are_needed::CutsAreNeeded>::default(),
        Box::<tables_follow::TablesFollow>::default(),
    ]
}

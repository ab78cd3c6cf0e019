//! The A family: administrative requests get correct responses.

mod responses_match;

use crate::invariant::Invariant;

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![Box::new(responses_match::CHECK)]
}

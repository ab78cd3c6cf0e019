//! The combinations that `generated` avoids because they are known to fail.
//!
//! Every row is an open defect in the product or in an invariant. `generated_all` ignores the table,
//! so it reproduces each row. Delete a row when its cause is fixed.

use super::Feature;
use super::tables::AnyOf;

/// A combination of features. It matches a scenario that contains a feature from each list.
#[derive(Debug)]
pub(super) struct Exclusion(&'static [AnyOf]);

impl Exclusion {
    /// Returns true if `features` contain the combination.
    pub(super) fn matches(&self, features: &[Feature]) -> bool {
        self.0.iter().all(|any_of| any_of.iter().any(|feature| features.contains(feature)))
    }
}

/// The excluded combinations, each with the failing invariant and the observed symptom.
pub(super) const EXCLUSIONS: &[Exclusion] = &[];

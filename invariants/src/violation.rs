//! The report of a violated invariant. A violation is a value, never a panic.

use serde::Serialize;

/// One failed check of an invariant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Violation {
    /// The id of the invariant, such as `D1`.
    pub id: &'static str,
    /// The invariant's claim.
    pub sentence: &'static str,
    /// The fewest history indexes that demonstrate the violation, in ascending order.
    pub events: Vec<usize>,
    /// The node, if the violation was found on a disk.
    pub node: Option<String>,
    /// A description of the failure, including the observed values.
    pub details: String,
}

impl std::fmt::Display for Violation {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(to, "{}: {} Violation: {}", self.id, self.sentence, self.details)?;
        if let Some(node) = &self.node {
            write!(to, " (on node {node})")?;
        }
        write!(to, " (events {:?})", self.events)
    }
}

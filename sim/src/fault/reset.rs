//! Resets connections between live processes, as a middlebox can.

use crate::control::Control;
use crate::node::Node;

/// Resets every connection between two nodes and drops the data in flight. Returns the number of
/// connections.
pub fn between(control: &Control, one: &Node, other: &Node) -> u64 {
    control.hub().reset_between(one, other)
}

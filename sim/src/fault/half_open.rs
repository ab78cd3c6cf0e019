//! Half-open connections, as when a middlebox silently drops its connection state.

use crate::control::Control;
use crate::node::Node;

/// Silently drops all further traffic on the existing connections between two nodes. Neither end is
/// notified, and new connections are unaffected. Returns the number of affected connections.
pub fn between(control: &Control, one: &Node, other: &Node) -> u64 {
    control.hub().lose_between(one, other)
}

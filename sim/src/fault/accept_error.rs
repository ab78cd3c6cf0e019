//! Makes `accept` fail as if file descriptors were exhausted. The connection stays in the backlog.

use crate::control::Control;
use crate::node::Node;

/// Sets the probability (0 to 1) that accepting a pending connection on the node fails.
pub fn chance(control: &Control, node: &Node, chance: f64) {
    control.hub().fail_accepts(node, chance);
    let percent = (chance * 100.0) as u64;
    control.env().record(node, "accept-error-chance", [percent, 0], format_args!("%"));
}

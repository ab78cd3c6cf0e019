//! Reads, writes and removals that fail.

use crate::control::Control;
use crate::node::Node;

/// Sets the probability (0 to 1) that a read on the node's disk fails.
pub fn reads(control: &Control, node: &Node, chance: f64) {
    control.disk(node).configure(|settings| settings.read_error = chance);
    let percent = (chance * 100.0) as u64;
    control.env().record(node, "read-error-chance", [percent, 0], format_args!("%"));
}

/// Sets the probability (0 to 1) that a write on the node's disk fails. A failed write writes
/// nothing.
pub fn writes(control: &Control, node: &Node, chance: f64) {
    control.disk(node).configure(|settings| settings.write_error = chance);
    let percent = (chance * 100.0) as u64;
    control.env().record(node, "write-error-chance", [percent, 0], format_args!("%"));
}

/// Makes the next `count` file removals on the node's disk fail without removing the file.
pub fn removals(control: &Control, node: &Node, count: u32) {
    control.disk(node).configure(|settings| settings.remove_errors_due = count);
    control.env().record(node, "remove-errors", [u64::from(count), 0], format_args!("next"));
}

//! Removes single files or directories from a machine's disk.

use crate::control::Control;
use crate::node::Node;

/// Durably removes the files and directories for whose path `is_lost` returns true. The path of a
/// directory ends with a slash. The node's process must be dead.
pub fn remove(control: &Control, node: &Node, is_lost: impl Fn(&str) -> bool) {
    control.disk(node).remove_files(is_lost);
    control.env().record(node, "files-lost", [0, 0], format_args!(""));
}

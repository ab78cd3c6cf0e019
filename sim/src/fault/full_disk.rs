//! Limits the capacity of a disk.

use crate::control::Control;
use crate::node::Node;

/// Sets the capacity of the node's disk to `bytes`. Existing data is kept even if it exceeds the
/// capacity.
pub fn capacity(control: &Control, node: &Node, bytes: u64) {
    control.disk(node).configure(|settings| settings.capacity = bytes);
    control.env().record(node, "disk-capacity", [bytes, 0], format_args!("bytes"));
}

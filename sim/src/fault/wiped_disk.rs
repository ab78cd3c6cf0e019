//! Replaces a machine's disk with an empty disk.

use crate::control::{Control, Life};
use crate::node::Node;

/// Erases the node's disk. The node must be dead or powered off.
///
/// # Panics
/// Panics if the node's process is alive.
pub fn wipe(control: &Control, node: &Node) {
    let life = control.life(node);
    assert!(matches!(life, Life::Dead | Life::Dark), "{node} is {life:?}: kill it before the wipe");
    control.disk(node).wipe();
}

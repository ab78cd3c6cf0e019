//! Makes a process read slowly, so that its peers' send windows fill up.

use std::time::Duration;

use crate::control::Control;
use crate::net::SlowReader;
use crate::node::Node;

/// Limits each read on the node's connections to `most` bytes (at least 1), and waits for `pause`
/// after each read.
pub fn slow(control: &Control, node: &Node, most: usize, pause: Duration) {
    control.hub().slow_reader(node, Some(SlowReader { most: most.max(1), pause }));
    let numbers = [most as u64, pause.as_micros() as u64];
    control.env().record(node, "slow-reader", numbers, format_args!("bytes, us"));
}

/// Restores the node's normal read speed.
pub fn usual(control: &Control, node: &Node) {
    control.hub().slow_reader(node, None);
    control.env().record(node, "usual-reader", [0, 0], format_args!(""));
}

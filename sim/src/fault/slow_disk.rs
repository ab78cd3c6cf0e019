//! Slow and stalled disks.

use std::time::Duration;

use crate::control::Control;
use crate::latency::Latency;
use crate::node::Node;

/// Multiplies the latency of every asynchronous operation on the node's disk by `times`. 1 restores
/// the normal speed.
pub fn factor(control: &Control, node: &Node, times: u32) {
    control.disk(node).configure(|settings| settings.slow = times);
    control.env().record(node, "disk-slow", [u64::from(times), 0], format_args!("times"));
}

/// Adds `delay` to operations on the node's files whose path contains `part`. Zero removes the
/// delay. This widens race windows that normally last microseconds.
pub fn files(control: &Control, node: &Node, part: &str, delay: Duration) {
    control.disk(node).configure(|settings| settings.slow_files = (part.to_owned(), delay));
    let ms = delay.as_millis() as u64;
    control.env().record(node, "disk-slow-files", [ms, 0], format_args!("ms more: {part}"));
}

/// Sets the latency of asynchronous operations on the node's disk.
pub fn latency(control: &Control, node: &Node, latency: Latency) {
    control.disk(node).configure(|settings| settings.latency = latency);
    let least = latency.least.as_nanos() as u64;
    control.env().record(node, "disk-latency", [least, 0], format_args!("ns at least"));
}

/// Blocks all asynchronous operations on the node's disk until [`release`]. Writes to a mapping
/// still succeed, because they only touch memory.
pub fn stall(control: &Control, node: &Node) {
    control.disk(node).configure(|settings| settings.stalled = true);
    control.env().record(node, "disk-stall", [0, 0], format_args!(""));
}

/// Ends a [`stall`].
pub fn release(control: &Control, node: &Node) {
    control.disk(node).configure(|settings| settings.stalled = false);
    control.env().record(node, "disk-release", [0, 0], format_args!(""));
}

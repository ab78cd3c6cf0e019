//! Limits the bandwidth of a link.

use crate::control::Control;
use crate::node::Node;

/// Limits each connection from `from` to `to` to `bytes` per second, which must be at least 1.
/// `None` restores the default.
pub fn one_way(control: &Control, from: &Node, to: &Node, bytes: Option<u64>) {
    control.hub().update_link(from, to, |link| link.bandwidth = bytes);
    let numbers = [bytes.unwrap_or(0), u64::from(to.index())];
    control.env().record(from, "bandwidth", numbers, format_args!("{to}"));
}

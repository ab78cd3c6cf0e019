//! Drops the connection attempts to one port.

use crate::control::Control;
use crate::node::Node;

/// Blocks or opens a port of `node`. Established connections are not affected.
pub fn block(control: &Control, node: &Node, port: u16, is_blocked: bool) {
    control.hub().block_port(node, port, is_blocked);
    control.env().record(node, "firewall", [port.into(), is_blocked.into()], format_args!("port"));
}

//! Refuses connections even though the port has a listener.

use crate::control::Control;
use crate::node::Node;

/// Sets the probability (0 to 1) that a connection attempt from `from` to `to` is refused.
pub fn connections(control: &Control, from: &Node, to: &Node, chance: f64) {
    control.hub().update_link(from, to, |link| link.refuse = chance);
    let percent = (chance * 100.0) as u64;
    control.env().record(from, "refuse", [percent, u64::from(to.index())], format_args!("{to}"));
}

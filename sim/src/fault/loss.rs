//! Packet loss. TCP hides the loss: the packet arrives late, after a retransmission, and delays all
//! later data.

use crate::control::Control;
use crate::node::Node;

/// Loses one in `one_in` packets from `from` to `to`. `None` restores the default.
pub fn one_way(control: &Control, from: &Node, to: &Node, one_in: Option<u64>) {
    control.hub().update_link(from, to, |link| link.loss_one_in = one_in);
    let numbers = [one_in.unwrap_or(0), u64::from(to.index())];
    control.env().record(from, "loss", numbers, format_args!("{to}"));
}

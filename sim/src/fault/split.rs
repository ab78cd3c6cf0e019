//! Splits writes at arbitrary byte boundaries, because a TCP stream does not preserve message
//! boundaries.

use crate::control::Control;
use crate::node::Node;

/// Makes one in `one_in` writes from `from` to `to` either a short write or arrive in two parts.
/// `None` restores the default.
pub fn one_way(control: &Control, from: &Node, to: &Node, one_in: Option<u64>) {
    control.hub().update_link(from, to, |link| link.split_one_in = one_in);
    let numbers = [one_in.unwrap_or(0), u64::from(to.index())];
    control.env().record(from, "split", numbers, format_args!("{to}"));
}

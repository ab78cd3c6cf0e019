//! Adds a fixed delay to a link.

use std::time::Duration;

use crate::control::Control;
use crate::node::Node;

/// Delays all traffic from `from` to `to` by `extra`. Zero removes the delay.
pub fn one_way(control: &Control, from: &Node, to: &Node, extra: Duration) {
    control.hub().update_link(from, to, |link| link.extra = extra);
    let micros = extra.as_micros() as u64;
    control.env().record(from, "clog", [micros, u64::from(to.index())], format_args!("{to}"));
}

/// Like [`one_way`], in both directions.
pub fn both_ways(control: &Control, one: &Node, other: &Node, extra: Duration) {
    one_way(control, one, other, extra);
    one_way(control, other, one, extra);
}

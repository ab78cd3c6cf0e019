//! Overrides the latency distribution of a link, for example with a long tail.

use crate::control::Control;
use crate::latency::Latency;
use crate::node::Node;

/// Sets the latency from `from` to `to`. `None` restores the default.
pub fn one_way(control: &Control, from: &Node, to: &Node, latency: Option<Latency>) {
    control.hub().update_link(from, to, |link| link.latency = latency);
    let most = latency.map_or(0, |latency| latency.most.as_micros() as u64);
    control.env().record(from, "latency", [most, u64::from(to.index())], format_args!("{to}"));
}

//! Network partitions. Data sent over a partitioned link arrives only after the link is healed.

use crate::control::Control;
use crate::node::Node;

/// Partitions the link from `from` to `to`. The other direction stays open.
pub fn one_way(control: &Control, from: &Node, to: &Node) {
    control.hub().cut(from, to);
}

/// Partitions two nodes from each other in both directions.
pub fn both_ways(control: &Control, one: &Node, other: &Node) {
    one_way(control, one, other);
    one_way(control, other, one);
}

/// Partitions the nodes in `side` from all other nodes.
pub fn split(control: &Control, side: &[Node]) {
    for other in control.nodes() {
        if !side.contains(&other) {
            side.iter().for_each(|node| both_ways(control, node, &other));
        }
    }
}

/// Heals both directions between two nodes. Delayed data arrives after a retransmission.
pub fn heal(control: &Control, one: &Node, other: &Node) {
    control.hub().heal(one, other);
    control.hub().heal(other, one);
}

/// Heals all partitions.
pub fn heal_all(control: &Control) {
    for (from, to) in control.hub().cuts() {
        control.hub().heal(&from, &to);
    }
}

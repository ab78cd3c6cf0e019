//! Injects and undoes network faults on the links of a node.

use std::time::Duration;

use sim::fault::{
    accept_error, bandwidth, clog, half_open, latency, loss, partition, refuse, reset, slow_reader,
    split,
};
use sim::{Control, Latency, Node};
use sim_capsule::Strike;
use workloads::scenario::NemesisKind;

/// The maximum latency of a link with a long-tailed latency fault.
const TAIL_MAX: Duration = Duration::from_secs(10);

/// Injects a network fault into the traffic to or from `node`.
pub(crate) fn begin(control: &Control, node: &Node, strike: &Strike) {
    match strike.kind {
        NemesisKind::SlowReader => {
            let pause = Duration::from_millis(strike.delay_ms);
            slow_reader::slow(control, node, strike.bytes as usize, pause);
        }
        NemesisKind::AcceptError => {
            accept_error::chance(control, node, strike.percent as f64 / 100.0);
        }
        NemesisKind::PartialPartition | NemesisKind::Isolate => {
            let is_broker = |other: &Node| other.name().starts_with("broker");
            let mut brokers: Vec<Node> = others(control, node).filter(is_broker).collect();
            if strike.kind == NemesisKind::PartialPartition && !brokers.is_empty() {
                brokers.remove(strike.place as usize % brokers.len());
            }
            brokers.iter().for_each(|other| partition::both_ways(control, node, other));
        }
        _ => others(control, node).for_each(|other| between(control, (node, &other), strike)),
    }
}

/// Injects a network fault on the links between two nodes.
fn between(control: &Control, (node, other): (&Node, &Node), strike: &Strike) {
    let delay = Duration::from_millis(strike.delay_ms);
    match strike.kind {
        NemesisKind::Partition => partition::both_ways(control, node, other),
        NemesisKind::OneWay if strike.outwards => partition::one_way(control, node, other),
        NemesisKind::OneWay => partition::one_way(control, other, node),
        NemesisKind::Clog => clog::both_ways(control, node, other, delay),
        NemesisKind::HalfOpen => drop(half_open::between(control, node, other)),
        NemesisKind::Reset => drop(reset::between(control, node, other)),
        _ => {
            for (from, to) in [(node, other), (other, node)] {
                match strike.kind {
                    NemesisKind::Latency => {
                        let tail = Some(Latency::between(delay, TAIL_MAX));
                        latency::one_way(control, from, to, tail);
                    }
                    // One packet in `percent` is lost. Saved reproducers depend on that meaning.
                    NemesisKind::Loss => loss::one_way(control, from, to, Some(strike.percent)),
                    NemesisKind::Refuse => {
                        let chance = strike.percent as f64 / 100.0;
                        refuse::connections(control, from, to, chance);
                    }
                    NemesisKind::SplitBytes => split::one_way(control, from, to, Some(1)),
                    NemesisKind::Bandwidth => {
                        bandwidth::one_way(control, from, to, Some(strike.bytes));
                    }
                    _ => {}
                }
            }
        }
    }
}

/// Undoes a network fault. Connections that it broke stay broken.
pub(crate) fn end(control: &Control, node: &Node, kind: NemesisKind) {
    match kind {
        NemesisKind::SlowReader => slow_reader::usual(control, node),
        NemesisKind::AcceptError => accept_error::chance(control, node, 0.0),
        _ => {}
    }
    for other in others(control, node) {
        match kind {
            NemesisKind::Partition
            | NemesisKind::PartialPartition
            | NemesisKind::Isolate
            | NemesisKind::OneWay => {
                partition::heal(control, node, &other);
            }
            NemesisKind::Clog => clog::both_ways(control, node, &other, Duration::ZERO),
            _ => {}
        }
        for (from, to) in [(node, &other), (&other, node)] {
            match kind {
                NemesisKind::Latency => latency::one_way(control, from, to, None),
                NemesisKind::Loss => loss::one_way(control, from, to, None),
                NemesisKind::Refuse => refuse::connections(control, from, to, 0.0),
                NemesisKind::SplitBytes => split::one_way(control, from, to, None),
                NemesisKind::Bandwidth => bandwidth::one_way(control, from, to, None),
                _ => {}
            }
        }
    }
}

/// Returns true if `kind` is a network fault.
pub(crate) fn is_network_fault(kind: NemesisKind) -> bool {
    matches!(
        kind,
        NemesisKind::Partition
            | NemesisKind::PartialPartition
            | NemesisKind::Isolate
            | NemesisKind::OneWay
            | NemesisKind::Reset
            | NemesisKind::HalfOpen
            | NemesisKind::Latency
            | NemesisKind::Loss
            | NemesisKind::Clog
            | NemesisKind::Refuse
            | NemesisKind::SlowReader
            | NemesisKind::SplitBytes
            | NemesisKind::Bandwidth
            | NemesisKind::AcceptError
    )
}

fn others<'a>(control: &Control, node: &'a Node) -> impl Iterator<Item = Node> + use<'a> {
    control.nodes().into_iter().filter(move |other| other != node)
}

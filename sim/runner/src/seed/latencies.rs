//! Draws the speed of the network and of each broker's disk, because their ratio decides most races.

use std::time::Duration;

use sim::fault::slow_disk;
use sim::{Control, Latency, Node};

/// The share of the seeds that differ from the default latencies.
const SHARE: f64 = 0.5;
/// The minimum latencies of a link and of a disk operation, in µs.
const NETWORK_US: [u64; 4] = [20, 150, 600, 2_000];
const DISK_US: [u64; 4] = [10, 60, 300, 1_000];
/// The end of each distribution's tail. Longer delays are faults.
const TAIL: Duration = Duration::from_millis(50);

/// Sets the latencies of this seed.
pub(super) fn vary<'a>(control: &Control, brokers: impl Iterator<Item = &'a Node>) {
    let rng = control.stream("latencies");
    if !rng.chance(SHARE) {
        return;
    }
    let draw = |micros: [u64; 4]| {
        Latency::between(Duration::from_micros(micros[rng.below(4) as usize]), TAIL)
    };
    control.shape_net(|shape| shape.latency = draw(NETWORK_US));
    for node in brokers {
        slow_disk::latency(control, node, draw(DISK_US));
    }
}

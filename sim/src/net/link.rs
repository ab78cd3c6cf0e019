//! A one-way link between two nodes, with its random stream and its active faults.

use std::time::Duration;

use runtime::Rng;

use super::shape::NetShape;
use crate::latency::Latency;

/// One direction between two nodes.
pub(crate) struct Link {
    pub(crate) rng: Rng,
    pub(crate) loopback: bool,
    /// Whether the link is partitioned.
    pub(crate) cut: bool,
    /// A delay added to all traffic.
    pub(crate) extra: Duration,
    /// The probability that a connection is refused even though the port has a listener.
    pub(crate) refuse: f64,
    /// Overrides the default latency.
    pub(crate) latency: Option<Latency>,
    /// Overrides the default bandwidth, in bytes per second.
    pub(crate) bandwidth: Option<u64>,
    /// Overrides the default loss rate: one in this many packets is lost.
    pub(crate) loss_one_in: Option<u64>,
    /// Overrides the default split rate: one in this many writes is split.
    pub(crate) split_one_in: Option<u64>,
}

/// The maximum delay before a retransmission after a link heals.
const RETRANSMIT_MAX: Duration = Duration::from_millis(3000);

impl Link {
    pub(crate) fn new(rng: Rng, loopback: bool) -> Self {
        Self {
            rng,
            loopback,
            cut: false,
            extra: Duration::ZERO,
            refuse: 0.0,
            latency: None,
            bandwidth: None,
            loss_one_in: None,
            split_one_in: None,
        }
    }

    /// Samples the latency of the next packet.
    pub(crate) fn latency(&self, shape: &NetShape) -> Duration {
        let usual = if self.loopback { shape.loopback } else { shape.latency };
        let mut latency = self.latency.unwrap_or(usual).draw(&self.rng) + self.extra;
        let loss_one_in = self.loss_one_in.unwrap_or(shape.loss_one_in);
        if loss_one_in > 0 && !self.loopback && self.rng.below(loss_one_in) == 0 {
            latency += Duration::from_millis(200 << self.rng.below(3));
        }
        latency
    }

    /// Samples the delay before the sender retransmits.
    pub(crate) fn retransmission(&self) -> Duration {
        Duration::from_micros(self.rng.below(RETRANSMIT_MAX.as_micros() as u64))
    }
}

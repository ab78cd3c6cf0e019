//! The parameters of the network when no fault is active.

use std::time::Duration;

use crate::latency::Latency;

/// The default parameters of every link. The functions in [`crate::fault`] override them per link.
#[derive(Clone, Debug)]
pub struct NetShape {
    /// The one-way latency between two nodes.
    pub latency: Latency,
    /// The one-way latency from a node to itself.
    pub loopback: Latency,
    /// The maximum bytes that can be in flight or unread in one direction of a connection, at least 1.
    pub window: usize,
    /// The bytes per second in one direction of a connection, or 0 for no limit.
    pub bandwidth: u64,
    /// One in this many writes is short or arrives in two parts. 0 disables splitting.
    pub split_one_in: u64,
    /// The maximum bytes per read, at least 1.
    pub read_max: usize,
    /// One in this many packets is lost and arrives after a retransmission. 0 disables loss.
    pub loss_one_in: u64,
    /// How long a connection survives while its sent data is unacknowledged.
    pub give_up: Duration,
    /// How long a stale idle connection survives after its peer becomes reachable again.
    pub keepalive: Duration,
    /// The maximum number of connections waiting to be accepted by one listener.
    pub backlog: usize,
}

impl Default for NetShape {
    fn default() -> Self {
        Self {
            latency: Latency::between(Duration::from_micros(150), Duration::from_millis(300)),
            loopback: Latency::between(Duration::from_micros(10), Duration::from_millis(20)),
            window: 64 << 10,
            bandwidth: 125_000_000,
            split_one_in: 3,
            read_max: usize::MAX,
            loss_one_in: 0,
            // Linux gives up after about 924 seconds with its default of tcp_retries2 = 15.
            give_up: Duration::from_secs(924),
            keepalive: Duration::from_secs(7200),
            backlog: 128,
        }
    }
}

//! The runtime handles that replication uses.

use runtime::{Clock, Disk, Net, Rng, Tasks};

/// The runtime handles that a replica needs.
#[derive(Clone)]
pub struct Handles {
    /// Stores the replica state and the election file.
    pub disk: Disk,
    /// Drives heartbeats and timeouts.
    pub clock: Clock,
    /// Connects to the other replicas.
    pub net: Net,
    /// Generates writer ids and randomizes election timeouts.
    pub rng: Rng,
    /// Runs one task per connection and the background tasks.
    pub tasks: Tasks,
}

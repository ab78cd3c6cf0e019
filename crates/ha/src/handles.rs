//! The runtime handles that replication uses.

use std::io;
use std::time::Duration;

use runtime::{Clock, Disk, Listener, Net, Rng, Stream, Tasks};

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

impl Handles {
    /// Runs `operation`, which fails if it takes longer than `timeout`.
    pub(crate) async fn within<T>(
        &self,
        timeout: Duration,
        operation: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        self.clock.timeout(timeout, operation).await.map_err(|_| io::ErrorKind::TimedOut)?
    }

    /// Returns the next connection, and waits for `backoff` after each failure.
    pub(crate) async fn accept(&self, listener: &Listener, backoff: Duration) -> Stream {
        loop {
            match listener.accept().await {
                Ok(stream) => return stream,
                Err(error) => tracing::warn!(%error, "failed to accept a peer connection"),
            }
            self.clock.sleep(backoff).await;
        }
    }
}

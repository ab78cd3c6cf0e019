//! The runtime handles that remoting uses.

use runtime::{Clock, Net, Runtime, Tasks};

/// The runtime handles that a [`Server`](crate::Server) or a [`Client`](crate::Client) needs.
#[derive(Clone)]
pub struct Handles {
    /// Opens streams and listeners.
    pub net: Net,
    /// Runs one task per connection, and one per request on the ordinary path.
    pub tasks: Tasks,
    /// Drives deadlines and the idle timeout, using the monotonic clock.
    pub clock: Clock,
}

/// The runtime handles of a server.
pub type ServerHandles = Handles;

/// The runtime handles of a client.
pub type ClientHandles = Handles;

impl From<&Runtime> for Handles {
    fn from(runtime: &Runtime) -> Self {
        Self {
            net: runtime.net.clone(),
            tasks: runtime.tasks.clone(),
            clock: runtime.clock.clone(),
        }
    }
}

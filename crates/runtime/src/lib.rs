//! The runtime traits through which all I/O goes: clock, disk, network, random numbers and tasks.
//!
//! Each is a small object-safe trait behind a cheap, cloneable handle. A constructor takes only the
//! handles that it needs, so its signature shows what it can access.
//!
//! *Invariant:* this crate depends on neither the operating system nor the simulator.
//! `runtime-tokio` implements the traits for production, `sim` implements them deterministically
//! from a seed, and both must pass the conformance suite in [`testing`].

mod clock;
mod disk;
mod net;
pub mod probe;
mod rng;
pub mod sync;
mod task;
pub mod testing;
mod timeout;

pub use clock::{Clock, ClockBackend, Monotonic};
pub use disk::{
    Disk, DiskBackend, DiskLock, DiskSpace, Entry, EntryKind, SegmentBackend, SegmentFile,
};
pub use net::{HandshakeError, Listener, ListenerBackend, Net, NetBackend, Stream, StreamBackend};
pub use rng::Rng;
pub use task::{Task, TaskBackend, Tasks};
pub use timeout::Elapsed;

/// A boxed future, as returned by the runtime traits.
pub type Boxed<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// All runtime handles of one node. It is meant only for wiring components together.
#[derive(Clone)]
pub struct Runtime {
    /// The clocks and timers.
    pub clock: Clock,
    /// The file system.
    pub disk: Disk,
    /// The network.
    pub net: Net,
    /// The random number generator.
    pub rng: Rng,
    /// The task spawner.
    pub tasks: Tasks,
}

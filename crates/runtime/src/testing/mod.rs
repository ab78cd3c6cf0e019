//! The conformance suite that both the production and the simulated runtime must pass.
//!
//! The suite uses only the runtime traits, so it proves nothing about power loss, packet loss or
//! clock skew; the simulator's own tests cover those. It never asserts that an operation is *fast*,
//! so it also passes on a busy machine. A violated guarantee causes a panic that names it.

mod clock;
mod disk;
mod disk_segment;
mod net;
mod net_close;
mod rng;
mod task;

use crate::Runtime;

/// Runs the whole suite. It needs exclusive use of an empty disk, and a network on which this node
/// can reach itself at `127.0.0.1`.
///
/// # Panics
/// Panics if the runtime violates a guarantee.
pub async fn suite(runtime: &Runtime) {
    clock::suite(&runtime.clock).await;
    rng::suite(&runtime.rng);
    task::suite(&runtime.tasks, &runtime.clock).await;
    task::suite(&runtime.tasks.syncing(), &runtime.clock).await;
    disk::suite(&runtime.disk).await;
    disk_segment::suite(&runtime.disk).await;
    net::suite(runtime).await;
    net_close::suite(runtime).await;
}

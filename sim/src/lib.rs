//! A deterministic implementation of the `runtime` traits, with a simulated disk, network and clock
//! and with fault injection.
//!
//! A [`World`] is one run. It has nodes with an address and a disk, and a virtual clock that jumps
//! from event to event. That clock is called *true time*, as opposed to the nodes' clocks, which
//! can be wrong. Every random choice comes from a named stream of one seed. madsim provides the
//! executor, virtual time and node lifecycle. Its network, file system and clock are not used,
//! because they do not model data loss, torn writes or silent peers.
//!
//! *Invariant:* this package depends on `runtime` but not on the product. It only injects faults
//! and records each in the trace. The `invariants` package decides which data loss a fault excuses.

#[cfg(not(madsim))]
compile_error!(
    "`sim` needs `--cfg madsim`, which is set in .cargo/config.toml; the RUSTFLAGS variable \
     overrides that file, so unset RUSTFLAGS or add the flag there"
);

mod branch;
mod bucket;
mod clock;
mod control;
mod disk;
mod env;
pub mod fault;
mod incident;
mod journal;
mod latency;
mod memory;
mod net;
mod node;
mod probe;
mod removal;
mod rng;
mod running;
mod task;
mod task_registry;
mod test_seeds;
mod timer;
mod trace;
mod trap;
mod waits;
mod world;

pub use branch::Branches;
pub use bucket::{Bucket, BucketChange, BucketFault};
pub use control::{Control, Life};
pub use disk::{Crashes, Danger, DiskImages, PAGE, SECTOR, Wreck};
pub use incident::{Incident, IncidentKind};
pub use journal::{FileEvent, FileOperation};
pub use latency::Latency;
pub use memory::BudgetUsage;
pub use net::NetShape;
pub use node::Node;
pub use probe::{ProbeCount, Probes};
pub use removal::Removal;
pub use rng::root;
pub use running::describe_panic;
pub use test_seeds::test_seeds;
pub use trace::{Aspect, EVENTS_PER_MARK, Passage, Trace, TraceEvent};
pub use waits::waits;
pub use world::World;

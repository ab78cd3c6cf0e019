//! Describes a simulated run as data. A scenario and a seed resolve into a [`Plan`]: the cluster,
//! the operations of every client and the faults to inject. A [`Capsule`] is a reproducer: a plan
//! saved to a file with its expected outcome. [`shrink`] minimizes a plan while it still fails in
//! the same way.
//!
//! *Invariant:* this package runs nothing. It does not depend on the simulator and uses no
//! processes or files.

mod capsule;
mod chaos;
pub mod draw;
mod episodes;
mod faults;
mod gateways;
mod health;
mod mistakes;
mod operations;
mod plan;
pub mod shrink;
mod sites;
mod situations;
mod staging;
mod strike;
mod target;
mod tier;

pub use capsule::{Capsule, Expected, FORMAT, NotACapsule};
pub use faults::ANY_FILE;
pub use gateways::GATEWAY;
pub use plan::{
    BrokerPlan, BucketStrike, ClockOff, CutOff, Flush, GatewayPlan, LateStart, Phases, Plan,
    Replication, TOGETHER, TierPlan,
};
pub use strike::{Danger, Mistake, Strike};
pub use target::{Damage, Target};
pub use tier::BUCKET;
pub use workloads::generator::Feature;

//! Traffic, one pattern per file, through the client only; and the scenarios it runs in.
//!
//! *Invariant:* a workload knows the cluster by `hotfire_client` alone and gives no verdicts: it
//! records. The same file can drive a real cluster.

mod attempts;
mod body;
pub mod consume;
pub mod create;
pub mod delay;
pub mod delete;
pub mod generator;
mod listener;
pub mod lookup;
mod nemesis;
pub mod operator;
pub mod pop;
pub mod probe;
pub mod produce;
mod reader;
mod recorder;
pub mod resend;
pub mod scenario;
pub mod settle;
pub mod smaller;
mod span;
mod stage;
pub mod traffic;
pub mod transact;
pub mod watch;

pub use listener::Behaviour;
pub use reader::ReaderPlan;
pub use recorder::Recorder;
pub use stage::{Stage, Workload};

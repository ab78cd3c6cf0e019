//! Low-level pipelines that keep many requests in flight on one connection, for benchmarks and for
//! reading backlogs.
//!
//! Pipelines need no task, timer or allocation per message. They encode many requests into one
//! buffer for a single write, and process all responses from a read together. In exchange, they
//! provide no routing, retries or connection pooling: a pipeline connects to one address, and the
//! first connection or protocol error ends the run.

mod connection;
mod error;
mod keys;
mod pull;
mod send;
mod transaction;

pub use error::PipelineError;
pub use keys::KEY_PLACEHOLDER;
pub use pull::{PullLane, PullPage, PullPipeline, PullPipelineConfig};
pub use send::{Outgoing, Reply, SendPipeline, SendPipelineConfig};

//! Explains why a consumer group does not advance. The CLI, the console and the metrics show the result.

mod failures;
mod filter_use;
mod group_causes;
mod hot_queues;
mod queue_causes;
pub(crate) mod retries;
pub(crate) mod service;
mod stalls;
mod subject;

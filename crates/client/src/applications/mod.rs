//! The producers and consumers that applications use.

pub(crate) mod attempt;
pub(crate) mod builder;
pub mod consumer;
pub(crate) mod denial;
pub mod fault;
pub(crate) mod inbound;
pub mod pipeline;
pub(crate) mod producer;
pub mod rebalance;
pub(crate) mod registry;
pub(crate) mod replies;
pub(crate) mod subscription;
pub(crate) mod trace;
pub(crate) mod trace_buffer;
pub(crate) mod transaction;
pub(crate) mod transaction_check;

//! The actions that run on additional machines, which can reach the cluster and its bucket.
//!
//! These machines are outside the model. They excuse nothing, so any effect on the cluster fails one
//! of the ordinary checks.

pub(super) mod cluster;
pub(super) mod copy;
mod edited_tables;
pub(super) mod join;
pub(super) mod restore;
pub(super) mod rocketmq;
mod rocketmq_outage;
pub(super) mod source;
pub(super) mod tools;

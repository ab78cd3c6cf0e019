//! Adds brokers to a cluster and retires them. Every operation can be repeated after a failure.

mod accounts;
mod added_queues;
mod decommission;
mod error;
mod inventory;
mod join;
mod recent_groups;
mod rocketmq;
mod steps;
mod supported;
mod transfer;

pub use decommission::DecommissionOptions;
pub use error::ScalingError;
pub use join::JoinPlan;
pub use protocol::body::{DecommissionState, DecommissionStatus};
pub use steps::{JoinAction, JoinStep};

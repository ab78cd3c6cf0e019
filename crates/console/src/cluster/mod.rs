//! The cluster as seen by one account: concurrent requests to the brokers, and cached lists.
//!
//! *Invariant:* an unresponsive broker never blocks a page and is never treated as empty. Its last
//! known data is shown together with a warning.

mod access;
mod activity;
mod cache;
mod inventory;
mod refresh;

pub(crate) use access::{CONSOLE_GROUP, Cluster, Gathered, PAGE_TIMEOUT, REQUEST_TIMEOUT, named};
pub(crate) use activity::SWEEP_TIMEOUT;
pub(crate) use inventory::{
    Backlog, Broker, Brokers, Group, Groups, Topic, TopicActivity, TopicKind,
};

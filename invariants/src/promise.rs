//! The configuration that determines a broker's durability guarantee.

pub use crate::cluster::{
    Broker, Checks, Cluster, Flush, Replica, Replication, commit_horizon_ms, horizon_ms,
};
#[expect(deprecated, reason = "the items stay at their released paths")]
pub use crate::legacy::{
    fate::{Fate, Said, fate},
    owes::{Excuse, Owed, owes},
};

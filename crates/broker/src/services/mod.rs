//! The features of the broker. A service imports only those that precede it in `Cargo.toml`.

pub(crate) mod admission;
pub(crate) mod backup;
pub(crate) mod clients;
pub(crate) mod cluster;
pub(crate) mod consume;
pub(crate) mod decommission;
pub(crate) mod delay;
pub(crate) mod diagnosis;
pub(crate) mod expiry;
pub(crate) mod foreign;
pub(crate) mod health;
pub(crate) mod holds;
pub(crate) mod metadata;
pub(crate) mod overrides;
pub(crate) mod pop;
pub(crate) mod queues;
pub(crate) mod quotas;
pub(crate) mod retention;
pub(crate) mod retry;
pub(crate) mod security;
pub(crate) mod send;
pub(crate) mod send_back;
pub(crate) mod subscription;
pub(crate) mod takeover;
pub(crate) mod tier;
pub(crate) mod transactions;

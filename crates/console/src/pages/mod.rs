//! The pages. Each function renders the result of a query from `operations`, and performs no I/O.

pub(crate) mod accounts;
pub(crate) mod brokers;
pub(crate) mod dead_letters;
pub(crate) mod delayed;
mod diagnosis;
pub(crate) mod error;
mod gateways;
pub(crate) mod group_forms;
pub(crate) mod groups;
pub(crate) mod login;
pub(crate) mod message;
pub(crate) mod messages;
pub(crate) mod overview;
pub(crate) mod producers;
pub(crate) mod quotas;
pub(crate) mod reset;
pub(crate) mod skip;
mod timeline;
pub(crate) mod topic_forms;
pub(crate) mod topics;
pub(crate) mod transactions;

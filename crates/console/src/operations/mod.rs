//! The queries and actions that pages and the JSON API share. Each function reads its parameters
//! from the request context and returns a serializable result. No function renders HTML.

pub(crate) mod accounts;
pub(crate) mod alerts;
pub(crate) mod brokers;
mod change;
mod cluster_advice;
mod command_advice;
mod common;
pub(crate) mod dead_letters;
pub(crate) mod delayed;
pub(crate) mod diagnosis;
mod finding_text;
pub(crate) mod gateways;
pub(crate) mod group_changes;
pub(crate) mod groups;
pub(crate) mod lifecycle;
pub(crate) mod lookup;
pub(crate) mod message_info;
pub(crate) mod overview;
mod planning;
pub(crate) mod producers;
pub(crate) mod quotas;
pub(crate) mod redeliver;
pub(crate) mod reset;
mod scan;
pub(crate) mod search;
pub(crate) mod send;
pub(crate) mod skip;
mod specific_advice;
pub(crate) mod topic_changes;
pub(crate) mod topics;
pub(crate) mod transactions;

pub(crate) use common::{ChartRange, Outcome, Paged, Sort};
pub(crate) use scan::StopReason;

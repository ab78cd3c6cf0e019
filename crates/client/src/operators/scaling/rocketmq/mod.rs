//! Reads and retires a RocketMQ broker with standard requests.
//!
//! RocketMQ has no decommission state, and cannot give up a pending message. The command therefore
//! makes the topics read-only, waits until everything is delivered, and then copies the dead letters.
//! Nothing is deleted on that broker.

mod access;
mod backlog;
mod broker;
mod consumers;
mod dead_letters;
mod drain;
mod sends;

pub(super) use access::{is_hidden, is_super_user, read_accounts};
pub(super) use backlog::Backlog;
pub(super) use broker::runs_hotfire;
pub(super) use consumers::{OrderedTopics, ordered_topics};
pub(super) use drain::Drain;
pub(super) use sends::{check_routes, check_updates, may_update_any_topic, restore_sends};

//! Plans and executes changes to topics, consumer groups, offsets, accounts and quotas.
//!
//! 1. [`Current`] reads the brokers.
//! 2. A [`Planner`] compares them with the wanted settings, and returns a [`Plan`] of steps and losses.
//! 3. [`Plan::authorize`] checks the permission for every step.
//! 4. [`Authorized::execute`] changes the brokers.
//!
//! Each step stores a final value, so planning again after an interruption yields the remaining steps.
//! The brokers are not locked meanwhile, so a step can overwrite a concurrent change.

mod account_batches;
mod account_steps;
mod counts;
mod current;
mod error;
mod execute;
mod fields;
mod hidden_quotas;
mod loss;
mod order;
mod permissions;
mod planner;
mod report;
mod rules;
mod settings;
mod step;
#[cfg(test)]
mod tests;

pub use current::{BrokerState, Current, ReplicaAccounts};
pub use error::PlanError;
pub use execute::Authorized;
pub use fields::Difference;
pub use loss::{Loss, LossKind};
pub use order::is_fifo;
pub use planner::{Placement, Planner};
pub use report::{Note, Report};
pub use settings::{
    AccountSettings, GroupSettings, MESSAGE_TYPE_DEFAULT, MESSAGE_TYPE_KEY, MESSAGE_TYPES,
    QUEUES_DEFAULT, QUEUES_MAX, SECRET_LEN_MIN, TopicSettings, format_permission, parse_permission,
};
pub use step::{Change, Consumers, Kind, Operation, Plan, Step};

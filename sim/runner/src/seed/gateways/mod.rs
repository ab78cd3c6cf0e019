//! Runs gateways, and records their traffic for the invariants.

mod frames;
mod process;
mod registration;
mod reports;
mod tap;

pub(super) use process::GatewayNode;
pub(super) use registration::watch_registration;
pub(super) use reports::find_wrong_reports;

//! `hotfire bench`: measures the throughput and latency of a cluster.
//!
//! Each connection is a pipeline in its own task, which keeps the load generator cheap compared
//! with the broker it measures. Each task records results in its own [`tally::Tally`], and the
//! tallies are merged at the end. Only the progress bar's counters are shared.

mod consume;
mod delay;
mod produce;
mod progress;
mod report;
mod tally;
mod transactions;

pub(crate) use consume::run as consume;
pub(crate) use delay::{latency, run as delay};
pub(crate) use produce::run as produce;
pub(crate) use transactions::run as transactions;

//! The counters and histograms from which metrics are computed.

pub(crate) mod activity;
pub(crate) mod distribution;
pub(crate) mod failure_share;
pub(crate) mod group_events;
pub(crate) mod rejected;
pub(crate) mod send_times;
pub(crate) mod statistics;
pub(crate) mod throttled;

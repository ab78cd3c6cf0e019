//! The inputs of retention: the effective retention times, the trusted clock, and each replica's
//! configuration history.

pub(crate) mod file_history;
pub(crate) mod reports;
pub(crate) mod rules;

//! The settings and accounts that administrators change at runtime.

pub(crate) mod reconcile;
pub(crate) mod update;

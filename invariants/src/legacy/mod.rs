//! Deprecated functions that predict loss from the fault log. No check uses them, because the
//! reference model observes loss. They remain only because they are released API.

#![expect(deprecated, reason = "the deprecated functions call each other")]

pub(crate) mod derive;
pub(crate) mod fate;
pub(crate) mod owes;
mod queries;

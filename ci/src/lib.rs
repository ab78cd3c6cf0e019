//! Checks of the project's structure and documentation.
//!
//! Each check is a function that returns the violations in a source tree. The tests in `tests/checks`
//! run each check on this repository and on a small fixture that violates it.

#![expect(clippy::disallowed_methods, reason = "the checks read the source tree from disk")]

pub mod acknowledgements;
pub mod cycles;
pub mod files;
pub mod folders;
pub mod io_crates;
pub mod layers;
pub mod links;
pub mod local_files;
pub mod log_removal;
pub mod manifests;
mod markdown;
pub mod object_deletions;
pub mod pure_crates;
pub mod selects;
pub mod sources;
pub mod translations;

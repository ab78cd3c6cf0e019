//! The version and the commit of this program, which servers report to operators.
//!
//! The binary sets the commit at run time, so a new commit recompiles no library and changes no
//! simulated run.

use std::sync::OnceLock;

/// The version of hotfire, such as `0.2.0`.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

static COMMIT: OnceLock<&str> = OnceLock::new();

/// Records the commit that the program was built from. An empty string means that it is unknown.
pub fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

/// Returns the commit that the program was built from, if it is known.
pub fn commit() -> Option<&'static str> {
    COMMIT.get().copied().filter(|commit| !commit.is_empty())
}

/// Returns the version with the commit, such as `0.2.0 (7cf0e71f)`.
pub fn describe() -> String {
    commit().map_or_else(|| VERSION.to_owned(), |commit| format!("{VERSION} ({commit})"))
}

//! The steps of retention that only the broker's leader can perform.

use runtime::Boxed;

/// The broker's part in deleting a segment. Errors describe why the deletion must be postponed.
pub trait RetentionLeader: Send + Sync {
    /// Durably moves the pending half messages before log offset `end` to the end of the log.
    fn set_aside_transactions(&self, end: u64) -> Boxed<'_, Result<(), String>>;
}

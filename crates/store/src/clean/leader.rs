//! The steps of retention that only the broker's leader can perform.

use runtime::Boxed;

/// The broker's part in deleting a segment. Errors describe why the deletion must be postponed.
pub trait RetentionLeader: Send + Sync {
    /// Durably moves the pending half messages before log offset `end` to the end of the log.
    fn set_aside_transactions(&self, end: u64) -> Boxed<'_, Result<(), String>>;

    /// Waits briefly until the master of a pair has a slave, and its slaves have the log before `end`.
    fn await_slaves(&self, _end: u64) -> Boxed<'_, Result<(), String>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Commits `to` as the log start of all replicas.
    fn release(&self, to: u64) -> Boxed<'_, Result<(), String>>;

    /// Returns a log start that is decided, but that no record contains yet.
    fn unreleased_start(&self) -> Option<u64>;

    /// Returns the offsets up to which a quorum of nearly full voters, and any voter, lack the log.
    fn deleted_by_voters(&self) -> (u64, u64);

    /// Returns true if forced deletion must wait, because a voter with more space may take over.
    fn is_handing_over(&self) -> bool;

    /// Returns the name and the committed offset of each group that consumes a queue.
    fn consumer_offsets(&self, topic: &str, queue_id: u32) -> Vec<(String, u64)>;
}

//! Tenures: the periods during which an open log has one replication role.
//!
//! *Invariant:* the `acknowledgeable` watermark of a tenure never advances after the tenure has
//! ended. A deposed leader therefore cannot acknowledge a message by the commit point of a later
//! leader.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use runtime::sync::Watermark;

use crate::config::ReplicationMode;

/// One period during which the log has the same replication role.
pub(crate) struct Tenure {
    /// The number of role changes before this tenure.
    pub(crate) number: u64,
    pub(crate) mode: ReplicationMode,
    /// The end offset of the log when the tenure started. A truncation rewinds it.
    pub(crate) found_to: Watermark,
    /// The commit point as of this tenure. `None` if replicas do not affect acknowledgements.
    pub(super) acknowledgeable: Option<Watermark>,
    pub(super) has_ended: AtomicBool,
}

impl Tenure {
    /// Creates a tenure for a log that ends at `end` and has the given commit point.
    pub(super) fn new(
        number: u64,
        mode: ReplicationMode,
        end: u64,
        commit_point: u64,
    ) -> Arc<Self> {
        let acknowledgeable =
            (mode != ReplicationMode::Ignored).then(|| Watermark::new(commit_point));
        let (found_to, has_ended) = (Watermark::new(end), AtomicBool::new(false));
        Arc::new(Self { number, mode, found_to, acknowledgeable, has_ended })
    }

    /// Returns true if the tenure has ended. The result is stable under the append lock.
    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Acquire)
    }
}

//! The state that appending a message needs.

use std::sync::atomic::{AtomicBool, Ordering};

use protocol::Cause;
use protocol::body::DecommissionState;
use store::Appender;

use crate::base::Refusal;
use crate::commit::ack;
use crate::commit::deduplication::Deduplicator;
use crate::log::replica::{Replica, deref_to_replica};

/// The leader's writer of messages.
pub(crate) struct Writer {
    pub(crate) replica: Replica,
    /// The index of recent sends, if deduplication is enabled.
    pub(crate) deduplicator: Option<Deduplicator>,
    /// Set while the last step of a decommission runs or has an unknown outcome. Appends read it
    /// under the append lock.
    pub(crate) is_sealed: AtomicBool,
}

deref_to_replica!(Writer.replica);

impl Writer {
    /// Acquires the append lock for a client's messages. The call blocks, and the guard must be
    /// dropped before any await.
    ///
    /// # Errors
    /// Returns an error if the holder of the lock is stalled, or if a decommission forbids all further
    /// messages. Nothing is appended in either case.
    pub(crate) fn lock_log(&self) -> Result<Appender<'_>, Refusal> {
        let appender = self.store.admit().map_err(|busy| ack::refuse(&busy))?;
        if self.is_sealed.load(Ordering::Acquire)
            || self.decommission_state() == DecommissionState::Done
        {
            return Err(self.decommissioned());
        }
        Ok(appender)
    }

    /// Returns an error if a decommission has closed the broker to producers, or if its backup must
    /// be restored first.
    pub(crate) fn check_open(&self) -> Result<(), Refusal> {
        if self.decommission_state() >= DecommissionState::Closed {
            return Err(self.decommissioned());
        }
        self.check_send_gate()
    }

    /// Returns a number that increases with every appended message.
    pub(crate) fn appended_messages(&self) -> u64 {
        let _appending = self.store.state_appender();
        self.store.queues().iter().map(|queue| queue.appended_end().0).sum()
    }

    fn decommissioned(&self) -> Refusal {
        let remark = format!("{} is being decommissioned; use another broker", self.name);
        Refusal { cause: Some(Cause::Decommissioned), ..Refusal::unavailable(remark) }
    }
}

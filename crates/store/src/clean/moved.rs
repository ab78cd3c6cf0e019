//! Keeps a segment until the slaves have the pending messages that were moved out of it.
//!
//! A failover would otherwise truncate the only copy that the former master has of those messages.

use std::sync::atomic::Ordering;

use super::task::Cleaner;

impl Cleaner {
    /// Returns true if retention must free space although that is a risk for messages.
    pub(super) fn lacks_space(&self) -> bool {
        self.state.is_under_pressure.load(Ordering::Relaxed)
            || self.state.full_since.lock().is_some()
    }

    /// Checks that a slave can receive the messages that are about to move. A restart would forget
    /// that no slave has them.
    pub(super) async fn begin_move(&self) -> Result<(), String> {
        self.await_slaves(0).await
    }

    /// Records that moved messages may extend to the end of the log.
    pub(super) fn record_move(&self) {
        self.state.moved_end.store(self.log.appended.reached(), Ordering::Relaxed);
    }

    /// Waits briefly until the slaves have all moved messages.
    pub(super) async fn finish_moves(&self) -> Result<(), String> {
        // A truncation can have removed the messages.
        let end = self.state.moved_end.load(Ordering::Relaxed).min(self.log.appended.reached());
        if end > 0 {
            self.await_slaves(end).await?;
            self.state.moved_end.store(0, Ordering::Relaxed);
        }
        Ok(())
    }

    async fn await_slaves(&self, end: u64) -> Result<(), String> {
        match self.leader() {
            Some(leader) if !self.lacks_space() => leader.await_slaves(end).await,
            _ => Ok(()),
        }
    }
}

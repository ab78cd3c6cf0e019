//! The operations through which the broker takes part in retention.

use std::sync::atomic::Ordering;

use super::Store;

impl Store {
    /// Advances the replicated log start, which allows the deletion of the segments before `offset`.
    pub fn release_to(&self, offset: u64) {
        let mut log_start = self.0.cleaner.state.log_start.lock();
        *log_start = Some(offset).max(*log_start);
    }

    /// Returns the highest offset that was passed to [`Store::release_to`] since the store opened.
    pub fn log_start(&self) -> Option<u64> {
        *self.0.cleaner.state.log_start.lock()
    }

    /// Returns true if the last measured disk usage was clearly below the level of forced deletion.
    pub fn has_spare_space(&self) -> bool {
        self.0.cleaner.state.has_spare_space.load(Ordering::Relaxed)
    }

    /// Returns the number of messages that retention has deleted before a group consumed them, since
    /// the store opened. A message is counted once for each such group.
    pub fn unconsumed_deleted(&self) -> u64 {
        self.0.cleaner.state.unconsumed.load(Ordering::Relaxed)
    }
}

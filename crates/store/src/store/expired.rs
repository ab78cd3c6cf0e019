//! Exchanges the offsets of expired messages with other replicas.

use std::io;

use super::Store;
use crate::deleted::{QueueStarts, entries};
use crate::expired::ExpiredOffsets;

impl Store {
    /// Returns each queue's next offset at the start of this log, or at `peer_start` if retention has
    /// deleted more of the peer's log.
    ///
    /// # Errors
    /// Returns an error if a ConsumeQueue cannot be read.
    pub async fn expired_offsets(&self, peer_start: u64) -> io::Result<ExpiredOffsets> {
        let mut offsets = self.0.cleaner.expired.current(&self.0.log, &self.0.queues).await?;
        offsets
            .advance(peer_start.min(self.dispatched().reached()), &self.0.log, &self.0.queues)
            .await?;
        Ok(offsets)
    }

    /// Returns true if `expired.json` was missing although the log starts after offset 0. The store
    /// then lacks the offsets that it had adopted from other replicas. Restarts do not reset this.
    /// An outdated file counts as missing if queue files are lost too.
    pub async fn has_rebuilt_expired_offsets(&self) -> bool {
        self.0.cleaner.expired.is_rebuilt().await
    }

    /// Durably resets [`Store::has_rebuilt_expired_offsets`].
    ///
    /// # Errors
    /// Returns an error if the write fails.
    pub async fn clear_rebuilt_expired_offsets(&self) -> io::Result<()> {
        self.0.cleaner.expired.clear_rebuilt().await
    }

    /// Durably continues each empty queue at the offset that another replica of this log reports.
    ///
    /// # Errors
    /// Returns an error if this log ends before the offsets' position, or if the write fails.
    pub async fn adopt_expired_offsets(&self, theirs: &ExpiredOffsets) -> io::Result<()> {
        if theirs.position > self.replicated_to() {
            let cause = format!("retention has deleted the other log up to {}", theirs.position);
            return Err(io::Error::other(cause));
        }
        self.0.cleaner.expired.adopt(&theirs.topics, &self.0.log, &self.0.queues).await
    }

    /// Durably saves the leader's offsets for a new log that begins at their position. Call this
    /// before that log is planned, so that the store never lacks the offsets of its queues.
    ///
    /// # Errors
    /// Returns an error if the write fails.
    pub async fn save_offsets_of_next_log(&self, theirs: &ExpiredOffsets) -> io::Result<()> {
        self.0.cleaner.expired.save_replacement(theirs).await
    }

    /// Returns the topic and id of each queue with messages that the other replica does not serve,
    /// because expired messages had the same offsets there.
    ///
    /// # Errors
    /// Returns an error if a ConsumeQueue cannot be read, or if the store shuts down.
    pub async fn conflicting_queues(
        &self,
        theirs: &ExpiredOffsets,
    ) -> io::Result<Vec<(String, u32)>> {
        self.caught_up().await.map_err(io::Error::other)?;
        theirs.conflicts(&self.0.log, &self.0.queues).await
    }

    /// Continues each empty queue at its offset in `starts`, until the store is reopened.
    pub fn continue_queues(&self, starts: &QueueStarts) {
        for (topic, queue_id, next) in entries(starts) {
            self.0.log.continue_queue(&self.0.queues.get(topic, queue_id), next);
        }
    }
}

//! The operations on which the broker builds its replicated state: state records, queue deletions
//! and the routing of delayed messages.

use std::collections::BTreeMap;
use std::io;

use runtime::sync::Closed;

use super::{Shared, Store};
use crate::commit_log::{Appender, StateReader};
use crate::delay::DelayRouter;
use crate::deleted::QueueStarts;
use crate::restore::list_for_rebuild;

impl Store {
    /// Acquires the append lock for [`Appender::append_state`], bypassing flow control. The call
    /// blocks, and the guard must be dropped before any await.
    pub fn state_appender(&self) -> Appender<'_> {
        self.0.log.appender_for_cleaning().during(&self.1)
    }

    /// Returns the maximum body length of a state record. `maxMessageSize` does not apply.
    pub fn state_len_max(&self) -> usize {
        self.0.log.config.state_len_max() as usize
    }

    /// Returns the non-zero next offsets of a topic's queues, by queue id. Call this while holding
    /// an [`Appender`], so that the offsets correspond to the end of the log.
    pub fn next_offsets(&self, topic: &str) -> BTreeMap<u32, u64> {
        let queues = self.0.queues.of_topic(topic).into_iter();
        let offsets = queues.map(|(queue, _)| (queue.queue_id(), queue.next_offset()));
        offsets.filter(|(_, next)| *next > 0).collect()
    }

    /// Returns true if the log ends at `end` and has no corruption. Only the simulator's checks use
    /// this method, which returns false on a real disk.
    #[doc(hidden)]
    pub fn is_intact_and_ends_at(&self, end: u64) -> bool {
        self.0.log.peek_end() == end && self.0.log.is_intact()
    }

    /// Returns a reader of the state records from log offset `from`, which must be a record boundary
    /// and may be beyond the log's end. The new reader replaces the previous reader.
    pub fn state_reader(&self, from: u64) -> StateReader {
        StateReader::new(self.0.log.clone(), from)
    }

    /// Returns the first offset that is not deleted for each queue that has deleted messages.
    pub fn deleted_queues(&self) -> QueueStarts {
        self.0.deleter.current().topics.clone()
    }

    /// Makes the transient store pool, if any, write the log up to `end` without its usual delay.
    pub fn expedite(&self, end: u64) {
        self.0.log.commit_wanted.raise_to(end);
    }

    /// Deletes the messages of each queue below its offset in `starts`. After this returns, they are
    /// never served again. An offset below an earlier deletion has no effect.
    ///
    /// # Errors
    /// Returns an error if an I/O operation fails. The call must then be repeated.
    pub async fn delete_queues(&self, starts: &QueueStarts) -> io::Result<()> {
        let queue = |(topic, id, first)| (self.0.queues.get(topic, id), first);
        let queues: Vec<_> = self.0.deleter.raised_by(starts).into_iter().map(queue).collect();
        if !queues.is_empty() {
            // Otherwise a power loss could leave a queue that starts after the end of its records.
            self.flush().await.map_err(io::Error::other)?;
            // The log already contains the deletion, so hide the messages even if the write fails.
            queues.iter().for_each(|(queue, first)| queue.raise_min(*first));
            self.0.deleter.delete(queues).await?;
        }
        Ok(())
    }

    /// Waits until the files of all queues deleted so far are removed.
    ///
    /// # Errors
    /// Returns [`Closed`] if the store fails or shuts down first.
    pub async fn deletions_completed(&self) -> Result<(), Closed> {
        let removals = self.0.deleter.removals();
        self.wait_unless_failed(removals.completed(), removals.requested.reached()).await
    }

    /// Reverts the deletions beyond `starts`, in which an absent queue starts at 0. Returns true if
    /// there were any. The store must then be reopened, which rebuilds the affected queues.
    ///
    /// # Errors
    /// Returns an error if an I/O operation fails.
    pub async fn undelete_queues(&self, starts: &QueueStarts) -> io::Result<bool> {
        let Shared { deleter, log, disk, layout, .. } = &*self.0;
        deleter.undelete(starts, |queues| list_for_rebuild(log, disk, layout, queues)).await
    }

    /// Sets the function that selects the destination queue of each delayed message.
    pub fn set_delay_router(&self, router: DelayRouter) {
        self.delays().index().router().set(router);
    }
}

//! The public handle to a queue.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use message::QueueOffset;
use runtime::sync::{Closed, Watermark};

use super::entry::Entry;
use super::queue::Queue;

/// A handle to one queue of one topic. It is cheap to clone, so look it up once and keep it.
#[derive(Clone)]
pub struct QueueHandle(Arc<Queue>);

impl QueueHandle {
    pub(crate) fn new(queue: Arc<Queue>) -> Self {
        Self(queue)
    }

    pub(crate) fn queue(&self) -> &Arc<Queue> {
        &self.0
    }

    /// Returns the topic name.
    pub fn topic(&self) -> &str {
        self.0.topic()
    }

    /// Returns the id of the queue within its topic.
    pub fn queue_id(&self) -> u32 {
        self.0.queue_id()
    }

    /// Prefetches the queue's append state into the CPU cache. With many queues, each append is
    /// otherwise a cache miss. Call this for every message of a batch before taking the append
    /// lock, so that the misses overlap instead of happening sequentially under the lock.
    pub fn touch(&self) {
        self.0.touch();
    }

    /// Returns the number of record bytes appended to this queue since the store was opened.
    pub fn appended_bytes(&self) -> u64 {
        self.0.appended_bytes.load(Ordering::Relaxed)
    }

    /// Returns the offset of the first message that is still stored.
    pub fn min_offset(&self) -> QueueOffset {
        QueueOffset(self.0.min_offset())
    }

    /// Returns the offset after the last visible message.
    pub fn max_offset(&self) -> QueueOffset {
        QueueOffset(self.0.dispatched().reached())
    }

    /// Returns the offset after the last known message. After a restart this exceeds
    /// [`QueueHandle::max_offset`] until dispatch has made the recovered messages visible.
    pub fn known_end(&self) -> QueueOffset {
        QueueOffset(self.0.found_end().max(self.0.dispatched().reached()))
    }

    /// Returns the offset after the last appended message, which may not be visible yet.
    pub fn appended_end(&self) -> QueueOffset {
        QueueOffset(self.0.next_offset())
    }

    /// Returns true if all recovered messages of this queue are visible.
    pub fn is_caught_up(&self) -> bool {
        // Read the recovered end first. If the visible end advances in between, the result is still
        // correct.
        self.0.found_end() <= self.0.dispatched().reached()
    }

    /// Waits until all recovered messages of this queue are visible. Returns immediately except
    /// shortly after a restart.
    ///
    /// # Errors
    /// Returns [`Closed`] if the queue's watermark is closed first.
    pub async fn caught_up(&self) -> Result<(), Closed> {
        self.0.dispatched().wait(self.0.found_end()).await
    }

    /// Returns the tags codes of `count` messages from offset `from`, unless that would require I/O.
    /// They are in memory when the messages become visible.
    pub fn buffered_tags_codes(&self, from: QueueOffset, count: u16) -> Option<Vec<i64>> {
        let entries = self.0.buffered_entries(from.0, count.into())?;
        entries.as_chunks().0.iter().map(|entry| Some(Entry::decode(entry)?.tags_code)).collect()
    }

    /// Returns the watermark of [`QueueHandle::max_offset`]. A consumer at the tail waits for its
    /// offset + 1.
    pub fn dispatched(&self) -> &Watermark {
        self.0.dispatched()
    }
}

impl fmt::Debug for QueueHandle {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "{}/{}", self.topic(), self.queue_id())
    }
}

//! The progress of a copy.

use message::MessageQueue;

/// The progress of a copy in all queues.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CopyProgress {
    /// The queues of the source topic.
    pub queues: Vec<QueueProgress>,
    /// The cause if the target has rejected the group's offsets. The group's consumers can then skip
    /// the copied messages, unless the group is reset to the target's first message.
    pub target_offsets_rejection: Option<String>,
}

/// The progress of a copy in one source queue.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueProgress {
    /// The source queue.
    pub queue: MessageQueue,
    /// The offset at which the copy started.
    pub from: u64,
    /// The offset at which the copy continues.
    pub next: u64,
    /// The latest known end of the queue.
    pub end: u64,
    /// The number of messages that were acknowledged and committed.
    pub copied: u64,
    /// The group's offset at the broker, or `None` if the group has no offset in this queue.
    pub committed: Option<u64>,
}

impl QueueProgress {
    pub(super) fn new(queue: MessageQueue, committed: Option<u64>, start: u64, end: u64) -> Self {
        let from = committed.map_or(start, |committed| committed.min(start));
        Self { queue, from, next: start, end, copied: 0, committed }
    }

    /// Returns the number of messages that the source no longer stores, usually because they have
    /// expired.
    pub fn missing(&self) -> u64 {
        self.next - self.from - self.copied
    }

    /// Returns the number of messages that are not copied yet.
    pub fn remaining(&self) -> u64 {
        self.end.saturating_sub(self.next)
    }
}

impl CopyProgress {
    /// Returns the sum of [`QueueProgress::copied`].
    pub fn copied(&self) -> u64 {
        self.queues.iter().map(|queue| queue.copied).sum()
    }

    /// Returns the sum of [`QueueProgress::missing`].
    pub fn missing(&self) -> u64 {
        self.queues.iter().map(QueueProgress::missing).sum()
    }

    /// Returns the sum of [`QueueProgress::remaining`].
    pub fn remaining(&self) -> u64 {
        self.queues.iter().map(QueueProgress::remaining).sum()
    }
}

//! A cache of recently used queues, which saves dispatch a map lookup per record.

use std::sync::Arc;

use super::queue::Queue;
use super::table::Queues;

/// Queues with this id or a higher one share the last cache slot.
const CACHED_ID_MAX: usize = 1024;

/// The number of cached topics. A transaction alone writes records to three topics.
const TOPICS_MAX: usize = 4;

/// The queues of the last few topics, indexed by queue id. Consecutive messages often have the same
/// topic.
pub(crate) struct QueueCache {
    queues: Arc<Queues>,
    topics: [(String, Vec<Option<Arc<Queue>>>); TOPICS_MAX],
    /// The index of the most recently replaced topic.
    newest: usize,
}

impl QueueCache {
    /// Creates an empty cache.
    pub(crate) fn new(queues: Arc<Queues>) -> Self {
        Self { queues, topics: Default::default(), newest: 0 }
    }

    /// Returns the queue, creating it if necessary.
    pub(crate) fn get(&mut self, topic: &str, queue_id: u32) -> &Arc<Queue> {
        let at = self.topics.iter().position(|(name, _)| name == topic).unwrap_or_else(|| {
            self.newest = (self.newest + 1) % TOPICS_MAX;
            let (name, found) = &mut self.topics[self.newest];
            topic.clone_into(name);
            found.clear();
            self.newest
        });
        let (found, slot) = (&mut self.topics[at].1, CACHED_ID_MAX.min(queue_id as usize));
        if found.len() <= slot {
            found.resize(slot + 1, None);
        }
        let found = &mut found[slot];
        found.take_if(|queue| queue.queue_id() != queue_id);
        found.get_or_insert_with(|| self.queues.get(topic, queue_id))
    }
}

//! The queues that dispatch used last, found without asking a map.

use std::sync::Arc;

use super::queue::Queue;
use super::table::Queues;

/// Queues with a higher number share the last place.
const KNOWN_MAX: usize = 1024;

/// This many topics are kept: a transaction alone has records of three.
const TOPICS_MAX: usize = 4;

/// The queues of the last few topics, by number: messages of one topic tend to follow each other.
pub(crate) struct Known {
    queues: Arc<Queues>,
    topics: [(String, Vec<Option<Arc<Queue>>>); TOPICS_MAX],
    /// The one that was replaced last.
    newest: usize,
}

impl Known {
    /// Knows none yet.
    pub(crate) fn new(queues: Arc<Queues>) -> Self {
        Self { queues, topics: Default::default(), newest: 0 }
    }

    /// The queue, made if there was none.
    pub(crate) fn get(&mut self, topic: &str, queue_id: u32) -> &Arc<Queue> {
        let at = self.topics.iter().position(|(name, _)| name == topic).unwrap_or_else(|| {
            self.newest = (self.newest + 1) % TOPICS_MAX;
            let (name, found) = &mut self.topics[self.newest];
            topic.clone_into(name);
            found.clear();
            self.newest
        });
        let (found, place) = (&mut self.topics[at].1, KNOWN_MAX.min(queue_id as usize));
        if found.len() <= place {
            found.resize(place + 1, None);
        }
        let found = &mut found[place];
        found.take_if(|queue| queue.queue_id() != queue_id);
        found.get_or_insert_with(|| self.queues.get(topic, queue_id))
    }
}

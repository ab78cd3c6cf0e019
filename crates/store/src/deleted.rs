//! Tracks the messages of deleted topics whose records are still in the log.
//!
//! A deleted queue keeps only its next offset, and messages below that offset are never served
//! again. This must be persisted because recovery rebuilds queues from the log. Otherwise the old
//! messages would reappear if a topic is deleted, the broker restarts, and the topic is created
//! again.
//!
//! *Invariant:* `deleted.json` is durable before the first queue file is removed, so the next
//! startup completes a deletion that a crash interrupted.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use runtime::Disk;
use runtime::sync::{Mutex, Watermark};
use serde::{Deserialize, Serialize};

use crate::checked_file;
use crate::consume_queue::Queue;

/// The first offset that is not deleted, by topic and queue id.
pub type QueueStarts = BTreeMap<String, BTreeMap<u32, u64>>;

/// The contents of `deleted.json`, such as `{"topics":{"T":{"0":5}}}`: the first offset that is not
/// deleted, by topic and queue id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Deleted {
    pub(crate) topics: QueueStarts,
}

impl Deleted {
    /// Reads the file. A missing file yields an empty list. So does a corrupt file, which is
    /// logged, because the reappearance of deleted messages does not justify refusing to start.
    ///
    /// # Errors
    /// Returns an error if the file exists but cannot be read.
    pub(crate) async fn read(disk: &Disk, path: &str) -> io::Result<Self> {
        let file = checked_file::read(disk, path).await?;
        Ok(file
            .or_rebuild(path, "the broker repeats the deletions in its snapshot")
            .unwrap_or_default())
    }

    /// Returns the queue's first offset that is not deleted, or 0 if nothing was deleted.
    pub(crate) fn first(&self, topic: &str, queue_id: u32) -> u64 {
        let first = self.topics.get(topic).and_then(|queues| queues.get(&queue_id));
        first.copied().unwrap_or(0)
    }

    /// Returns each queue that has deleted messages, with its first offset that is not deleted.
    pub(crate) fn all(&self) -> impl Iterator<Item = (&str, u32, u64)> {
        entries(&self.topics)
    }

    fn raise(&mut self, topic: &str, queue_id: u32, first: u64) {
        let queues = self.topics.entry(topic.to_owned()).or_default();
        let known = queues.entry(queue_id).or_default();
        *known = first.max(*known);
    }

    /// Decodes the JSON returned by [`Deleter::text`].
    ///
    /// # Errors
    /// Returns an error if `text` is not such JSON.
    pub(crate) fn decode(text: &[u8]) -> io::Result<Self> {
        serde_json::from_slice(text).map_err(io::Error::from)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("string and integer keys always serialize")
    }
}

/// Returns the non-zero entries of `starts` as (topic, queue id, offset).
pub(crate) fn entries(starts: &QueueStarts) -> impl Iterator<Item = (&str, u32, u64)> {
    let queues = starts.iter().flat_map(|(topic, queues)| {
        queues.iter().map(move |(queue_id, first)| (topic.as_str(), *queue_id, *first))
    });
    queues.filter(|(.., first)| *first > 0)
}

/// Deletes the messages of queues while the store runs.
pub(crate) struct Deleter {
    disk: Disk,
    path: String,
    /// The current contents of the file. The lock is held during a write, which serializes changes.
    written: tokio::sync::Mutex<Deleted>,
    /// The current contents of the file, for readers that must not wait for a write.
    current: Mutex<Arc<Deleted>>,
    removals: PendingRemovals,
}

/// The queues whose files must be removed. Dispatch removes them, because it is their only writer.
#[derive(Default)]
pub(crate) struct PendingRemovals {
    queues: Mutex<Vec<(Arc<Queue>, u64)>>,
    /// The number of removal requests so far, and the number that dispatch has completed.
    pub(crate) requested: Watermark,
    done: Watermark,
}

impl Deleter {
    /// Creates a deleter. `written` is the current contents of the file.
    pub(crate) fn new(disk: Disk, path: String, written: Deleted) -> Self {
        let current = Mutex::new(Arc::new(written.clone()));
        let written = tokio::sync::Mutex::new(written);
        Self { disk, path, written, current, removals: PendingRemovals::default() }
    }

    /// Returns the entries of `starts` that delete more messages than the file does.
    pub(crate) fn raised_by<'a>(&self, starts: &'a QueueStarts) -> Vec<(&'a str, u32, u64)> {
        let current = self.current();
        entries(starts).filter(|(topic, id, first)| *first > current.first(topic, *id)).collect()
    }

    /// Returns the current contents of the file.
    pub(crate) fn current(&self) -> Arc<Deleted> {
        self.current.lock().clone()
    }

    /// Durably replaces the contents of the file with `next`.
    async fn write(&self, written: &mut Deleted, next: Deleted) -> io::Result<()> {
        checked_file::write(&self.disk, &self.path, &next).await?;
        written.clone_from(&next);
        *self.current.lock() = Arc::new(next);
        Ok(())
    }

    /// Lowers the offsets in the file to `starts`, after passing the affected queues to `prepare`.
    /// Returns false if no offset is higher.
    ///
    /// # Errors
    /// Returns an error if `prepare` fails or the file cannot be written.
    pub(crate) async fn undelete<F: Future<Output = io::Result<()>>>(
        &self,
        starts: &QueueStarts,
        prepare: impl FnOnce(BTreeSet<(String, u32)>) -> F,
    ) -> io::Result<bool> {
        let mut written = self.written.lock().await;
        let (mut next, mut lowered) = (Deleted::default(), BTreeSet::new());
        for (topic, queue_id, first) in written.all() {
            let start = starts.get(topic).and_then(|it| it.get(&queue_id)).copied().unwrap_or(0);
            if start < first {
                lowered.insert((topic.to_owned(), queue_id));
            }
            if start > 0 {
                next.raise(topic, queue_id, start.min(first));
            }
        }
        if lowered.is_empty() {
            return Ok(false);
        }
        prepare(lowered).await?;
        self.write(&mut written, next).await?;
        Ok(true)
    }

    /// Returns the removals that dispatch must perform.
    pub(crate) fn removals(&self) -> &PendingRemovals {
        &self.removals
    }

    /// Deletes the messages of each queue below the offset paired with it. After this returns, they
    /// are never served again. The files are removed later, when [`PendingRemovals::completed`]
    /// reaches the returned number.
    ///
    /// # Errors
    /// Returns an error if the file cannot be written. Nothing is deleted in that case.
    pub(crate) async fn delete(&self, queues: Vec<(Arc<Queue>, u64)>) -> io::Result<u64> {
        let mut written = self.written.lock().await;
        let mut next = written.clone();
        for (queue, first) in &queues {
            next.raise(queue.topic(), queue.queue_id(), *first);
        }
        if next != *written {
            self.write(&mut written, next).await?;
        }
        queues.iter().for_each(|(queue, first)| queue.raise_min(*first));
        Ok(self.removals.request(queues))
    }
}

impl PendingRemovals {
    fn request(&self, queues: Vec<(Arc<Queue>, u64)>) -> u64 {
        let mut waiting = self.queues.lock();
        waiting.extend(queues);
        let number = self.requested.reached() + 1;
        self.requested.raise_to(number);
        number
    }

    /// Returns the queues whose files must still be removed, and the number of the latest request.
    pub(crate) fn all(&self) -> (Vec<(Arc<Queue>, u64)>, u64) {
        let waiting = self.queues.lock();
        (waiting.clone(), self.requested.reached())
    }

    /// Records that the files of the first `count` queues are removed, which completes all requests
    /// up to `number`.
    pub(crate) fn complete(&self, count: usize, number: u64) {
        self.queues.lock().drain(..count);
        self.done.raise_to(number);
    }

    /// Returns a watermark that advances to a request's number once its files are removed.
    pub(crate) fn completed(&self) -> &Watermark {
        &self.done
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_offsets_only_increase_and_round_trip() {
        let mut deleted = Deleted::default();
        for (topic, queue_id, first) in [("T", 0, 5), ("T", 0, 3), ("T", 10, 1), ("U", 0, 0)] {
            deleted.raise(topic, queue_id, first);
        }
        assert_eq!(deleted.all().collect::<Vec<_>>(), [("T", 0, 5), ("T", 10, 1)]);
        assert_eq!((deleted.first("T", 0), deleted.first("T", 1)), (5, 0));
        let text = deleted.encode();
        assert_eq!(text, br#"{"topics":{"T":{"0":5,"10":1},"U":{"0":0}}}"#);
        assert_eq!(serde_json::from_slice::<Deleted>(&text).ok(), Some(deleted));
    }
}

//! The table of all queues in a store, keyed by topic and queue id.

use std::collections::BTreeMap;
use std::hash::{BuildHasherDefault, DefaultHasher};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use indexmap::IndexMap;
use runtime::Disk;
use runtime::sync::{Mutex, RwLock, Watermark};

use super::clean::ExpiredTo;
use super::open_files::OpenFiles;
use super::queue::{Common, Queue};
use super::stale::StaleQueues;
use super::summary::MessageTime;
use crate::config::StoreConfig;
use crate::layout::Layout;
use crate::segment_set::FileError;

/// The topics in insertion order. This is a hash map because a tree lookup among 20,000 topics
/// compares about fifteen names, each a memory access. The hasher is unkeyed, because a random key
/// would be nondeterministic.
type Topics = IndexMap<Arc<str>, BTreeMap<u32, Arc<Queue>>, BuildHasherDefault<DefaultHasher>>;

/// The result of a search for [`Queues::used_before`].
struct UsedQueues {
    queues: Vec<Arc<Queue>>,
    /// No other queue has used an offset before this log offset.
    valid_to: u64,
    /// The value of [`Common::start_changes`] before the search.
    start_changes: u64,
}

/// The queues of a store.
pub(crate) struct Queues {
    common: Arc<Common>,
    topics: RwLock<Topics>,
    /// The queues whose entries, file names or zeroed ranges may not be durable. Each appears at
    /// most once.
    dirty: Mutex<Vec<Arc<Queue>>>,
    /// The queues that may have messages after the checkpoint. Each appears at most once.
    active: Mutex<Vec<Arc<Queue>>>,
    /// If more queues than this are dirty, the whole file system is synced instead.
    syncs_max: u64,
    /// Retention repeats that search several times for each segment.
    used: Mutex<Option<UsedQueues>>,
}

impl Queues {
    /// Creates an empty table.
    pub(crate) fn new(disk: Disk, layout: Layout, config: &StoreConfig) -> Self {
        let open_files = OpenFiles::new(disk, config.queue_files_open_max);
        let file_entries = config.queue_segment_entries;
        Self {
            common: Arc::new(Common {
                open_files,
                layout,
                file_entries,
                buffered: AtomicU64::new(0),
                stale: StaleQueues::default(),
                wants_checkpoint: false.into(),
                start_changes: AtomicU64::new(0),
                has_unsaved_starts: false.into(),
            }),
            topics: RwLock::default(),
            dirty: Mutex::default(),
            active: Mutex::default(),
            used: Mutex::default(),
            syncs_max: config.queue_syncs_max,
        }
    }

    /// Returns the queue if it exists. Does not allocate.
    pub(crate) fn find(&self, topic: &str, queue_id: u32) -> Option<Arc<Queue>> {
        self.topics.read().get(topic)?.get(&queue_id).cloned()
    }

    /// Returns the queue, creating an empty one if necessary. Nothing is written to disk before its
    /// first message.
    pub(crate) fn get(&self, topic: &str, queue_id: u32) -> Arc<Queue> {
        if let Some(queue) = self.find(topic, queue_id) {
            return queue;
        }
        let mut topics = self.topics.write();
        // The queues of a topic share its name.
        let topic: Arc<str> = match topics.get_key_value(topic) {
            Some((topic, _)) => topic.clone(),
            None => topic.into(),
        };
        let queues = topics.entry(topic.clone()).or_default();
        let make = || Arc::new(Queue::new(self.common.clone(), topic, queue_id));
        queues.entry(queue_id).or_insert_with(make).clone()
    }

    /// Returns the queues of `topic`, each paired with an offset of 0 for the caller to fill in.
    pub(crate) fn of_topic(&self, topic: &str) -> Vec<(Arc<Queue>, u64)> {
        let topics = self.topics.read();
        let queues = topics.get(topic).into_iter().flat_map(BTreeMap::values);
        queues.map(|queue| (queue.clone(), 0)).collect()
    }

    /// Returns all queues, ordered by topic and queue id.
    pub(crate) fn all(&self) -> Vec<Arc<Queue>> {
        let topics = self.topics.read();
        let mut topics: Vec<_> = topics.iter().collect();
        topics.sort_unstable_by_key(|(topic, _)| *topic);
        topics.into_iter().flat_map(|(_, queues)| queues.values()).cloned().collect()
    }

    /// Returns the queues that may have used an offset before the log offset `position`, in the order
    /// of their topics' creation. Reads no file.
    pub(crate) fn used_before(&self, position: u64) -> Vec<Arc<Queue>> {
        let start_changes = self.common.start_changes.load(Ordering::Acquire);
        let last = self.used.lock().take();
        let last =
            last.filter(|last| last.start_changes == start_changes && position <= last.valid_to);
        let mut used = last.unwrap_or_else(|| {
            let queues = self.topics.read().values().flat_map(BTreeMap::values).cloned().collect();
            UsedQueues { queues, valid_to: u64::MAX, start_changes }
        });
        used.queues.retain(|queue| {
            let unused_to = queue.unused_to().filter(|offset| *offset >= position);
            used.valid_to = used.valid_to.min(unused_to.unwrap_or(u64::MAX));
            unused_to.is_none()
        });
        runtime::sim_assert!(
            self.all().iter().filter(|queue| queue.unused_to() < Some(position)).count()
                == used.queues.len(),
            "retention missed a queue that starts before {position}"
        );
        let queues = used.queues.clone();
        *self.used.lock() = Some(used);
        queues
    }

    /// Returns the number of entries that are buffered but not written yet.
    pub(crate) fn buffered(&self) -> u64 {
        self.common.buffered.load(Ordering::Relaxed)
    }

    /// Returns true if a queue has requested a checkpoint since the last call.
    pub(crate) fn take_checkpoint_request(&self) -> bool {
        self.common.wants_checkpoint.swap(false, Ordering::Relaxed)
    }

    /// Records whether the last attempt to save the expired offsets has failed.
    pub(crate) fn set_unsaved_starts(&self, are_unsaved: bool) {
        self.common.has_unsaved_starts.store(are_unsaved, Ordering::Relaxed);
    }

    /// Returns the number of open queue files.
    pub(crate) fn files_open(&self) -> usize {
        self.common.open_files.len()
    }

    /// Marks a queue as needing an fsync, because it was written or its files changed.
    pub(crate) fn note_dirty(&self, queue: &Arc<Queue>) {
        if !queue.set_listed(true) {
            self.dirty.lock().push(queue.clone());
        }
    }

    /// Marks a queue as having a message after the checkpoint. Call this after [`Queue::put`].
    pub(crate) fn note_active(&self, queue: &Arc<Queue>) {
        if !queue.set_active(true) {
            self.active.lock().push(queue.clone());
        }
    }

    /// Returns each queue's newest message, if that is at or after the log offset `position`. Visits
    /// no idle queue, so `position` must not decrease between calls.
    pub(crate) fn newest_from(&self, position: u64) -> Vec<(Arc<Queue>, MessageTime)> {
        let active = std::mem::take(&mut *self.active.lock());
        let mut newest = Vec::new();
        for queue in active {
            // Clear the flag first, so that a concurrent dispatch lists the queue again.
            queue.set_active(false);
            if let Some(message) = queue.newest().filter(|message| message.physical >= position) {
                self.note_active(&queue);
                newest.push((queue, message));
            }
        }
        newest
    }

    /// Calls [`Queue::clean`] on every queue that may have deleted messages. Call it only after the
    /// log has lost a segment.
    ///
    /// # Errors
    /// Returns the first [`FileError`]. The remaining queues are not cleaned.
    pub(crate) async fn clean(
        &self,
        min_physical: u64,
        durable_to: u64,
        expired: ExpiredTo<'_>,
    ) -> Result<(), FileError> {
        for queue in self.used_before(min_physical) {
            queue.clean(min_physical, durable_to, expired).await?;
        }
        Ok(())
    }

    /// Cleans only the queues whose stale last file has since been followed by a new file.
    ///
    /// # Errors
    /// Returns the first [`FileError`]. The next call retries the remaining queues.
    pub(crate) async fn clean_stale(
        &self,
        min_physical: u64,
        durable_to: u64,
        expired: ExpiredTo<'_>,
    ) -> Result<(), FileError> {
        let stale = &self.common.stale;
        let mut left = stale.take();
        while let Some((topic, queue_id)) = left.pop_first() {
            let Some(queue) = self.find(&topic, queue_id) else { continue };
            if let Err(error) = queue.clean(min_physical, durable_to, expired).await {
                stale.keep(&topic, queue_id);
                left.iter().for_each(|(topic, queue_id)| stale.keep(topic, *queue_id));
                return Err(error);
            }
        }
        Ok(())
    }

    /// Returns true if [`Queues::clean_stale`] has a queue to clean.
    pub(crate) fn has_stale(&self) -> bool {
        !self.common.stale.is_empty()
    }

    /// Returns a watermark that advances whenever a queue's stale file becomes removable.
    pub(crate) fn stale(&self) -> &Watermark {
        self.common.stale.noted()
    }

    /// Makes the next sync also cover the writes of earlier processes, to prevent this sequence:
    ///
    /// 1. Recovery zeroes an entry whose record was lost, and the process is killed.
    /// 2. The next recovery reads the zeros from the page cache and writes nothing.
    /// 3. A checkpoint passes the lost record's offset.
    /// 4. The power fails, and the old entry reappears in the range that the checkpoint covers.
    pub(crate) fn require_full_sync(&self) {
        self.common.open_files.require_full_sync();
    }

    /// Makes all entries written before this call durable. Normally fsyncs only the dirty queues.
    /// If there are many, or a dirty file was closed, syncs the whole file system instead.
    ///
    /// # Errors
    /// Returns a fatal error if a sync fails. The error names the queue if it is known.
    pub(crate) async fn sync(&self) -> Result<(), SyncError> {
        let dirty = std::mem::take(&mut *self.dirty.lock());
        // From here on, a write marks its queue as dirty again.
        for queue in &dirty {
            queue.set_listed(false);
        }
        let open_files = &self.common.open_files;
        if dirty.len() as u64 <= self.syncs_max && !open_files.has_closed_dirty() {
            for queue in &dirty {
                let synced = queue.sync().await;
                let name = || format!("{}/{}", queue.topic(), queue.queue_id());
                synced.map_err(|error| SyncError { queue: name(), error })?;
            }
            // If a dirty file was closed before its fsync, the kernel may have forgotten a
            // writeback error.
            if !open_files.has_closed_dirty() {
                return Ok(());
            }
        }
        runtime::sometimes!("all queues are synced at once");
        let confirmed: Vec<_> = dirty.iter().map(|queue| queue.to_sync()).collect();
        open_files.syncing_all();
        let synced = open_files.disk().sync_all().await;
        synced.map_err(|error| SyncError { queue: "all".into(), error })?;
        for (queue, confirmed) in dirty.iter().zip(&confirmed) {
            queue.synced(confirmed);
        }
        Ok(())
    }
}

/// A failed sync of a queue or of the whole file system.
#[derive(Debug, thiserror::Error)]
#[error("failed to fsync ConsumeQueue {queue}: {error}")]
pub(crate) struct SyncError {
    queue: String,
    error: io::Error,
}

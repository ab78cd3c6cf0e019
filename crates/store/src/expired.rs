//! Remembers each queue's next offset at the start of the log, in `expired.json`.
//!
//! The log contains no trace of a queue whose messages have all expired. Without these offsets, a
//! new replica or a rebuilt queue would restart at 0, below the offsets of its consumers.
//!
//! *Invariant:* these offsets and the log together determine every queue's next offset. They are
//! applied only to empty queues, so they never hide a stored message.

use std::io;
use std::ops::Range;

use runtime::Disk;
use serde::{Deserialize, Serialize};

use crate::checked_file::{self, CheckError, Checked};
use crate::commit_log::CommitLog;
use crate::consume_queue::{Queue, Queues};
use crate::deleted::{QueueStarts, entries};
use crate::error::if_exists;
use crate::layout::parent;
use crate::queue_boundary::{is_expired_before, verified_first_at};

/// The queue offsets that the messages before a log offset have used.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ExpiredOffsets {
    /// The log offset.
    pub position: u64,
    /// The offset after each queue's last message before `position`.
    pub topics: QueueStarts,
}

impl ExpiredOffsets {
    /// Creates the offsets of a log that starts at `position`.
    pub fn new(position: u64, topics: QueueStarts) -> Self {
        Self { position, topics }
    }

    /// Returns the first offset of `queue` that has not expired, if these offsets are at `log_start`.
    pub(crate) fn start_of(&self, queue: &Queue, log_start: u64) -> Option<u64> {
        let start = self.topics.get(queue.topic()).and_then(|queues| queues.get(&queue.queue_id()));
        (self.position == log_start).then(|| start.copied().unwrap_or(0))
    }

    fn set(&mut self, topic: &str, queue_id: u32, next: u64) {
        // Every deletion sets all listed queues, so a known topic must not cost an allocation.
        if let Some(queues) = self.topics.get_mut(topic) {
            queues.insert(queue_id, next);
        } else {
            self.topics.entry(topic.to_owned()).or_default().insert(queue_id, next);
        }
    }

    fn checksum(&self) -> io::Result<u32> {
        Ok(crc32fast::hash(&serde_json::to_vec(self)?))
    }

    /// Moves these offsets forward to `position`, which must be dispatched.
    pub(crate) async fn advance(
        &mut self,
        position: u64,
        log: &CommitLog,
        queues: &Queues,
    ) -> io::Result<()> {
        if position <= self.position {
            return Ok(());
        }
        for queue in queues.used_before(position) {
            if let Some(next) = next_offset_at(log, &queue, position).await? {
                self.set(queue.topic(), queue.queue_id(), next);
            }
        }
        self.position = position;
        Ok(())
    }

    /// Returns the queues that have a message at or after `position` with an offset that is listed
    /// as used. The replica that listed the offset does not serve that message.
    pub(crate) async fn conflicts(
        &self,
        log: &CommitLog,
        queues: &Queues,
    ) -> io::Result<Vec<(String, u32)>> {
        let mut conflicts = Vec::new();
        for (topic, queue_id, next) in entries(&self.topics) {
            let Some(queue) = queues.find(topic, queue_id) else { continue };
            let end = next.min(queue.dispatched().reached());
            if end > queue.min_offset()
                && verified_first_at(log, &queue, self.position, end).await? < end
            {
                conflicts.push((topic.to_owned(), queue_id));
            }
        }
        Ok(conflicts)
    }
}

/// The contents of the file.
#[derive(Serialize, Deserialize)]
struct File {
    checksum: u32,
    offsets: ExpiredOffsets,
    /// The offsets that apply once the first segment is deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    next: Option<Box<File>>,
    /// See [`ExpiredTable::is_rebuilt`]. In `next`, it marks the offsets of a replacement log.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    rebuilt: bool,
}

impl File {
    fn of(offsets: &ExpiredOffsets) -> io::Result<Self> {
        let (checksum, offsets) = (offsets.checksum()?, offsets.clone());
        Ok(Self { checksum, offsets, next: None, rebuilt: false })
    }

    fn is_valid(&self) -> bool {
        self.offsets.checksum().ok() == Some(self.checksum)
            && self.next.as_deref().is_none_or(Self::is_valid)
    }

    /// Returns the part of the file that applies to a log that starts at `log_start`.
    fn at(mut self, log_start: u64) -> Self {
        self.next
            .take()
            .filter(|next| !next.rebuilt && next.offsets.position <= log_start)
            .map_or(self, |next| *next)
    }

    /// Returns the offsets of a replacement log that starts at `log_start`. An interrupted startup
    /// may already have moved them out of `next`.
    fn into_replacement(mut self, log_start: u64) -> Option<ExpiredOffsets> {
        let file = self.next.take().map_or(self, |next| *next);
        (file.rebuilt && file.offsets.position == log_start).then_some(file.offsets)
    }
}

/// The expired offsets of an open store.
pub(crate) struct ExpiredTable {
    disk: Disk,
    path: String,
    /// The lock is held during I/O, which serializes changes.
    state: tokio::sync::Mutex<State>,
}

#[derive(Default)]
struct State {
    offsets: ExpiredOffsets,
    /// The offsets after the segment that retention deletes next.
    next: Option<ExpiredOffsets>,
    /// The offsets of the log that is about to replace this log. The file has them instead of `next`.
    replacement: Option<ExpiredOffsets>,
    /// True if the file is outdated.
    is_dirty: bool,
    /// True if the file lacks offsets that the queue files cannot supply either.
    has_adopted: bool,
    is_rebuilt: bool,
}

impl ExpiredTable {
    /// Returns the saved offsets at `log_start`, and true if they must be or have been rebuilt. If the
    /// first segment is gone, rewrites the file, so that recovery notices if that segment returns.
    ///
    /// # Errors
    /// Returns an error if the file exists but cannot be read or rewritten.
    pub(crate) async fn read(
        disk: &Disk,
        path: &str,
        log_start: u64,
    ) -> io::Result<(ExpiredOffsets, bool)> {
        let file = match checked_file::read::<File>(disk, path).await? {
            Checked::Valid(file) if !file.is_valid() => Checked::Corrupt(CheckError::Hash),
            file => file,
        };
        let file =
            file.or_rebuild(path, "the ConsumeQueues and the other replicas supply the offsets");
        let Some(file) = file else { return Ok((ExpiredOffsets::default(), log_start > 0)) };
        let (is_rebuilt, saved_position) = (file.rebuilt, file.offsets.position);
        let offsets = file.at(log_start).offsets;
        if offsets.position != saved_position {
            match Self::replace(disk, path, &offsets, is_rebuilt).await {
                // A full disk must not prevent the startup.
                Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                    tracing::warn!(%error, "failed to save expired.json at startup");
                }
                written => written?,
            }
        }
        Ok((offsets, is_rebuilt))
    }

    /// Replaces the file of a store that is not open yet.
    pub(crate) async fn replace(
        disk: &Disk,
        path: &str,
        offsets: &ExpiredOffsets,
        is_rebuilt: bool,
    ) -> io::Result<()> {
        checked_file::write(disk, path, &File { rebuilt: is_rebuilt, ..File::of(offsets)? }).await
    }

    /// Prepares the file for a new log that starts at `log_start`. Keeps only the offsets from
    /// [`ExpiredTable::save_replacement`], and marks the file as rebuilt like a missing file.
    pub(crate) async fn begin_log(disk: &Disk, path: &str, log_start: u64) -> io::Result<()> {
        let file = checked_file::read::<File>(disk, path).await?;
        let file = file.or_rebuild(path, "the leader supplies the offsets").filter(File::is_valid);
        match file.and_then(|file| file.into_replacement(log_start)) {
            Some(offsets) => Self::replace(disk, path, &offsets, true).await,
            None => {
                if_exists(disk.remove_file(path).await)?;
                disk.sync_dir(parent(path)).await
            }
        }
    }

    /// Continues the empty queues at the result of [`ExpiredTable::read`]. Recovery must have scanned
    /// the log.
    pub(crate) fn open(
        disk: &Disk,
        path: String,
        queues: &Queues,
        (offsets, is_rebuilt): (ExpiredOffsets, bool),
    ) -> Self {
        for (topic, queue_id, next) in entries(&offsets.topics) {
            queues.get(topic, queue_id).continue_at(next);
        }
        let state = tokio::sync::Mutex::new(State { offsets, is_rebuilt, ..State::default() });
        Self { disk: disk.clone(), path, state }
    }

    /// Returns the offsets that were last determined.
    pub(crate) async fn known(&self) -> ExpiredOffsets {
        self.state.lock().await.offsets.clone()
    }

    /// Returns true if the file was missing or outdated, so that it lacks the queues that have no files.
    pub(crate) async fn is_rebuilt(&self) -> bool {
        self.state.lock().await.is_rebuilt
    }

    /// Durably resets [`ExpiredTable::is_rebuilt`].
    pub(crate) async fn clear_rebuilt(&self) -> io::Result<()> {
        let mut state = self.state.lock().await;
        (state.is_rebuilt, state.is_dirty) = (false, true);
        self.write(&mut state).await
    }

    /// Returns the offsets at the current start of the log.
    pub(crate) async fn current(
        &self,
        log: &CommitLog,
        queues: &Queues,
    ) -> io::Result<ExpiredOffsets> {
        let mut state = self.state.lock().await;
        state.advance(log.min_offset(), log, queues).await?;
        let mut offsets = state.offsets.clone();
        // A rebuild can have restored messages whose offsets were assigned twice.
        for (topic, offsets) in &mut offsets.topics {
            for (queue_id, next) in offsets {
                let queue = queues.get(topic, *queue_id);
                if queue.dispatched().reached() > 0 {
                    // At startup, a corrupt entry of an expired message lowers the minimum offset.
                    if is_expired_before(log, &queue, *next).await? {
                        queue.raise_min(*next);
                    }
                    *next = queue.min_offset().min(*next);
                }
            }
        }
        Ok(offsets)
    }

    /// Saves the offsets at the current start of the log. Call this before queue files are removed.
    pub(crate) async fn save(&self, log: &CommitLog, queues: &Queues) -> io::Result<()> {
        let mut state = self.state.lock().await;
        state.advance(log.min_offset(), log, queues).await?;
        self.write(&mut state).await
    }

    /// Saves the offsets at both ends of the first segment, before retention deletes that segment.
    pub(crate) async fn save_around(
        &self,
        segment: Range<u64>,
        log: &CommitLog,
        queues: &Queues,
    ) -> io::Result<()> {
        let mut state = self.state.lock().await;
        state.advance(segment.start, log, queues).await?;
        let mut next = state.offsets.clone();
        next.advance(segment.end, log, queues).await?;
        (state.next, state.is_dirty) = (Some(next), true);
        self.write(&mut state).await
    }

    /// Durably continues the empty queues at the offsets of another replica.
    pub(crate) async fn adopt(
        &self,
        theirs: &QueueStarts,
        log: &CommitLog,
        queues: &Queues,
    ) -> io::Result<()> {
        let mut state = self.state.lock().await;
        for (topic, queue_id, next) in entries(theirs) {
            if log.continue_queue(&queues.get(topic, queue_id), next) {
                runtime::sometimes!("store: an empty queue adopted the offset of another replica");
                state.offsets.set(topic, queue_id, next);
                state.next.iter_mut().for_each(|it| it.set(topic, queue_id, next));
                (state.is_dirty, state.has_adopted) = (true, true);
            }
        }
        // A full disk must not stop a replica that has learned nothing new.
        if state.has_adopted { self.write(&mut state).await } else { Ok(()) }
    }

    /// Durably adds the offsets of a replacement log. Only [`ExpiredTable::begin_log`] applies them.
    pub(crate) async fn save_replacement(&self, offsets: &ExpiredOffsets) -> io::Result<()> {
        let mut state = self.state.lock().await;
        (state.replacement, state.is_dirty) = (Some(offsets.clone()), true);
        self.write(&mut state).await
    }

    async fn write(&self, state: &mut State) -> io::Result<()> {
        if state.is_dirty {
            state.next.take_if(|next| next.position <= state.offsets.position);
            let next = state.replacement.as_ref().or(state.next.as_ref());
            let next = next.map(File::of).transpose()?;
            let next = next.map(|it| Box::new(File { rebuilt: state.replacement.is_some(), ..it }));
            let file = File { next, rebuilt: state.is_rebuilt, ..File::of(&state.offsets)? };
            checked_file::write(&self.disk, &self.path, &file).await?;
            (state.is_dirty, state.has_adopted) = (false, false);
        }
        Ok(())
    }
}

impl State {
    /// Reads the offsets at `log_start` from the queues, unless they are known.
    async fn advance(
        &mut self,
        log_start: u64,
        log: &CommitLog,
        queues: &Queues,
    ) -> io::Result<()> {
        if self.offsets.position == log_start {
            return Ok(());
        }
        for queue in queues.used_before(log_start) {
            // The offsets in `next` were verified while their records still existed.
            let verified = self.next.as_ref().and_then(|next| next.start_of(&queue, log_start));
            let next = match verified {
                Some(0) => None,
                Some(start) if start <= queue.end() => Some(start),
                _ => next_offset_at(log, &queue, log_start).await?,
            };
            if let Some(next) = next {
                self.offsets.set(queue.topic(), queue.queue_id(), next);
                queue.raise_min(next);
            }
        }
        (self.offsets.position, self.is_dirty) = (log_start, true);
        Ok(())
    }
}

/// Returns the offset after the queue's last entry before `log_start`, if its files determine that
/// offset. The minimum offset would not do, because it also passes deleted and corrupt records.
async fn next_offset_at(log: &CommitLog, queue: &Queue, log_start: u64) -> io::Result<Option<u64>> {
    let end = queue.end();
    if queue.has_no_files() || queue.min_offset() > end {
        return Ok(None);
    }
    let next = verified_first_at(log, queue, log_start, end).await?;
    let Some(last) = next.checked_sub(1) else { return Ok(None) };
    let last = queue.physical_at(last).await?;
    Ok(last.is_some_and(|physical| physical < log_start).then_some(next))
}

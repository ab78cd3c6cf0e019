//! Keeps delayed messages beyond the log's retention time. Before a segment is deleted, its pending
//! delayed messages are appended to the log again.

use std::io::ErrorKind;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use message::record::View;
use message::{property, topic};
use runtime::sync::{Either, race, yield_now};

use super::task::Cleaner;
use crate::commit_log::{Append, Appender, BadRecord, valid_record_at};
use crate::consume_queue::QueueHandle;
use crate::delay::{DelayIndex, Entry, Hold, SaveError};
use crate::error::AppendError;

/// The maximum number of messages copied per acquisition of the append lock.
const COPIED_AT_ONCE: usize = 256;
/// The maximum time to wait for the next segment, for dispatch, or for an in-flight delivery.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// The polling interval for a message whose delivery is in flight.
const PAUSE_WHILE_BUSY: Duration = Duration::from_millis(10);
/// The maximum time that a read error on a delayed message can block the deletion of its segment.
/// Without this limit the disk would fill up.
const UNREADABLE_MAX: Duration = Duration::from_secs(3_600);
/// The error when a truncation has released the holds and may have removed the copies.
const TRUNCATED: &str = "the CommitLog was truncated while delayed messages were being copied";

/// Delayed messages whose delivery is suspended while they are copied. Dropping this releases the
/// messages that were not copied.
struct Held<'a> {
    index: &'a DelayIndex,
    entries: Vec<Entry>,
    /// The number of log truncations before the first hold.
    truncations: u64,
}

impl Held<'_> {
    /// Marks the first `count` messages as copied. Dispatching their copies releases the holds.
    fn copied(&mut self, count: usize) {
        self.entries.drain(..count);
    }
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        self.entries.iter().for_each(|entry| self.index.release(entry));
    }
}

impl Cleaner {
    /// Returns true if unreleased segments before `first` are missing, and retention must wait for their
    /// return. A leader also waits on a full disk, because its release applies to every replica.
    fn awaits_missing_segments(&self, first: u64) -> bool {
        let lacks_space = self.lacks_space();
        self.is_trimmed()
            && self.accepted_loss() < first
            && (self.leader().is_some() || !lacks_space)
    }

    /// Re-appends the pending delayed messages whose records are in `range` of the log. Each copy
    /// keeps its due time and refers to the original record, which is marked done when the copy is
    /// dispatched. On return the copies are durable and recovery no longer needs the range.
    ///
    /// # Errors
    /// Returns the reason why the segment cannot be deleted yet.
    pub(super) async fn copy_pending_delayed(&self, range: Range<u64>) -> Result<(), String> {
        if self.awaits_missing_segments(range.start) {
            return Err("its release would discard the delayed messages of the missing segments \
                        before it; see `hotfire cluster check`"
                .into());
        }
        let index = self.delays.index();
        if self.delays.saved_to() >= range.end && index.is_empty() {
            return Ok(());
        }
        let queue = QueueHandle::new(self.queues.get(topic::TIMER, 0));
        let (mut scan, mut busy) = (index.scan(), Vec::new());
        let truncations = self.log.truncations.reached();
        let mut held = Held { index, entries: Vec::new(), truncations };
        let (mut copied, mut end) = (0, 0);
        for read in 1_u64.. {
            let entry = scan.next().await.map_err(|error| {
                index.unreadable(&error);
                format!("failed to read the delay index: {error}")
            })?;
            let is_last = entry.is_none();
            if let Some(entry) = entry.filter(|entry| range.contains(&entry.physical)) {
                match index.hold(&entry) {
                    Hold::Held => held.entries.push(entry),
                    Hold::Busy => busy.push(entry),
                    Hold::Gone => {}
                }
            }
            if held.entries.len() == COPIED_AT_ONCE || is_last {
                copied += held.entries.len();
                end = self.copy(&queue, &mut held).await?.max(end);
            }
            if is_last {
                break;
            }
            if read.is_multiple_of(COPIED_AT_ONCE as u64) {
                yield_now().await;
            }
        }
        // Wait for the messages that were busy. Each is either delivered or becomes pending again.
        let deadline = self.clock.monotonic() + WAIT_MAX;
        while let Some(entry) = busy.pop() {
            match index.hold(&entry) {
                Hold::Held => {
                    held.entries.push(entry);
                    copied += 1;
                    end = self.copy(&queue, &mut held).await?.max(end);
                }
                Hold::Gone => {}
                Hold::Busy if self.clock.monotonic() >= deadline => {
                    return Err("a delayed message in the segment is being delivered".into());
                }
                Hold::Busy => {
                    busy.push(entry);
                    self.clock.sleep(PAUSE_WHILE_BUSY).await;
                }
            }
        }
        if copied > 0 {
            tracing::info!(
                copied,
                base = range.start,
                "copied pending delayed messages out of a segment before deleting it"
            );
            runtime::sometimes!("store: a waiting message outlived its segment");
            self.log.flush_wanted.raise_to(end);
            let truncated = self.log.truncations.wait(truncations + 1);
            match race(truncated, self.log.flushed.wait(end)).await {
                Either::Left(_) => return Err(TRUNCATED.into()),
                Either::Right(flushed) => flushed.map_err(|closed| closed.to_string())?,
            }
            let dispatched = self.clock.timeout(WAIT_MAX, self.published.wait(end)).await;
            dispatched
                .map_err(|_| "timed out waiting for the copied delayed messages to be dispatched")?
                .map_err(|closed| closed.to_string())?;
        }
        self.check_not_truncated(&held)?;
        self.state.unreadable_since.store(0, Ordering::Relaxed);
        match self.delays.save().await {
            Ok(Some(saved)) if saved.position >= range.end => Ok(()),
            Ok(_) => Err("the delay index is not complete yet".into()),
            // Recovery can continue from the previous save, if the later records are durable.
            Err(SaveError::Disk(error))
                if error.kind() == ErrorKind::StorageFull
                    && self.delays.saved_to() >= range.end
                    && index.is_complete()
                    && !index.is_corrupt() =>
            {
                self.log.flush_appended().await.map_err(|closed| closed.to_string())?;
                Ok(self.check_not_truncated(&held)?)
            }
            Err(error) => Err(error.to_string()),
        }
    }

    /// Appends copies of the held messages. Returns the end offset of the last copy.
    async fn copy(&self, queue: &QueueHandle, held: &mut Held<'_>) -> Result<u64, String> {
        if !held.entries.is_empty() && held.index.is_catching_up() {
            return Err("the delay index is still being recovered".into());
        }
        if !held.entries.is_empty() {
            self.begin_move().await?;
        }
        let mut records = Vec::with_capacity(held.entries.len());
        let mut corrupt = Held { entries: Vec::new(), ..*held };
        for entry in &held.entries {
            let segment = self.log.segments.find(entry.physical);
            if segment.as_ref().is_none_or(|it| valid_record_at(it, entry.physical).is_err()) {
                // The second read below reports an error that remains after the repair attempt.
                let _ = self.log.examine(entry.physical).await;
                if self.log.awaits_repair(entry.physical..entry.physical + 1) {
                    return Err("a corrupt delayed message in the segment awaits a repair".into());
                }
            }
            match segment.map(|segment| valid_record_at(&segment, entry.physical)) {
                Some(Ok(record)) => records.push((*entry, record)),
                Some(Err(BadRecord::Disk(error))) if !self.gives_up_reading() => {
                    return Err(format!(
                        "failed to read a delayed message in the segment: {error}"
                    ));
                }
                // Skip the unreadable message, which could not have been delivered either.
                _ => {
                    tracing::error!(
                        offset = entry.physical,
                        "a delayed message is unreadable and will be deleted with its segment"
                    );
                    corrupt.entries.push(*entry);
                }
            }
        }
        held.entries.retain(|entry| !corrupt.entries.contains(entry));
        drop(corrupt);
        let mut end = 0;
        while !held.entries.is_empty() {
            self.check_not_truncated(held)?;
            let (appended, copied) = self.append_from(queue, &records, &mut end);
            if copied > 0 {
                self.record_move();
            }
            held.copied(copied);
            records.drain(..copied);
            match appended {
                Ok(()) => {}
                Err(AppendError::SegmentNotReady) => {
                    let ready = self.clock.timeout(WAIT_MAX, self.log.segment_ready()).await;
                    let ready = ready
                        .map_err(|_| "timed out waiting for space to copy delayed messages")?;
                    ready.map_err(|closed| closed.to_string())?;
                }
                Err(AppendError::IsCopy) => {
                    return Err(
                        "only the leader can move the segment's pending delayed messages; \
                                free disk space if this replica is full"
                            .into(),
                    );
                }
                Err(error) => return Err(error.to_string()),
            }
        }
        Ok(end)
    }

    /// Returns an error if the log was truncated since `held` was created.
    fn check_not_truncated(&self, held: &Held<'_>) -> Result<(), &'static str> {
        if self.log.truncations.reached() == held.truncations { Ok(()) } else { Err(TRUNCATED) }
    }

    /// Returns true if a read error has blocked segment deletion for more than [`UNREADABLE_MAX`].
    fn gives_up_reading(&self) -> bool {
        let now_ms = self.clock.monotonic().0.as_millis() as u64;
        let since = &self.state.unreadable_since;
        let first = since.compare_exchange(0, now_ms.max(1), Ordering::Relaxed, Ordering::Relaxed);
        first.is_err_and(|first_ms| now_ms - first_ms > UNREADABLE_MAX.as_millis() as u64)
    }

    /// Appends copies under one acquisition of the append lock. Returns the outcome and the number
    /// of messages handled. A message that the router drops is released without a copy.
    fn append_from(
        &self,
        queue: &QueueHandle,
        records: &[(Entry, Bytes)],
        end: &mut u64,
    ) -> (Result<(), AppendError>, usize) {
        // Bypass flow control, because these appends are what allows a full disk to be freed.
        let mut appender = self.log.appender_for_cleaning();
        for (at, (entry, record)) in records.iter().enumerate() {
            if self.delays.index().router().drops(record) {
                self.delays.index().release(entry);
                continue;
            }
            match append_copy(&mut appender, queue, entry, record) {
                Ok(copy_end) => *end = copy_end,
                Err(error) => return (Err(error), at),
            }
        }
        (Ok(()), records.len())
    }
}

/// Appends a copy of one delayed message. Returns the copy's end offset.
fn append_copy(
    appender: &mut Appender<'_>,
    queue: &QueueHandle,
    entry: &Entry,
    record: &Bytes,
) -> Result<u64, AppendError> {
    // This cannot fail, because the record was validated when it was read.
    let Ok(view) = View::parse(record) else { return Err(AppendError::ZeroByte) };
    // Add the due time only if it is missing. Otherwise the properties of a message that is delayed
    // for years would grow with every copy.
    let known = view.property(property::TIMER_OUT_MS).unwrap_or_default();
    let due = match known == entry.due_ms.to_string().as_bytes() {
        true => String::new(),
        false => format!("\x02{}\x01{}", property::TIMER_OUT_MS, entry.due_ms),
    };
    let properties = &[view.properties, due.as_bytes()];
    let copy = appender.append(&Append { properties, ..entry.copy(&view, queue) })?;
    Ok(copy.end)
}

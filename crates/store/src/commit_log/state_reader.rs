//! Reads the visible state records in log order: first from disk, and then from the state feed.

use std::io;
use std::sync::Arc;

use message::record::View;
use runtime::Boxed;
use runtime::sync::{Closed, yield_now};

use super::log::CommitLog;
use super::read::{BadRecord, Found, next_at};
use super::scan::next_valid_offset;
use super::state_feed::{StateEntry, is_state_record};

/// The number of bytes loaded at a time and scanned between yields.
const LOAD_LEN: u64 = 1 << 20;

/// A cursor over the visible state records of a store. It stays valid across role changes.
pub struct StateReader {
    log: Arc<CommitLog>,
    /// The number that identifies this reader in the state feed.
    number: u64,
    position: u64,
    loaded_to: u64,
}

impl StateReader {
    /// Creates a reader that starts at `from` and replaces the log's previous reader.
    pub(crate) fn new(log: Arc<CommitLog>, from: u64) -> Self {
        let tail = log.locked();
        let number = log.state_feed.subscribe(tail.end);
        drop(tail);
        *log.repairs.state_reader_at.lock() = None;
        Self { log, number, position: from, loaded_to: from }
    }

    /// Returns the log offset below which all entries have been returned.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Returns the next visible entry, or `None` once [`StateReader::position`] has reached the
    /// visible end of the log, or a corrupt range that another voter may supply. A range that retention
    /// has deleted counts as corrupt. Cancel safe.
    ///
    /// # Errors
    /// Returns an error if a read fails, in which case the call can be retried, or if this reader
    /// has been replaced.
    pub async fn next(&mut self) -> io::Result<Option<StateEntry>> {
        loop {
            // Read `visible` first, because an entry is queued before it becomes visible.
            let visible = self.log.visible().reached();
            let limit = {
                let mut queued = self.log.state_feed.locked();
                if queued.reader != Some(self.number) {
                    return Err(io::Error::other("the state reader has been replaced"));
                }
                let limit = queued.live_from.min(visible);
                if self.position >= limit {
                    while let Some((end, entry)) =
                        queued.entries.pop_front_if(|(end, _)| *end <= visible)
                    {
                        if end > self.position {
                            runtime::sim_check!(
                                self.log.check_feed_entry(self.position..end, &entry)
                            );
                            self.position = end;
                            return Ok(Some(entry));
                        }
                    }
                    runtime::sim_check!(self.log.check_no_state_record(self.position..visible));
                    self.position = self.position.max(visible);
                    return Ok(None);
                }
                limit
            };
            runtime::sim_assert!(
                limit <= self.log.visible().reached(),
                "a replay reads invisible records"
            );
            if let Some(entry) = self.replay(limit).await? {
                return Ok(Some(entry));
            }
            if self.position < limit {
                *self.log.repairs.state_reader_at.lock() = Some(self.position);
                return Ok(None);
            }
        }
    }

    /// Returns a future that resolves when [`StateReader::next`] may make progress, or when this
    /// reader is replaced or dropped. Newly appended messages do not resolve it. The future returns
    /// [`Closed`] if the store fails or shuts down.
    pub fn wait(&self) -> Boxed<'static, Result<(), Closed>> {
        let (log, number, position) = (self.log.clone(), self.number, self.position);
        Box::pin(async move {
            let feed = &log.state_feed;
            loop {
                let changed = feed.changes.wait(feed.changes.reached() + 1);
                let quarantine = log.quarantine.changes();
                let repaired = quarantine.wait(quarantine.reached() + 1);
                let is_blocked = log.awaits_repair(position..position + 1);
                let target = {
                    let queued = feed.locked();
                    if queued.reader != Some(number) {
                        return Ok(());
                    }
                    match position < queued.live_from {
                        true if is_blocked => u64::MAX,
                        true => position + 1,
                        false => queued.entries.front().map_or(u64::MAX, |(end, _)| *end),
                    }
                };
                tokio::select! {
                    biased;
                    reached = log.visible().wait(target) => return reached,
                    changed = changed => changed?,
                    repaired = repaired, if is_blocked => repaired?,
                }
            }
        })
    }

    /// Scans the log on disk and returns the first entry before `limit`. Stops at a range that awaits
    /// a repair. Unlike [`StateReader::next`], this also returns records that are not visible.
    ///
    /// # Errors
    /// Returns an error if a read fails.
    pub async fn replay(&mut self, limit: u64) -> io::Result<Option<StateEntry>> {
        let log = self.log.clone();
        let mut examined = None;
        while self.position < limit {
            let at = self.position;
            if let Some(to) = log.quarantine.end_of(at) {
                if log.awaits_repair(at..at + 1) {
                    break;
                }
                if log.quarantine.end_of(at).is_none() {
                    // Another thread has just completed the repair.
                    continue;
                }
                return Ok(Some(self.skip_to(to.min(limit))));
            }
            let Some(segment) = log.segments.find(at) else {
                let next = log.segments.all().iter().map(|it| it.base).find(|base| *base > at);
                return Ok(Some(self.skip_to(next.map_or(limit, |base| base.min(limit)))));
            };
            if at >= self.loaded_to {
                let to = (at + LOAD_LEN).min(segment.end());
                if !segment.is_loaded(at..to) {
                    segment.load(at..to).await;
                }
                self.loaded_to = to;
                yield_now().await;
            }
            match next_at(&segment, at) {
                Ok(Found::SegmentEnd) => self.position = segment.end().min(limit),
                Ok(Found::Record(record)) => {
                    self.position += record.len() as u64;
                    if let Some(view) = View::parse(&record).ok().filter(is_state_record) {
                        return Ok(Some(StateEntry::of(&view)));
                    }
                }
                // The examination may repair or quarantine the record, so read it again afterwards.
                Err(_) if examined.replace(at) != Some(at) => {
                    log.examine(at).await?;
                }
                Err(BadRecord::Disk(error)) => return Err(error),
                Err(_) => {
                    let to = next_valid_offset(&log.segments, at + 1, limit)?;
                    return Ok(Some(self.skip_to(to)));
                }
            }
        }
        Ok(None)
    }

    /// Advances to `to` and returns the skipped range as a corrupt entry.
    fn skip_to(&mut self, to: u64) -> StateEntry {
        runtime::sim_assert!(to > self.position, "the state reader skipped backwards to {to}");
        StateEntry::Corrupt(std::mem::replace(&mut self.position, to)..to)
    }
}

impl Drop for StateReader {
    fn drop(&mut self) {
        self.log.state_feed.unsubscribe(self.number);
    }
}

//! Truncates the tail of an open log, so that a diverged replica does not need a restart.
//!
//! *Invariant:* only records that were never visible are truncated. The queue files, the indexes
//! and the checkpoint therefore do not refer to them.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use message::record::View;
use runtime::sync::yield_now;

use super::append::has_queue_offset;
use super::log::CommitLog;
use super::read::{Found, next_at};
use crate::consume_queue::Queues;
use crate::removal::zero_uncommitted;
use crate::segment_set::Segment;

/// The maximum number of bytes that are truncated without a restart.
const TRUNCATED_MAX: u64 = 64 << 20;
/// The number of bytes read between yields.
const STEP_LEN: u64 = 1 << 20;

/// The first truncated queue offset of each affected queue, by topic and queue id.
type FirstOffsets = BTreeMap<(String, u32), u64>;

impl CommitLog {
    /// Truncates the log at `to`. No tenure may be active, and the plan file must be durable.
    /// Returns false, without changing the log, if the truncation requires a restart.
    ///
    /// # Errors
    /// Returns an error if the tail cannot be zeroed, which fails the store permanently.
    pub(crate) async fn truncate(&self, queues: &Queues, to: u64) -> io::Result<bool> {
        let (segment, end) = {
            let tail = self.locked();
            (tail.segment.clone(), tail.end)
        };
        let is_possible = to >= self.visible().reached().max(self.opened_at)
            && to > segment.base
            && end.checked_sub(to).is_some_and(|len| len <= TRUNCATED_MAX)
            && self.config.pool_in_use().is_none()
            && self.config.ring_len == 0
            && self.quarantine.all().iter().all(|range| range.to <= to);
        // After this flush the flush task is idle, so it cannot raise `flushed` past the new end.
        if !is_possible || self.flush_appended().await.is_err() {
            return Ok(false);
        }
        let Some(first_offsets) = first_offsets(&segment, to..end).await else { return Ok(false) };
        crate::guard!(self.tenure().has_ended(), "the log was truncated during a role");
        crate::guard!(self.visible().reached() <= to, "visible records after {to} were truncated");
        runtime::sim_assert!(self.peek_end() == end, "the log grew during its truncation");
        runtime::sim_assert!(self.flushed.reached() >= end, "a flush can overlap the truncation");
        if let Err(error) = zero_uncommitted(&segment, to..end).await {
            let cause = format!("failed to truncate the CommitLog at offset {to}: {error}");
            return Err(io::Error::other(self.poison(&cause)));
        }
        let mut tail = self.locked();
        for ((topic, queue_id), first) in first_offsets {
            queues.get(&topic, queue_id).rewind_to(first);
        }
        tail.end = to;
        self.appended.rewind_to(to);
        self.flushed.rewind_to(to);
        self.flush_wanted.rewind_to(to);
        self.state_feed.truncate(to);
        self.tenure().found_to.rewind_to(to);
        self.truncations.raise_to(self.truncations.reached() + 1);
        Ok(true)
    }
}

/// Returns the first queue offset of each queue in `range`, or `None` if a record is unreadable.
async fn first_offsets(segment: &Segment, range: Range<u64>) -> Option<FirstOffsets> {
    let mut offsets = FirstOffsets::new();
    let (mut at, mut loaded_to) = (range.start, range.start);
    while at < range.end {
        if at >= loaded_to {
            loaded_to = range.end.min(at + STEP_LEN);
            segment.load(at..loaded_to).await;
            yield_now().await;
        }
        let Ok(Found::Record(record)) = next_at(segment, at) else { return None };
        let view = View::parse(&record).ok()?;
        if has_queue_offset(view.sys_flag) {
            offsets.entry((view.topic.to_owned(), view.queue_id)).or_insert(view.queue_offset.0);
        }
        at += record.len() as u64;
    }
    Some(offsets)
}

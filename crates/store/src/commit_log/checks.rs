//! The simulator-only checks of the CommitLog. They have no side effects, so they neither write
//! deferred records nor read through the fault injector.

use std::ops::Range;

use bytes::Bytes;
use message::record::{Checksum, View};
use runtime::sim_assert;

use super::append::has_queue_offset;
use super::log::CommitLog;
use super::state_feed::{StateEntry, is_state_record};
use crate::config::FlushMode;
use crate::consume_queue::Queues;

/// The maximum number of bytes that one check reads.
const PEEK_LEN_MAX: u64 = 64 << 10;

impl CommitLog {
    /// Returns the end of the log, including deferred records.
    pub(crate) fn peek_end(&self) -> u64 {
        self.tail.lock().end
    }

    /// Returns a prefix of `range` from one segment, unless a fault has affected that segment.
    pub(crate) fn peek(&self, range: Range<u64>) -> Option<Bytes> {
        let segment = self.segments.find(range.start)?;
        let end = range.end.clamp(range.start, segment.end().min(range.start + PEEK_LEN_MAX));
        segment.file.peek(range.start - segment.base..end - segment.base)
    }

    /// Returns true if no segment is known to be corrupt.
    pub(crate) fn is_intact(&self) -> bool {
        self.quarantine.all().is_empty()
            && self.segments.all().iter().all(|it| it.file.peek(0..0).is_some())
    }

    /// Returns false if the simulated disk has a write in `range` that a power loss could undo.
    pub(crate) fn is_on_device(&self, range: Range<u64>) -> bool {
        self.segments.within(range.clone()).iter().all(|it| {
            let own = range.start.saturating_sub(it.base)..range.end.min(it.end()) - it.base;
            it.file.is_durable(own) != Some(false)
        })
    }

    /// Returns the offset of the first valid record in a prefix of `range` that `matches`.
    fn peek_find(&self, range: Range<u64>, matches: impl Fn(&View<'_>) -> bool) -> Option<u64> {
        let (bytes, mut at) = (self.peek(range.clone())?, 0);
        loop {
            let (rest, offset) = (bytes.get(at..)?, range.start + at as u64);
            let view = View::parse(rest).ok().filter(|it| it.physical_offset.0 == offset)?;
            if matches(&view) && view.checksum(rest) != Checksum::Mismatch {
                return Some(offset);
            }
            at += view.store_size as usize;
        }
    }

    /// Checks the order of the watermarks. The caller must not have locked the tail or the tenure.
    pub(crate) fn check_watermarks(&self) {
        let (flushed, written) = (self.flushed.reached(), self.committed.reached());
        let (appended, visible) = (self.appended.reached(), self.visible().reached());
        sim_assert!(flushed <= written, "the log is flushed to {flushed} but written to {written}");
        sim_assert!(written <= appended, "the log is written to {written} but ends at {appended}");
        sim_assert!(appended <= self.peek_end(), "the appended offset is beyond the log's tail");
        sim_assert!(visible <= written, "the log is visible to {visible} but written to {written}");
        sim_assert!(
            self.config.flush != FlushMode::Sync || visible <= flushed,
            "SYNC_FLUSH made {visible} visible although the log is flushed to {flushed}"
        );
        let acknowledgeable = self.tenure().acknowledgeable.as_ref().map_or(0, |it| it.reached());
        sim_assert!(
            acknowledgeable <= visible,
            "the role's commit point {acknowledgeable} is not visible"
        );
    }

    /// Checks that the state reader may skip `range`.
    pub(super) fn check_no_state_record(&self, range: Range<u64>) {
        let skipped = self.peek_find(range, is_state_record);
        sim_assert!(skipped.is_none(), "the state record at {skipped:?} was skipped");
    }

    /// Checks that an entry from the state feed is the only state record in `range`.
    pub(super) fn check_feed_entry(&self, range: Range<u64>, entry: &StateEntry) {
        sim_assert!(range.end <= self.visible().reached(), "an invisible state record was read");
        let StateEntry::Record { offset, .. } = *entry else { return };
        self.check_no_state_record(range.start..offset);
        let bytes = self.peek(offset..range.end).filter(|_| range.end - offset <= PEEK_LEN_MAX);
        sim_assert!(
            bytes.is_none_or(|it| View::parse(&it).is_ok_and(|it| StateEntry::of(&it) == *entry)),
            "the state feed differs from the log at offset {offset}"
        );
    }

    /// Checks that no bytes after the end of the log can reappear as records.
    pub(crate) fn check_tail_is_zeroed(&self) {
        let end = self.peek_end();
        sim_assert!(
            self.peek(end..end + (16 << 10)).is_none_or(|it| it.iter().all(|byte| *byte == 0)),
            "stale bytes follow the end of the log at {end}"
        );
        sim_assert!(self.is_on_device(end..u64::MAX), "the truncation at {end} is not durable");
    }

    /// Checks the log and the queues after recovery or a role change. Dispatch has reached
    /// `dispatched`.
    pub(crate) fn check_role_start(&self, queues: &Queues, dispatched: u64) {
        self.check_watermarks();
        let end = self.peek_end();
        sim_assert!(dispatched <= end, "dispatch is at {dispatched}, but the log ends at {end}");
        sim_assert!(self.min_offset() <= end, "the log starts after its end {end}");
        sim_assert!(
            self.tenure().found_to.reached() == end,
            "a role did not start at the log's end"
        );
        sim_assert!(
            self.quarantine.all().iter().all(|range| range.to <= end),
            "a quarantined range would hide the records appended after {end}"
        );
        let feed = self.state_feed.locked();
        sim_assert!(feed.live_from <= end, "the state feed starts after the log's end {end}");
        sim_assert!(
            feed.entries.iter().all(|(to, _)| *to <= end),
            "the state feed contains a record after the log's end {end}"
        );
        let is_unassigned = |view: &View<'_>| {
            let queue = queues.find(view.topic, view.queue_id).filter(|it| it.is_storable());
            let offset = view.queue_offset.0;
            has_queue_offset(view.sys_flag)
                && queue.is_some_and(|it| {
                    it.next_offset() <= offset && !it.is_implausible_offset(offset)
                })
        };
        let reused = self.peek_find(dispatched..end, is_unassigned).filter(|_| self.is_intact());
        sim_assert!(
            reused.is_none(),
            "the queue offset of the record at {reused:?} would be reused"
        );
    }

    /// Checks that each queue knows its end before the log accepts messages.
    pub(crate) fn check_queue_ends(&self, queues: &Queues, dispatched: u64) {
        let (is_dispatched, is_intact) = (dispatched >= self.peek_end(), self.is_intact());
        for queue in queues.all() {
            let (topic, id, next) = (queue.topic(), queue.queue_id(), queue.next_offset());
            let (visible, found) = (queue.dispatched().reached(), queue.found_end());
            sim_assert!(
                is_dispatched || visible.max(found) >= next,
                "{topic}/{id} appears complete at {visible}, but has messages up to {next}"
            );
            sim_assert!(found <= next, "{topic}/{id} waits for offset {found}, but ends at {next}");
            sim_assert!(!is_intact || visible <= next, "{topic}/{id} would reuse offset {next}");
        }
    }
}

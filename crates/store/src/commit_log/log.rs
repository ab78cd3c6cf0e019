//! The CommitLog's state: its segments, its tail, and the watermarks behind the durability
//! guarantees.
//!
//! *Invariant:* `flushed ≤ committed ≤ appended`, and each is the end of a record, the start of a
//! segment, or 0. Bytes below `appended` are never changed, except to repair corruption or to
//! truncate records that were never visible.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use runtime::sync::{Closed, Mutex, Stop, Watermark, race};
use runtime::{Clock, Disk, Monotonic};

use super::corruption::Repairs;
use super::pool::Pool;
use super::staged::Staged;
use super::state_feed::StateFeed;
use super::tenure::Tenure;
use super::unreadable::UnreadableRanges;
use super::unsynced_tail::UnsyncedTail;
use crate::clock_steps::ClockSteps;
use crate::cold::ColdReads;
use crate::config::{FlushMode, ReplicationMode, StoreConfig};
use crate::disk_guard::Guard;
use crate::flow::Stopwatch;
use crate::histogram::Timings;
use crate::quarantine::Quarantine;
use crate::removal::{self, Removal};
use crate::segment_set::{FileError, Segment, SegmentSet};

/// The CommitLog of one open store.
pub(crate) struct CommitLog {
    pub(super) disk: Disk,
    pub(super) clock: Clock,
    /// The store's configuration.
    pub(crate) config: Arc<StoreConfig>,
    /// The log's segments.
    pub(crate) segments: SegmentSet,
    /// The append lock and the state that it protects.
    pub(super) tail: Mutex<Tail>,
    /// The end offset of the appended records.
    pub(crate) appended: Watermark,
    /// The end offset of the records written to the segments. Equals `appended` unless there is a
    /// pool.
    pub(crate) committed: Watermark,
    /// The offset up to which a caller waits for the pool to be committed.
    pub(crate) commit_wanted: Watermark,
    /// The end offset of the records that survive a power loss.
    pub(crate) flushed: Watermark,
    /// The commit point: the end offset of the records that enough replicas have. `None` if
    /// replicas do not affect acknowledgements.
    pub(super) commit_point: Option<Watermark>,
    /// Set once a role change has made the commit point irrelevant for visibility.
    pub(super) ignores_replicas: AtomicBool,
    /// The latest tenure. The lock orders changes of the commit point and the end of a tenure.
    pub(super) tenure: Mutex<Arc<Tenure>>,
    /// Set once the role can no longer change without a restart.
    pub(super) must_reopen: AtomicBool,
    /// The number of truncations since the log was opened.
    pub(crate) truncations: Watermark,
    pub(super) state_feed: StateFeed,
    /// The watermark of flush requests. Raise it to an offset to have that offset flushed
    /// immediately instead of at the next periodic flush.
    pub(crate) flush_wanted: Watermark,
    /// The recovered log tail, if recovery deferred making it durable.
    pub(super) unsynced_tail: Option<UnsyncedTail>,
    /// The corrupt ranges that readers skip.
    pub(crate) quarantine: Quarantine,
    /// The offsets at which store times decrease.
    pub(crate) clock_steps: ClockSteps,
    /// The unreadable ranges that scans for corruption have found. The lock serializes the scans.
    pub(super) examining: tokio::sync::Mutex<UnreadableRanges>,
    pub(super) repairs: Repairs,
    /// The end of the log when it was opened.
    pub(super) opened_at: u64,
    /// The size of the largest append so far that lacked allocated blocks or a next segment.
    pub(super) wanted: Watermark,
    /// The number of finished attempts, successful or not, to create a segment or allocate blocks.
    pub(super) preparations: Watermark,
    /// The error of the last such attempt, if it failed.
    pub(super) preparation_failure: Mutex<Option<String>>,
    /// The number of writes and fsyncs that have failed for lack of space.
    pub(super) stalls: Watermark,
    /// Schedules reads of data that is not in the page cache.
    cold: ColdReads,
    /// Measures how long the append lock has been held.
    pub(super) lock_held: Stopwatch,
    /// Measures how long the current fsync has been running.
    pub(super) syncing: Stopwatch,
    /// The first offset that is still stored.
    min: AtomicU64,
    /// Tracks which disks are too full for appends.
    pub(crate) guard: Guard,
    pub(crate) timings: Timings,
    /// The log start that the minimum offsets of the queues have followed.
    pub(crate) queues_start: Mutex<u64>,
    pub(crate) tag_codes: crate::tag_codes::TagCodes,
}

/// The write position of the log, protected by the append lock.
pub(super) struct Tail {
    pub(super) segment: Segment,
    /// The offset of the next record, in `segment` or at its end.
    pub(super) end: u64,
    /// The cached offset up to which `segment` has allocated blocks.
    pub(super) allocated: u64,
    /// Set once the store has failed or is shutting down. All appends are then rejected.
    pub(super) refusal: Option<Closed>,
    /// Whether the log accepts only replicated records, as a replica or between two tenures.
    pub(super) is_follower: bool,
    /// The transient store pool. If present, appends go to it instead of the segment.
    pub(super) pool: Option<Pool>,
    /// Records that have been appended but not yet written to the segment.
    pub(super) staged: Staged,
    /// Whether `staged` contains records from an earlier holder of the lock.
    pub(super) is_deferred: bool,
    /// The time at which the last [`super::Appender`] was dropped.
    pub(super) released_at: Monotonic,
    /// The total time for which appenders have held the lock.
    pub(super) held_total: Duration,
}

impl Tail {
    /// Rejects all further appends with `reason`, unless an earlier reason is already set.
    pub(super) fn refuse(&mut self, reason: &str) -> Closed {
        self.refusal.get_or_insert_with(|| Closed { reason: reason.into() }).clone()
    }
}

/// The recovered state from which a [`CommitLog`] is created.
pub(crate) struct Opened {
    pub(crate) segments: SegmentSet,
    /// The segment that the next record goes to.
    pub(crate) segment: Segment,
    /// The end of the log.
    pub(crate) end: u64,
    /// The end offset of the durable records.
    pub(crate) flushed: u64,
    /// The offset up to which records are known to have been visible before the restart.
    pub(crate) shown: u64,
    /// The range between `flushed` and `end`, if it still has to be made durable.
    pub(crate) unsynced_tail: Option<UnsyncedTail>,
    /// The known corrupt ranges.
    pub(crate) quarantine: Quarantine,
    /// The offsets at which store times decrease.
    pub(crate) clock_steps: ClockSteps,
}

impl CommitLog {
    /// Creates the log from the recovered state.
    pub(crate) fn new(disk: Disk, clock: Clock, config: Arc<StoreConfig>, opened: Opened) -> Self {
        let Opened { segments, segment, end, flushed, shown, unsynced_tail, .. } = opened;
        let Opened { quarantine, clock_steps, .. } = opened;
        assert!(
            segment.base <= end && end <= segment.end(),
            "the log tail must be within its segment"
        );
        let pool = Pool::of(&config, &disk);
        if config.pool.is_some() && pool.is_none() {
            tracing::warn!("the transient store pool is ignored under SYNC_FLUSH");
        }
        let appended = Watermark::new(end);
        let committed = if pool.is_some() { Watermark::new(end) } else { appended.clone() };
        let first = segments.first().map_or(0, |segment| segment.base);
        // Recovered records may have been visible before the restart, so by default they stay
        // visible.
        let found = if config.flush == FlushMode::Sync { flushed } else { end };
        let found = if config.shows_found { found } else { found.min(shown) };
        let commit_point =
            (config.copies != ReplicationMode::Ignored).then(|| Watermark::new(found));
        let tenure = Mutex::new(Tenure::new(0, config.copies, end, found));
        let is_follower = config.copies == ReplicationMode::Followed;
        let cold = ColdReads::new(clock.clone(), &config, end);
        Self {
            queues_start: Mutex::default(),
            tag_codes: Default::default(),
            disk,
            clock,
            config,
            segments,
            cold,
            tail: Mutex::new(Tail {
                segment,
                end,
                allocated: 0,
                refusal: None,
                is_follower,
                pool,
                staged: Staged::default(),
                is_deferred: false,
                released_at: Monotonic::default(),
                held_total: Duration::ZERO,
            }),
            appended,
            committed,
            commit_wanted: Watermark::new(0),
            flushed: Watermark::new(flushed),
            commit_point,
            ignores_replicas: AtomicBool::new(false),
            tenure,
            must_reopen: AtomicBool::new(false),
            truncations: Watermark::default(),
            state_feed: StateFeed::default(),
            flush_wanted: Watermark::default(),
            unsynced_tail,
            quarantine,
            clock_steps,
            examining: tokio::sync::Mutex::default(),
            repairs: Repairs::default(),
            opened_at: end,
            wanted: Watermark::default(),
            preparations: Watermark::default(),
            preparation_failure: Mutex::default(),
            stalls: Watermark::default(),
            lock_held: Stopwatch::default(),
            syncing: Stopwatch::default(),
            min: AtomicU64::new(first),
            guard: Guard::default(),
            timings: Timings::default(),
        }
    }

    /// Returns the end offset of the log, including the records that wait for free space.
    pub(crate) fn end(&self) -> u64 {
        self.locked().end
    }

    /// Advances the commit point because enough replicas have everything before `to`. The commit
    /// point never passes what this replica has stored, as its flush mode requires, and can read.
    pub(crate) fn advance_commit_point(&self, to: u64) {
        if let Some(commit_point) = &self.commit_point {
            commit_point.raise_to(to.min(self.visible_here().reached()));
        }
    }

    /// Returns the most recently appended range, which is assumed to be in memory.
    pub(crate) fn recent(&self) -> Range<u64> {
        let end = self.committed.reached();
        self.cold.recent_from(end)..end
    }

    /// Removes old bytes from the [recent](Self::recent) range. Call it periodically.
    pub(crate) fn age_recent(&self) {
        self.cold.age(self.committed.reached());
    }

    /// See [`ColdReads::resident_around`].
    pub(crate) fn resident_around(&self, segment: &Segment, offset: u64) -> Option<Range<u64>> {
        self.cold.resident_around(segment, offset)
    }

    /// Loads `range` and some of the following data into memory, subject to the cold read limits.
    pub(crate) async fn load(&self, segment: &Segment, range: Range<u64>) {
        self.cold.load(&self.segments, segment, range, self.committed.reached()).await;
    }

    /// Prefetches data for sequential readers until `stop` is raised. Sets no timer while idle.
    pub(crate) async fn keep_reading_ahead(self: Arc<Self>, stop: Stop) {
        let reading = async {
            loop {
                let at = self.cold.next_wanted().await;
                if let Some(segment) = self.segments.find(at).filter(|_| at < self.recent().start) {
                    runtime::sometimes!("store: the log was loaded ahead of a reader");
                    self.load(&segment, at..at + 1).await;
                }
            }
        };
        race(stop.stopped(), reading).await;
    }

    /// Returns the watermark that limits what consumers see. It never passes the records that may
    /// be acknowledged or those that can be read.
    pub(crate) fn visible(&self) -> &Watermark {
        if self.ignores_replicas.load(Ordering::Acquire) {
            return self.visible_here();
        }
        self.commit_point.as_ref().unwrap_or(self.visible_here())
    }

    /// Returns the watermark that would limit visibility if there were no replicas.
    pub(crate) fn visible_here(&self) -> &Watermark {
        match self.config.flush {
            FlushMode::Sync => &self.flushed,
            FlushMode::Async => &self.committed,
        }
    }

    /// Returns the first offset that is still stored. It never decreases, even across a crash,
    /// because a segment is counted until its removal is durable.
    pub(crate) fn min_offset(&self) -> u64 {
        self.min.load(Ordering::Acquire)
    }

    /// Durably removes the oldest segment.
    ///
    /// The minimum offset advances only after the removal. Otherwise the queues and the index could
    /// be cleaned for a segment whose removal then fails, and the next startup would find records
    /// that no entry points to.
    pub(crate) async fn remove_first(&self, reason: Removal<'_>) -> Result<(), FileError> {
        let Some(first) = self.segments.first() else { return Ok(()) };
        assert!(first.end() <= self.active_base(), "the active segment must not be removed");
        removal::remove_front(&self.disk, &self.segments, first.end(), reason).await?;
        self.min.fetch_max(first.end(), Ordering::AcqRel);
        Ok(())
    }

    /// Returns the start offset of the segment that is being written.
    pub(crate) fn active_base(&self) -> u64 {
        self.locked().segment.base
    }

    /// Returns the reason why appends are permanently rejected, if they are.
    pub(crate) fn refusal(&self) -> Option<Closed> {
        self.locked().refusal.clone()
    }

    /// Rejects all further appends with `reason`, unless an earlier reason is already set.
    pub(crate) fn refuse(&self, reason: &str) -> Closed {
        self.locked().refuse(reason)
    }
    /// Fails the store permanently. A failed fsync or write leaves a range with unknown contents,
    /// and a later successful fsync proves nothing about that range. Nothing is appended, flushed
    /// or acknowledged afterwards.
    pub(crate) fn poison(&self, reason: &str) -> Closed {
        tracing::error!(reason, "the store has failed and no longer accepts messages");
        let closed = self.refuse(reason);
        self.close(reason);
        closed
    }

    /// Closes all watermarks, which wakes their waiters with `reason`.
    pub(crate) fn close(&self, reason: &str) {
        self.flushed.close(reason);
        self.commit_point.iter().for_each(|commit_point| commit_point.close(reason));
        self.tenure()
            .acknowledgeable
            .iter()
            .for_each(|acknowledgeable| acknowledgeable.close(reason));
        self.state_feed.changes.close(reason);
        self.committed.close(reason);
        self.appended.close(reason);
        self.preparations.close(reason);
        self.wanted.close(reason);
    }

    /// Returns the total time for which appenders have held the append lock.
    pub(crate) fn held_total(&self) -> Duration {
        self.locked().held_total
    }

    /// Acquires the append lock, and writes any deferred records.
    pub(super) fn locked(&self) -> MutexGuard<'_, Tail> {
        let mut tail = self.tail.lock();
        if tail.is_deferred {
            self.finish_append(&mut tail, false);
        }
        tail
    }
}

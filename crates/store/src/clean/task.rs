//! The background task that deletes old files and monitors disk usage.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use message::record::View;
use runtime::sync::{Closed, Either, Mutex, Stop, Watermark, race};
use runtime::{Clock, Disk, DiskSpace, Monotonic};

use super::leader::RetentionLeader;
use super::losses::Losses;
use super::policy::{BATCH_MAX, Candidate, Conditions, Reason, forces, is_above};
use super::progress::Backlogs;
use super::rules::RetentionRules;
use super::set_aside::SetAsideDirectories;
use crate::checkpointer::Checkpointer;
use crate::commit_log::{CommitLog, Found, next_at};
use crate::consume_queue::Queues;
use crate::delay::Saver;
use crate::disk_guard::Partition;
use crate::expired::ExpiredTable;
use crate::hours::Hours;
use crate::index::Index;
use crate::layout::Layout;
use crate::log_start::SavedStart;
use crate::removal::Removal;
use crate::retention::Retention;
use crate::segment_set::{FileError, Segment};
use crate::topic_sizes::TopicSizes;

/// The number of passes for which a manual deletion request stays active, as in RocketMQ.
const MANUAL_PASSES: u32 = 20;
/// The disk usage above which a replica stops receiving messages, in percent. The rest is for state
/// records, snapshots and elections.
const RESERVE_PERCENT: u64 = 99;
/// A disk has spare space if its usage is this many percentage points below forced deletion.
const SPARE_PERCENT: u64 = 10;
/// How often disk usage is checked while appends are rejected. This bounds the delay until they are
/// accepted again.
const POLL_WHILE_FULL: Duration = Duration::from_secs(1);
/// A released segment counts as expired if it expires within this time, because clocks differ.
const EXPIRY_TOLERANCE_MS: u64 = 60_000;

/// Enforces retention for one open store.
pub(crate) struct Cleaner {
    pub(crate) disk: Disk,
    pub(crate) layout: Layout,
    pub(crate) clock: Clock,
    pub(crate) log: Arc<CommitLog>,
    pub(crate) queues: Arc<Queues>,
    pub(crate) index: Arc<Index>,
    pub(crate) delays: Arc<Saver>,
    pub(crate) expired: Arc<ExpiredTable>,
    pub(crate) published: Watermark,
    pub(crate) checkpointer: Arc<Checkpointer>,
    pub(crate) policy: Mutex<Retention>,
    pub(crate) state: CleanerState,
}

/// The cleaner's mutable state, including manual deletion requests.
#[derive(Default)]
pub(crate) struct CleanerState {
    /// Whether the store's owner has allowed the deletion of segments.
    pub(crate) is_enabled: AtomicBool,
    pub(crate) rules: std::sync::OnceLock<Box<dyn RetentionRules>>,
    /// The number of remaining passes that delete expired segments regardless of the hour.
    passes: AtomicU32,
    pub(crate) set_aside: SetAsideDirectories,
    /// The number of requests for an immediate pass so far.
    requested: Watermark,
    /// The log offset after which no segment may be deleted, if there is such a limit.
    retain_from: Mutex<Option<u64>>,
    /// Returns the offset in the half topic below which all transactions are resolved.
    pub(crate) transaction_progress: std::sync::OnceLock<Box<dyn Fn() -> u64 + Send + Sync>>,
    /// The broker's leader, for as long as that role lasts.
    pub(crate) leader: Mutex<Option<Weak<dyn RetentionLeader>>>,
    /// When an unreadable delayed message first blocked the deletion of a segment, in ms of the
    /// node's monotonic clock. 0 if no deletion is blocked.
    pub(super) unreadable_since: AtomicU64,
    /// The end of the moved messages that the slaves may lack, or 0.
    pub(super) moved_end: AtomicU64,
    /// The base of the last sampled segment, the average length of its pending delayed messages, and
    /// the time until which that estimate is reused.
    pub(super) delayed_estimate: Mutex<Option<(u64, u64, Monotonic)>>,
    /// The minimum log offset to which the queues have been cleaned. The mutex serializes queue
    /// cleaning, because files must be removed oldest first.
    followed: tokio::sync::Mutex<u64>,
    /// The log start that the leader has decided, if it has.
    pub(super) log_start: Mutex<Option<u64>>,
    /// The contents of the file `log-start`. The mutex serializes its writes.
    pub(super) saved_log_start: tokio::sync::Mutex<Option<SavedStart>>,
    /// See [`crate::Store::accepted_loss`].
    pub(super) accepted_loss: AtomicU64,
    /// Whether only a leader may select segments for deletion.
    pub(crate) awaits_releases: AtomicBool,
    /// Set if unexpired messages move to a bucket. Contains the time for which segments stay on the
    /// disk, unless the policy determines it.
    pub(crate) tier: std::sync::OnceLock<Option<Duration>>,
    /// See [`crate::Store::keep_newest_local`].
    pub(crate) newest_local: Mutex<Option<(Duration, u64)>>,
    /// When the first of the consecutive passes that found the disk full began.
    pub(super) full_since: Mutex<Option<Monotonic>>,
    /// Whether the last measured disk usage required forced deletion.
    pub(crate) is_under_pressure: AtomicBool,
    /// Whether the last measured disk usage was clearly below the level of forced deletion.
    pub(crate) has_spare_space: AtomicBool,
    /// The number of deleted messages that a group had not consumed, by group and topic.
    pub(crate) unconsumed: Mutex<BTreeMap<(String, String), u64>>,
    pub(crate) losses: Losses,
    pub(crate) backlogs: std::sync::OnceLock<Box<dyn Backlogs>>,
    pub(crate) topic_sizes: TopicSizes,
    /// The last measured space of the CommitLog's disk.
    pub(super) last_space: Mutex<Option<DiskSpace>>,
    /// When the filling disk was last explained.
    pub(super) explained_at: Mutex<Option<Monotonic>>,
}

impl Cleaner {
    pub(super) fn policy(&self) -> Retention {
        let mut policy = self.policy.lock().clone();
        if let Some(rules) = self.state.rules.get() {
            policy.reserved_ms = rules.reserved_ms(policy.reserved_ms);
        }
        match self.state.tier.get() {
            Some(Some(time)) => {
                Retention { reserved_ms: time.as_millis() as u64, hours: Hours::ALL, ..policy }
            }
            _ => policy,
        }
    }

    /// Returns true if a segment may contain the only copy of messages that must move to a bucket.
    pub(super) fn is_tiered(&self) -> bool {
        self.state.tier.get().is_some()
    }

    /// Replaces the policy from the next pass on. The interval between passes is kept.
    pub(crate) fn set_policy(&self, next: &Retention) {
        let mut policy = self.policy.lock();
        *policy = Retention { interval_ms: policy.interval_ms, ..next.clone() };
    }

    /// Limits deletion to the segments that end at or before `offset`.
    pub(crate) fn retain_from(&self, offset: u64) {
        *self.state.retain_from.lock() = Some(offset);
    }

    /// Returns true if [`Cleaner::retain_from`] forbids the deletion of `segment`.
    fn is_retained(&self, segment: &Segment) -> bool {
        let from = *self.state.retain_from.lock();
        from.is_some_and(|from| segment.end() > from)
    }

    pub(super) fn leader(&self) -> Option<Arc<dyn RetentionLeader>> {
        self.state.leader.lock().as_ref()?.upgrade()
    }

    /// Ensures that `segment` contains no half message of a pending transaction. Only a leader can
    /// set such a message aside.
    async fn set_aside_transactions(&self, segment: &Segment) -> Result<(), String> {
        let progress = self.state.transaction_progress.get().map(|progress| progress());
        let Some((progress, halves)) =
            progress.zip(self.queues.find(message::topic::TRANS_HALF, 0))
        else {
            return Ok(());
        };
        let stored = halves.offsets_in(segment.base..segment.end()).await;
        let stored =
            stored.map_err(|error| format!("failed to read the half messages: {error}"))?;
        if progress.max(stored.start) >= stored.end {
            return Ok(());
        }
        runtime::sometimes!("store: retention waited for a pending transaction");
        let leader = self.leader().ok_or("the leader has not resolved a transaction yet")?;
        self.begin_move().await?;
        let moved = leader.set_aside_transactions(segment.end()).await;
        self.record_move();
        moved
    }

    /// Makes the next passes delete expired segments regardless of the hour. Returns immediately.
    pub(crate) fn delete_expired(&self) {
        self.state.passes.store(MANUAL_PASSES, Ordering::Relaxed);
        self.wake();
    }

    /// Starts a pass unless one is running.
    pub(crate) fn wake(&self) {
        self.state.requested.raise_to(self.state.requested.reached() + 1);
    }

    /// Runs cleaning passes until `stop` is raised or the store fails. A pass with nothing to do
    /// only queries the free space and touches no file.
    pub(crate) async fn keep_cleaning(self: Arc<Self>, stop: Stop) {
        self.guard(self.space());
        self.guard_elsewhere();
        // An earlier process may have failed to save the file, or the file may be lost.
        if let Err(error) = self.expired.save(&self.log, &self.queues).await {
            tracing::warn!(%error, "failed to save expired.json at startup");
        }
        let mut began = self.clock.monotonic();
        while self.until_due(began, &stop).await {
            began = self.clock.monotonic();
            self.log.age_recent();
            if self.log.refusal().is_some() || self.pass(&stop).await.is_err() {
                return;
            }
            // Run this even if the pass deleted nothing, to finish the work of an earlier process
            // or retry a failed removal.
            if self.clean_derived().await.is_err() {
                return;
            }
            self.state.losses.save(&self.disk, &self.layout).await;
            self.explain_pressure().await;
        }
        if stop.is_stopped() {
            self.state.losses.save(&self.disk, &self.layout).await;
        }
    }

    /// Waits until the next pass is due, and meanwhile cleans queues that report a stale file.
    /// Returns false if the task was stopped or the store has failed. The interval is measured from
    /// when the last pass `began`, because deleting its files may have taken the whole interval.
    async fn until_due(&self, began: Monotonic, stop: &Stop) -> bool {
        let requested = self.state.requested.wait(self.state.requested.reached() + 1);
        let is_full = self.log.guard.full().is_some();
        let interval = Duration::from_millis(self.policy().interval_ms);
        let pause = if is_full { POLL_WHILE_FULL.min(interval) } else { interval };
        let (mut requested, mut due) = (pin!(requested), self.clock.sleep_until(began + pause));
        let stale = self.queues.stale();
        let mut seen = stale.reached();
        loop {
            tokio::select! {
                biased;
                () = stop.stopped() => return false,
                _ = &mut requested => return true,
                () = &mut due => return true,
                // Reject sends now, so that space remains for the writes that retention needs.
                () = self.log.ran_out_of_space(|| self.is_above_warning()), if !is_full => return true,
                _ = stale.wait(seen + 1) => seen = stale.reached(),
            }
            if self.log.refusal().is_some() || self.clean_derived().await.is_err() {
                return false;
            }
        }
    }

    /// Runs one cleaning pass and deletes the segments that the policy selects.
    ///
    /// # Errors
    /// Returns an error if the removal of a file could not be made durable, which fails the store.
    async fn pass(&self, stop: &Stop) -> Result<(), Closed> {
        let conditions = self.conditions();
        self.guard(conditions.space);
        self.guard_elsewhere();
        if !self.state.is_enabled.load(Ordering::Acquire) {
            return Ok(());
        }
        let (leader, is_last_resort) = (self.leader(), self.is_last_resort(conditions.space));
        let leader = leader.as_deref();
        if let Some((leader, start)) = leader.and_then(|it| Some((it, it.unreleased_start()?)))
            && let Err(cause) = leader.release(start).await
        {
            tracing::warn!(start, cause, "failed to commit the log start; retrying");
        }
        let policy = self.policy();
        let selected = self.select(&conditions, leader, is_last_resort);
        let pause = Duration::from_millis(policy.delete_pause_ms);
        let mut removed = 0;
        self.clean_set_aside(selected.first() == Some(&Reason::Forced), selected.is_empty()).await;
        for reason in &selected {
            if *reason == Reason::Forced && removed > 0 {
                self.clean_set_aside(true, false).await;
            }
            let Some(first) = self.log.segments.first() else { break };
            if *reason == Reason::Expired
                && self.postpones_copies(&first, &conditions, leader).await
            {
                break;
            }
            let is_extended =
                *reason == Reason::Expired && self.policy().reserved_ms > policy.reserved_ms;
            if is_extended || self.is_spared(&first, *reason) {
                break;
            }
            if self.waits_for_consumers(&first, *reason).await {
                break;
            }
            if let Err(cause) = self.prepare_deletion(&first, leader, is_last_resort).await {
                tracing::warn!(
                    base = first.base,
                    cause,
                    "postponed the deletion of a CommitLog segment"
                );
                break;
            }
            let unconsumed = match leader {
                // The messages of an unreleased segment are counted when it is released.
                Some(leader) if self.log_start().is_none_or(|start| start >= first.end()) => {
                    self.count_lost(&first, *reason, leader).await
                }
                _ => Default::default(),
            };
            if self.is_retained(&first) || self.is_spared(&first, *reason) {
                break;
            }
            self.check_committed(first.end());
            runtime::sim_check!(self.check_deletable(&first));
            runtime::sim_assert!(
                *reason != Reason::Expired
                    || self
                        .has_expired_segment(conditions.now_ms.saturating_sub(policy.reserved_ms)),
                "retention deleted a segment before it had expired"
            );
            if let Err(error) = self.remove(&first, *reason).await {
                self.failed("a CommitLog segment", error)?;
                break;
            }
            self.delays.index().forget_below(self.log.min_offset());
            self.report_unconsumed(unconsumed);
            removed += 1;
            let Either::Right(()) = race(stop.stopped(), self.clock.sleep(pause)).await else {
                break;
            };
        }
        if let Err(error) = self.save_log_start().await {
            tracing::warn!(%error, "failed to save the log start; retrying in the next pass");
        }
        if removed > 0 {
            let space = self.space();
            self.guard(space);
            // If the disk fills again, the wait for a release starts over.
            self.is_last_resort(space);
        }
        Ok(())
    }

    /// Deletes the oldest segment, or sets it aside if only another replica needed its release.
    async fn remove(&self, first: &Segment, reason: Reason) -> Result<(), FileError> {
        let is_foreign_decision = matches!(reason, Reason::Released | Reason::DeletedByQuorum);
        if !is_foreign_decision || !self.is_worth_keeping(first) {
            tracing::info!(base = first.base, ?reason, "deleting a CommitLog segment");
            let removal =
                if reason == Reason::Forced { Removal::Forced } else { Removal::Released };
            return self.log.remove_first(removal).await;
        }
        let directories = &self.state.set_aside;
        let note = directories.note_for_release(first.base..first.end(), self.clock.now_ms());
        let moved = self.log.remove_first(Removal::Doubtful(note, &self.layout)).await;
        if let Err(error) = directories.refresh(&self.disk, &self.layout).await {
            tracing::warn!(%error, "failed to list set-aside/; retrying in the next pass");
        }
        moved
    }

    /// Returns true if a released segment has not expired, is not in a bucket, and fits on this disk.
    fn is_worth_keeping(&self, segment: &Segment) -> bool {
        if self.is_tiered() || !self.is_spare(self.space()) {
            return false;
        }
        let Some(rules) = self.state.rules.get() else { return false };
        // A longer time in this replica's own file does not make the leader's releases early.
        let reserved_ms = rules.recorded_ms().unwrap_or_else(|| self.policy().reserved_ms);
        let now_ms = self.clock.now_ms() + EXPIRY_TOLERANCE_MS;
        let later = self.log.segments.within(segment.end()..u64::MAX);
        closing_time(segment, &later, now_ms)
            .is_none_or(|closed_ms| closed_ms.saturating_add(reserved_ms) >= now_ms)
    }

    /// Deletes the set-aside directories that have expired, or whose space the log needs: before a
    /// forced deletion, or on a full disk that has no segment to delete.
    async fn clean_set_aside(&self, is_forcing: bool, is_idle: bool) {
        loop {
            let policy = self.policy();
            let space = self.space();
            let is_full = is_above(space, policy.disk_warning_percent) == Some(true);
            let needs_space = is_forcing && forces(space, &policy) || is_idle && is_full;
            let handles = (&self.disk, &self.clock);
            match self.state.set_aside.delete_oldest(handles, &self.layout, needs_space).await {
                Ok(true) => {}
                Ok(false) => return,
                Err(error) => return tracing::warn!(%error, "failed to clean set-aside/; retrying"),
            }
        }
    }

    /// Returns true if a forced deletion is no longer needed, because space was freed during the pass.
    fn is_spared(&self, segment: &Segment, reason: Reason) -> bool {
        let is_spared = reason == Reason::Forced
            && self.log_start() < Some(segment.end())
            && !forces(self.space(), &self.policy());
        if is_spared {
            tracing::info!(base = segment.base, "disk usage has dropped; keeping the segment");
        }
        is_spared
    }

    /// Moves the pending messages out of `segment` and releases it.
    ///
    /// # Errors
    /// Returns the reason why the segment cannot be deleted yet.
    async fn prepare_deletion(
        &self,
        segment: &Segment,
        leader: Option<&dyn RetentionLeader>,
        is_last_resort: bool,
    ) -> Result<(), String> {
        let range = self.released_with(segment);
        if self.log_start() < Some(range.end) || leader.is_some() {
            self.set_aside_transactions(segment).await?;
        } else if let Err(closed) = self.log.flush_appended().await
            && !is_last_resort
        {
            // The messages that the leader has moved must be durable here too.
            return Err(closed.to_string());
        }
        if let Err(error) =
            self.expired.save_around(segment.base..segment.end(), &self.log, &self.queues).await
        {
            // A full disk must not prevent the deletion. The queue files have the offsets too.
            tracing::warn!(%error, "failed to save expired.json before deleting a segment");
        }
        self.copy_pending_delayed(segment.base..segment.end()).await?;
        self.finish_moves().await?;
        match self.release(range.end, leader).await {
            Err(cause) if is_last_resort && !self.is_tiered() => {
                self.accept_loss(range.end);
                tracing::error!(
                    base = segment.base,
                    cause,
                    "the disk is full, so an unreleased segment is deleted; this replica is not whole \
                 until the log start passes that segment"
                );
            }
            released => released?,
        }
        match self.save_log_start().await {
            Err(error) if error.kind() != ErrorKind::StorageFull => {
                Err(format!("failed to save the log start: {error}"))
            }
            _ => Ok(()),
        }
    }

    /// Removes the queue and index files that only refer to offsets below the log's minimum offset.
    ///
    /// # Errors
    /// Returns an error if the store has failed.
    pub(crate) async fn clean_derived(&self) -> Result<(), Closed> {
        let mut followed = self.state.followed.lock().await;
        let (min, durable_to) = (self.log.min_offset(), self.log.flushed.reached());
        let saved = self.expired.save(&self.log, &self.queues).await;
        self.queues.set_unsaved_starts(saved.is_err());
        if let Err(error) = saved {
            // Each queue keeps the file of its last expired entry, which has the offset too.
            tracing::error!(%error, "failed to save expired.json; retrying in the next pass");
        }
        // An idle pass must not copy the offsets of all queues.
        if *followed == min && !self.queues.has_stale() {
            return Ok(());
        }
        let offsets = self.expired.known().await;
        let expired = |queue: &crate::consume_queue::Queue| offsets.start_of(queue, min);
        if let Err(error) = self.queues.clean_stale(min, durable_to, &expired).await {
            return self.failed("a ConsumeQueue file", error);
        }
        if *followed == min {
            return Ok(());
        }
        if let Err(error) = self.queues.clean(min, durable_to, &expired).await {
            return self.failed("a ConsumeQueue file", error);
        }
        *self.log.queues_start.lock() = min;
        if let Err(error) = self.index.clean(min).await {
            return self.failed("an IndexFile", error);
        }
        *followed = min;
        Ok(())
    }

    /// Handles a failed removal. A failed unlink is retried in the next pass, but a failed
    /// directory fsync fails the store.
    fn failed(&self, what: &str, error: FileError) -> Result<(), Closed> {
        match error {
            FileError::Change(error) => {
                tracing::error!(what, %error, "failed to remove a file; retrying in the next pass");
                Ok(())
            }
            FileError::Sync(error) => {
                Err(self.log.poison(&format!("failed to fsync the removal of {what}: {error}")))
            }
        }
    }

    /// Checks that the log is checkpointed and committed up to the `end` of a segment.
    fn check_committed(&self, end: u64) {
        crate::guard!(
            end <= self.checkpointer.checkpointed.reached(),
            "retention passed the checkpoint"
        );
        crate::guard!(end <= self.log.flushed.reached(), "retention passed the flushed offset");
        crate::guard!(end <= self.log.visible().reached(), "retention passed the commit point");
    }

    /// Checks that neither a snapshot nor a delayed message needs `segment`.
    fn check_deletable(&self, segment: &Segment) {
        let (end, index) = (segment.end(), self.delays.index());
        let retained = *self.state.retain_from.lock();
        runtime::sim_assert!(
            retained.is_none_or(|from| end <= from),
            "retention passed the snapshot"
        );
        runtime::sim_assert!(
            end <= self.delays.saved_to(),
            "retention passed the saved delay index"
        );
        for offset in index.pending_in_memory(segment.base..end) {
            let is_needed = |record: bytes::Bytes| {
                let is_valid = |view: View<'_>| {
                    message::record::body_crc(view.body) == view.body_crc
                        && view.checksum(&record) != message::record::Checksum::Mismatch
                };
                View::parse(&record).is_ok_and(is_valid) && !index.router().drops(&record)
            };
            runtime::sim_assert!(
                !self.log.peek(offset..end).is_some_and(is_needed),
                "retention deleted the pending delayed message at {offset}"
            );
        }
    }

    /// Returns false if no segment after the oldest starts with a record from before `cutoff_ms`,
    /// as far as the simulator can determine.
    fn has_expired_segment(&self, cutoff_ms: u64) -> bool {
        let segments = self.log.segments.all();
        segments.iter().skip(1).filter(|it| it.base < self.log.peek_end()).any(|segment| {
            let bytes = self.log.peek(segment.base..segment.end()).unwrap_or_default();
            !View::parse(&bytes).is_ok_and(|view| view.store_timestamp >= cutoff_ms)
        })
    }

    fn conditions(&self) -> Conditions {
        let passes = &self.state.passes;
        let left = passes.load(Ordering::Relaxed);
        passes.store(left.saturating_sub(1), Ordering::Relaxed);
        // An operator's request does not wait for the clock to become trusted after startup.
        let reserved_ms = if left > 0 { 0 } else { self.policy().reserved_ms };
        let now_ms = match self.state.rules.get() {
            // At time 0, no segment has expired.
            Some(rules) => rules.trusted_now_ms(reserved_ms).unwrap_or(0),
            None => self.clock.now_ms(),
        };
        let utc_offset_ms = self.clock.utc_offset_ms(now_ms);
        Conditions { now_ms, utc_offset_ms, manual: left > 0, space: self.space() }
    }

    /// Returns the space of the CommitLog's disk, or `None` if it cannot be determined.
    fn space(&self) -> Option<DiskSpace> {
        self.space_at(&self.layout.commit_log())
    }

    fn space_at(&self, path: &str) -> Option<DiskSpace> {
        match self.disk.space_at(path) {
            Ok(space) => Some(space),
            Err(error) => {
                tracing::warn!(path, %error, "failed to get the disk usage");
                None
            }
        }
    }

    /// Blocks or unblocks appends according to the usage of the disks that store the other parts of
    /// the store. No segment is deleted for these disks, because that would not free space on them.
    fn guard_elsewhere(&self) {
        let elsewhere = self.layout.elsewhere();
        if elsewhere.is_empty() {
            return;
        }
        let percent = self.policy().disk_warning_percent;
        let is_full = elsewhere.iter().filter_map(|(key, path)| {
            let is_full = is_above(self.space_at(path), percent)?;
            if is_full && self.log.guard.full().is_none() {
                tracing::error!(key, path, "disk usage is above diskSpaceWarningLevelRatio");
            }
            Some(is_full)
        });
        if let Some(is_full) = is_full.reduce(|any, one| any | one) {
            self.log.guard.set(Partition::Elsewhere, is_full);
        }
    }

    /// Blocks or unblocks appends according to the usage of the CommitLog's disk. Unknown usage
    /// leaves the state unchanged.
    fn guard(&self, space: Option<DiskSpace>) {
        *self.state.last_space.lock() = space;
        // Set-aside releases are deleted before any segment, so they must not affect a handover.
        let usable = space.map(|space| self.state.set_aside.without_releases(space));
        self.state.is_under_pressure.store(forces(usable, &self.policy()), Ordering::Relaxed);
        self.state.has_spare_space.store(self.is_spare(usable), Ordering::Relaxed);
        if let Some(is_full) = is_above(space, self.policy().disk_warning_percent) {
            self.log.guard.set(Partition::Log, is_full);
            let is_in_reserve = is_full && is_above(space, RESERVE_PERCENT) == Some(true);
            self.log.guard.set(Partition::Reserve, is_in_reserve);
        }
    }

    /// Returns true if the CommitLog's disk is known to be too full for sends.
    fn is_above_warning(&self) -> bool {
        is_above(self.space(), self.policy().disk_warning_percent) == Some(true)
    }

    /// Returns true if the usage of `space` is clearly below the level of forced deletion.
    fn is_spare(&self, space: Option<DiskSpace>) -> bool {
        let limit = self.policy().disk_forcible_percent.saturating_sub(SPARE_PERCENT);
        is_above(space, limit) == Some(false)
    }

    /// Returns the oldest segments that are no longer written and are fully dispatched and
    /// checkpointed. Deleting any other segment would remove records that recovery needs.
    pub(super) fn candidates(&self) -> Vec<Candidate> {
        let end = self.log.active_base().min(self.checkpointer.checkpointed.reached());
        let segments = self.log.segments.all();
        let closed = segments.iter().take_while(|segment| segment.end() <= end);
        let closed = closed.take_while(|segment| !self.is_retained(segment));
        let candidates = closed.take(BATCH_MAX).enumerate().map(|(at, segment)| Candidate {
            len: segment.file.len(),
            newest_ms: closing_time(segment, &segments[at + 1..], self.clock.now_ms()),
        });
        candidates.collect()
    }
}

/// Returns a time at which `segment` was already closed: the first plausible store time at the start
/// of a `later` segment. A time in the future or before the segment's own start is from a wrong clock.
fn closing_time(segment: &Segment, later: &[Segment], now_ms: u64) -> Option<u64> {
    let opened_ms = first_time(segment).filter(|time| *time <= now_ms).unwrap_or(0);
    later.iter().filter_map(first_time).find(|time| (opened_ms..=now_ms).contains(time))
}

/// Returns the store time of a segment's first record, if that record is readable.
fn first_time(segment: &Segment) -> Option<u64> {
    match next_at(segment, segment.base) {
        Ok(Found::Record(record)) => View::parse(&record).ok().map(|view| view.store_timestamp),
        Ok(Found::SegmentEnd) | Err(_) => None,
    }
}

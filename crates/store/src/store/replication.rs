//! The operations for replication: the commit point, log transfer, truncation and repair.

use std::io;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use runtime::sync::Watermark;

use super::{Shared, Store};
use crate::commit_log::Part;
use crate::consume_queue::QueueCache;
use crate::error::{AppendError, ReplicateError};
use crate::layout::join;
use crate::quarantine::Defect;
use crate::recovery::Plan;
use crate::set_aside::{SetAside, SetAsideReason};

/// The maximum size of one file of truncated records in `cut/`.
const TRUNCATED_FILE_LEN_MAX: u64 = 64 << 20;
/// The delay of the error for a range that awaits a repair, because followers retry immediately.
const BACKOFF_FOR_REPAIR: std::time::Duration = std::time::Duration::from_millis(500);

impl Store {
    /// Advances the commit point because enough replicas have everything before `to`. Those records
    /// can be acknowledged and become visible, up to [`Store::held`]. Has no effect with
    /// [`ReplicationMode::Ignored`](crate::ReplicationMode), or after this handle's role has ended.
    pub fn advance_commit_point(&self, to: u64) {
        self.0.log.advance_commit_point_during(&self.1, to);
    }

    /// Returns the watermark of records that this replica has stored as its flush mode requires.
    /// Without replication, these records would be visible.
    pub fn held(&self) -> &Watermark {
        self.0.log.visible_here()
    }

    /// Returns the watermark of records that [`Store::part`] can read. It equals
    /// [`Store::appended`] unless there is a pool.
    pub fn readable(&self) -> &Watermark {
        &self.0.log.committed
    }

    /// Reads whole records starting at `from`, whether or not they are visible. Returns at most
    /// `bytes_max` bytes, but at least one record. Returns `None` at the end of the log.
    ///
    /// # Errors
    /// Returns an I/O error if the read fails, or `NotFound` if retention has deleted the offset.
    pub async fn part(&self, from: u64, bytes_max: u64) -> io::Result<Option<Part>> {
        self.refuse_gap(self.0.log.part(from, bytes_max).await?).await
    }

    /// Like [`Store::part`], but also validates recently appended records.
    ///
    /// # Errors
    /// Same as [`Store::part`].
    pub async fn checked_part(&self, from: u64, bytes_max: u64) -> io::Result<Option<Part>> {
        self.refuse_gap(self.0.log.read_part(from, bytes_max, false).await?).await
    }

    /// Returns an error if `part` would make a follower skip records that it may still receive.
    async fn refuse_gap(&self, part: Option<Part>) -> io::Result<Option<Part>> {
        let log = &self.0.log;
        match self.refuse_unacknowledged_gap(part)? {
            Some(Part::Damaged { from, to })
                if log.awaits_repair(from..to) || log.quarantine.end_of(from).is_none() =>
            {
                self.0.clock.sleep(BACKOFF_FOR_REPAIR).await;
                Err(io::Error::other(format!(
                    "the corrupt range at {from} awaits a repair from another voter"
                )))
            }
            part => Ok(part),
        }
    }

    /// Fails the store if `part` skips a corrupt record whose sender still waits for the replicas.
    /// The replicas would confirm the range without storing the record, and the sender would get
    /// SEND_OK. After the restart, no sender waits for the range.
    ///
    /// A group also fails the store for a lost record of an earlier role that it has not committed. The
    /// restart truncates that record, which would otherwise leave a gap in the state of every replica.
    fn refuse_unacknowledged_gap(&self, part: Option<Part>) -> io::Result<Option<Part>> {
        let acknowledged_to = self.acknowledgeable().reached().max(self.found_to());
        let Some(Part::Damaged { from, to }) = part else { return Ok(part) };
        let log = &self.0.log;
        // No sender is acknowledged after the role has ended.
        let has_sender = !self.has_role_ended()
            && self.1.mode == crate::ReplicationMode::Counted
            && to > acknowledged_to;
        let is_lost_tail = from >= log.visible().reached()
            && !log.awaits_repair(from..to)
            && log.quarantine.defect_at(from) == Some(Defect::Uncommitted);
        if has_sender || is_lost_tail && log.config.is_in_group() {
            let cause = format!("the record at {from} was corrupted before it was replicated");
            return Err(io::Error::other(log.poison(&cause)));
        }
        Ok(part)
    }

    /// Returns the offset at which the next replicated part must start.
    pub fn replicated_to(&self) -> u64 {
        self.0.log.replicated_to()
    }

    /// Appends a part of another broker's log. On success, the whole part has been appended.
    ///
    /// # Errors
    /// Returns a [`ReplicateError`]. [`Store::replicated_to`] then returns how much was appended.
    pub async fn append_replicated(&self, part: &Part) -> Result<(), ReplicateError> {
        let log = &self.0.log;
        let (mut from, mut rest) = match part {
            Part::Damaged { from, to } => return log.skip_corrupt_range(&self.1, *from, *to).await,
            Part::Records { from, bytes, .. } => (*from, &bytes[..]),
        };
        let mut queues = QueueCache::new(self.0.queues.clone());
        while !rest.is_empty() {
            let taken =
                log.replicate_records(&self.1, &mut queues, &self.0.deleter.current(), from, rest)?;
            rest = &rest[taken.len..];
            from = log.replicated_to();
            if let Some(len) = taken.corrupt {
                log.skip_corrupt_range(&self.1, from, from + len).await?;
                rest = &rest[len as usize..];
                from = log.replicated_to();
            } else if !rest.is_empty() {
                log.segment_ready().await.map_err(AppendError::Poisoned)?;
            }
        }
        Ok(())
    }

    /// Makes the next startup or [`Store::change_role`] truncate the log at `to`, which must be the
    /// start of a record. The records to be truncated are first saved under `cut/`, in files named
    /// after their start and end offsets. If they were visible, they are also set aside.
    ///
    /// # Errors
    /// Returns an error if an I/O operation fails. The log may still be truncated if only the plan
    /// file could not be written.
    pub async fn truncate_at_next_open(&self, to: u64) -> io::Result<()> {
        self.plan_truncation(to, self.0.log.visible().reached()).await
    }

    /// Like [`Store::truncate_at_next_open`] for a tail that may have been acknowledged although it
    /// is not visible here.
    ///
    /// # Errors
    /// See [`Store::truncate_at_next_open`].
    pub async fn set_aside_tail_at_next_open(&self, to: u64) -> io::Result<()> {
        self.plan_truncation(to, u64::MAX).await
    }

    /// Plans a truncation, which sets the tail aside if it has a message before `committed`.
    async fn plan_truncation(&self, to: u64, committed: u64) -> io::Result<()> {
        let Shared { disk, layout, log, .. } = &*self.0;
        self.0.truncation_pending.store(true, Ordering::Release);
        let directory = layout.truncated();
        disk.create_dir(&directory).await?;
        log.drain_pool().await?;
        let mut at = to;
        let mut has_committed_message = false;
        while let Some(part) = log.part(at, TRUNCATED_FILE_LEN_MAX).await? {
            if let Part::Records { from, bytes, .. } = &part {
                let path =
                    join(&directory, &format!("{from:020}-{:020}", from + bytes.len() as u64));
                disk.replace(&path, bytes).await?;
                has_committed_message |=
                    message::record::views(bytes).flatten().any(|(view, _)| {
                        view.topic != message::topic::STATE && view.physical_offset.0 < committed
                    });
            }
            at = part.next();
        }
        if has_committed_message {
            let note = self.note(SetAsideReason::CommittedTail, to);
            return self.plan_reopening(Plan::TruncateTo(to), Some(note)).await;
        }
        *self.0.truncate_to.lock() = Some(to);
        disk.replace(&layout.plan(), &Plan::TruncateTo(to).encode_with(None)).await
    }

    /// Returns true if [`Store::truncate_at_next_open`] was called, so the next open may truncate
    /// the log.
    pub fn is_truncation_pending(&self) -> bool {
        self.0.truncation_pending.load(Ordering::Acquire)
    }

    /// Makes the next startup set the log aside and begin a new log at `at`, which must be the start
    /// of a segment on the master.
    ///
    /// # Errors
    /// Returns an error if the log has a record at or after `at`, or if an I/O operation fails. The
    /// log stays unchanged in that case.
    pub async fn begin_at_next_open(&self, at: u64) -> io::Result<()> {
        self.set_aside_log_at_next_open(at, 0).await
    }

    /// Like [`Store::begin_at_next_open`] for a log whose records before `released` need no recovery.
    ///
    /// # Errors
    /// See [`Store::begin_at_next_open`].
    pub async fn set_aside_log_at_next_open(&self, at: u64, released: u64) -> io::Result<()> {
        let first = self.0.log.min_offset().max(released);
        let has_records = self.0.log.appended.reached() > first;
        self.plan_beginning(
            at,
            has_records.then(|| self.note(SetAsideReason::Resynchronisation, first)),
        )
        .await
    }

    /// Like [`Store::begin_at_next_open`], but deletes the log, because the leader has released it.
    ///
    /// # Errors
    /// See [`Store::begin_at_next_open`].
    pub async fn expire_at_next_open(&self, at: u64) -> io::Result<()> {
        self.plan_beginning(at, None).await
    }

    /// Makes the next startup set the whole log aside and begin a new log at `at`, even if this log
    /// has records after that offset. The log must have diverged before its first record.
    ///
    /// # Errors
    /// Returns an error if an I/O operation fails.
    pub async fn replace_log_at_next_open(&self, at: u64) -> io::Result<()> {
        self.0.truncation_pending.store(true, Ordering::Release);
        self.0.log.drain_pool().await?;
        let note = self.note(SetAsideReason::CommittedTail, self.0.log.min_offset());
        self.plan_reopening(Plan::BeginAt(at), Some(note)).await
    }

    async fn plan_beginning(&self, at: u64, note: Option<SetAside>) -> io::Result<()> {
        let log = &self.0.log;
        if log.appended.reached() > log.min_offset().max(at) {
            let cause = format!("the log has records after offset {at}");
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, cause));
        }
        self.plan_reopening(Plan::BeginAt(at), note).await
    }

    async fn plan_reopening(&self, plan: Plan, note: Option<SetAside>) -> io::Result<()> {
        let Shared { disk, layout, log, .. } = &*self.0;
        log.require_reopen();
        disk.replace(&layout.plan(), &plan.encode_with(note)).await
    }

    fn note(&self, reason: SetAsideReason, from: u64) -> SetAside {
        SetAside::new(reason, from, self.0.clock.now_ms())
    }

    /// Returns the path and the note of each directory with set-aside records, oldest first.
    pub fn set_aside(&self) -> Vec<(String, SetAside)> {
        self.0.cleaner.state.set_aside.all()
    }

    /// Subscribes to the corrupt ranges that readers find, so that the caller can repair them from
    /// replicas. A reader waits until its report is repaired or dropped. A new subscriber receives
    /// reports only if the previous receiver is closed.
    pub fn corruptions(&self) -> tokio::sync::mpsc::Receiver<crate::Corruption> {
        self.0.log.corruptions()
    }

    /// Reports every quarantined range through [`Store::corruptions`] and releases the repaired ones
    /// from quarantine. Returns true if the store must be reopened before their messages can be
    /// read.
    ///
    /// # Errors
    /// Returns an error if an I/O operation fails.
    pub async fn repair_quarantined(&self) -> io::Result<bool> {
        let Shared { log, queues, disk, layout, .. } = &*self.0;
        crate::restore::restore(log, queues, self.delays().index(), disk, layout).await
    }

    /// Waits until a read is about to skip a quarantined message. The read waits briefly for the
    /// next call of [`Store::repair_quarantined`].
    pub async fn repair_requested(&self) {
        self.0.log.repair_requested().await;
    }

    /// Returns true if `range` has corruption that readers do not skip, because another voter may have
    /// a valid copy. See [`Corruption::confirm_loss`](crate::Corruption::confirm_loss).
    pub fn awaits_repair(&self, range: std::ops::Range<u64>) -> bool {
        self.0.log.awaits_repair(range)
    }

    /// Returns the cause and the remedy if corruption keeps the queues or the state from being rebuilt.
    pub fn log_defect(&self) -> Option<String> {
        let is_blocked = self.awaits_repair(self.published().reached()..u64::MAX)
            || self.0.log.is_state_reader_blocked();
        is_blocked.then(|| {
            "a corrupt range of the CommitLog awaits a repair; start the other voters".into()
        })
    }

    /// Returns true if recovery in a replica group has truncated the log at a record that was corrupt
    /// instead of torn, so that acknowledged records may be missing. Restarts do not reset this.
    pub fn has_lost_tail(&self) -> bool {
        self.0.has_lost_tail.load(Ordering::Acquire)
    }

    /// Durably resets [`Store::has_lost_tail`].
    ///
    /// # Errors
    /// Returns an error if an I/O operation fails.
    pub async fn clear_lost_tail(&self) -> io::Result<()> {
        if self.has_lost_tail() {
            let Shared { disk, layout, .. } = &*self.0;
            crate::error::if_exists(disk.remove_file(&layout.lost_tail()).await)?;
            disk.sync_dir(layout.root()).await?;
            self.0.has_lost_tail.store(false, Ordering::Release);
        }
        Ok(())
    }

    /// Returns the number of corrupt ranges repaired since the store opened.
    pub fn repairs(&self) -> u64 {
        self.0.log.repairs()
    }

    /// Reads a range of the log without validation, for a replica on which that range is corrupt.
    ///
    /// # Errors
    /// Returns an I/O error if the read fails, or `NotFound` if the range is not within one segment
    /// or is longer than 64 MiB.
    pub async fn unchecked(&self, range: std::ops::Range<u64>) -> io::Result<Bytes> {
        self.0.log.unchecked(range).await
    }
}

//! Applies visible state records to the [`Machine`] in log order, and performs their effects.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use runtime::sync::{Either, Stop, race, yield_now};
use state::{Digest, UNKNOWN, change};
use store::{StateEntry, StateReader, Store};

use crate::log::lineage::Gap;
use crate::log::machine::{Cleanup, Machine};
use crate::log::replica::{Replica, deref_to_replica};
use crate::log::{digest, verify};

/// The backoff after an I/O error.
const BACKOFF: Duration = Duration::from_secs(1);
/// The number of records applied between yields.
const RECORDS_PER_YIELD: u32 = 256;
/// The delay with which the simulator widens the window between a commit and its effect.
pub(crate) const BUGGIFIED_DELAY: Duration = Duration::from_millis(20);

/// The progress of a replica in applying its log. The lock on it excludes concurrent changes.
pub(crate) struct Cursor {
    pub(crate) reader: StateReader,
    /// The effects of applied records that have not been performed yet.
    effects: Cleanup,
    /// The log offset from which the store can perform all deletions that the state lists. `None` once
    /// that has been done.
    reconcile_at: Option<u64>,
    /// The position from which the state includes every deletion that the store has performed, unless
    /// its record was truncated. `None` once such deletions have been reverted.
    revert_at: Option<u64>,
    /// The end of the last record that was applied, or the start of the cursor.
    last_change: u64,
    /// The end of the log when the cursor was created.
    replay_end: u64,
    /// This replica's result for the last digest request.
    pub(crate) digest: Option<Digest>,
}

impl Cursor {
    /// Starts to read the log at the position of `machine`.
    pub(crate) fn new(store: &Store, machine: &Machine) -> Self {
        let position = machine.lineage().position;
        let end = store.appended().reached();
        let from = if position == UNKNOWN { end } else { position };
        machine.applied.rewind_to(from.min(machine.applied.reached()));
        Self {
            reader: store.state_reader(from),
            effects: Cleanup::default(),
            reconcile_at: Some(end.max(position)),
            revert_at: Some(end),
            last_change: from,
            replay_end: end,
            digest: None,
        }
    }

    /// Returns the log offset up to which records have been applied.
    pub(crate) fn position(&self) -> u64 {
        self.reader.position()
    }

    /// Returns a log offset after which no record has been applied.
    pub(crate) fn last_change(&self) -> u64 {
        self.last_change
    }
}

/// The reason why a record could not be applied.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ApplyError {
    /// An I/O error, which can be retried.
    #[error(transparent)]
    Disk(#[from] io::Error),
    /// The record cannot be decoded. No later record may be applied.
    #[error(
        "failed to decode the state record at CommitLog offset {offset}: {cause}; upgrade this \
         broker to the version that wrote the record"
    )]
    Unknown { offset: u64, cause: String },
}

/// Applies the log in one role.
pub(crate) struct Applier {
    pub(crate) replica: Replica,
    pub(crate) cursor: Arc<tokio::sync::Mutex<Cursor>>,
}

deref_to_replica!(Applier.replica);

impl Applier {
    /// Applies records as they become visible, until `stop` is raised or the store fails.
    ///
    /// # Errors
    /// Returns [`ApplyError::Unknown`].
    pub(crate) async fn keep_applying(&self, stop: &Stop) -> Result<(), ApplyError> {
        loop {
            if runtime::buggify!("broker: state records are applied late") {
                self.clock.sleep(BUGGIFIED_DELAY).await;
            }
            let mut cursor = self.cursor.lock().await;
            let visible = self.store.visible().reached();
            match self.catch_up(&mut cursor).await {
                Ok(()) => {}
                Err(ApplyError::Disk(error)) => {
                    drop(cursor);
                    tracing::error!(%error, "failed to apply a state record; retrying");
                    match race(stop.stopped(), self.clock.sleep(BACKOFF)).await {
                        Either::Left(()) => return Ok(()),
                        Either::Right(()) => continue,
                    }
                }
                Err(unknown) => return Err(unknown),
            }
            // Requests wait for the start of the role, even if no state record ends there.
            let targets = cursor.reconcile_at.into_iter().chain([self.role_start]);
            let target = targets.filter(|at| *at > visible).min().unwrap_or(u64::MAX);
            let (more, reached) = (cursor.reader.wait(), self.store.visible().wait(target));
            drop(cursor);
            let is_open = tokio::select! {
                biased;
                () = stop.stopped() => false,
                more = more => more.is_ok(),
                reached = reached => reached.is_ok(),
            };
            if !is_open {
                return Ok(());
            }
        }
    }

    /// Applies all visible records.
    ///
    /// # Errors
    /// Returns an [`ApplyError`]. The call can be repeated, and skips nothing.
    pub(crate) async fn catch_up(&self, cursor: &mut Cursor) -> Result<(), ApplyError> {
        let mut count = 0;
        while let Some(entry) = cursor.reader.next().await? {
            match entry {
                StateEntry::Record { offset, store_timestamp, body } => {
                    let known = self.machine.appended_changes.lock().take(cursor.position(), &body);
                    let changes =
                        known.map_or_else(|| change::decode(&body), Ok).map_err(|cause| {
                            cursor.reader = self.store.state_reader(offset);
                            ApplyError::Unknown { offset, cause }
                        })?;
                    runtime::always!(
                        offset < self.store.visible().reached(),
                        "a state record was applied before it was committed"
                    );
                    store::guard!(
                        offset >= cursor.last_change,
                        "the state record at {offset} was applied twice"
                    );
                    runtime::sim_assert!(
                        offset >= self.machine.applied.reached(),
                        "the state record at {offset} was reported as applied too early"
                    );
                    self.machine.apply(&changes, offset, store_timestamp, &mut cursor.effects);
                    for change in &changes {
                        verify::observe(self, &mut cursor.digest, change, offset);
                    }
                    let (end, record) = (cursor.position(), (store_timestamp, &body[..]));
                    runtime::sim_check!(digest::applied(
                        self,
                        end,
                        record,
                        end < cursor.replay_end
                            || self.machine.must_reopen.is_stopped()
                            || cursor.revert_at.is_some() && self.hides_undeleted_messages()
                    ));
                }
                // No record applies to tables that have no position.
                StateEntry::Corrupt(_) if self.machine.lineage().position == UNKNOWN => {}
                StateEntry::Corrupt(range) => {
                    tracing::error!(
                        ?range,
                        "a corrupt CommitLog range may contain changes of topics or offsets; a \
                         replica needs a snapshot, and a single broker continues without them"
                    );
                    self.machine.add_gap(Gap::MissingRecords);
                }
            }
            cursor.last_change = cursor.position();
            count += 1;
            if count % RECORDS_PER_YIELD == 0 {
                self.finish(cursor).await?;
                yield_now().await;
            }
        }
        Ok(self.finish(cursor).await?)
    }

    /// Performs the pending effects, and then publishes the position.
    async fn finish(&self, cursor: &mut Cursor) -> io::Result<()> {
        let deleted = &cursor.effects.deleted_queues;
        if !deleted.is_empty() && !has_space(self.store.delete_queues(deleted).await)? {
            cursor.reconcile_at.get_or_insert(0);
        }
        let effects = std::mem::take(&mut cursor.effects);
        runtime::sim_check!(self.check_hidden(&effects.deleted_queues));
        for topic in &effects.deleted_topics {
            self.statistics.lock().forget_topic(topic);
        }
        for group in &effects.deleted_groups {
            self.statistics.lock().forget_group(group);
        }
        // An installed snapshot can be ahead of the log.
        let log_start = self.state().log_start.map(|at| at.min(self.store.appended().reached()));
        if let Some(start) = log_start.filter(|_| log_start > self.store.log_start()) {
            self.store.release_to(start);
        }
        let position = cursor.position();
        // An installed snapshot can contain deletions that this replica has never applied.
        if cursor.reconcile_at.is_some_and(|at| at <= position.min(self.store.visible().reached()))
        {
            let starts = self.state().topics.all_queue_starts();
            if has_space(self.store.delete_queues(&starts).await)? {
                cursor.reconcile_at = None;
            }
        }
        self.revert_deletions(cursor).await?;
        if self.is_leader() && self.machine.must_reopen.is_stopped() {
            // The leader must not become ready, because its queues have wrong offsets until the reopening.
            return Ok(());
        }
        runtime::sim_assert!(
            self.machine.applied.reached() <= position,
            "the applied offset is ahead of the applier at {position}"
        );
        self.machine.applied.raise_to(position);
        Ok(())
    }

    /// Checks that the store no longer serves the messages before `starts`.
    fn check_hidden(&self, starts: &store::QueueStarts) {
        for (topic, starts) in starts {
            for (id, start) in starts {
                runtime::sim_assert!(
                    self.store.find_queue(topic, *id).is_none_or(|it| it.min_offset().0 >= *start),
                    "{topic}/{id} serves deleted messages before offset {start}"
                );
            }
        }
    }

    /// Reverts the deletions whose records a former master has truncated, as soon as the state reveals
    /// them. The store must then be reopened.
    ///
    /// # Errors
    /// Returns an error if an I/O operation fails. A full disk is an error only for a leader, which must
    /// not serve the affected queues.
    pub(crate) async fn revert_deletions(&self, cursor: &mut Cursor) -> io::Result<()> {
        // The log may have been truncated since the cursor was created.
        cursor.revert_at = cursor.revert_at.map(|at| at.min(self.store.appended().reached()));
        if cursor.revert_at.is_none_or(|at| at > cursor.position()) {
            return Ok(());
        }
        // Any other state may lack a valid deletion.
        let lineage = self.machine.lineage();
        if lineage.base.is_none() || lineage.gap.is_some() || lineage.position == UNKNOWN {
            return Ok(());
        }
        let starts = self.state().topics.all_queue_starts();
        match self.store.undelete_queues(&starts).await {
            Ok(false) => {}
            Ok(true) => {
                tracing::warn!(
                    "the master never received a topic deletion; restoring the messages"
                );
                self.machine.must_reopen.stop();
            }
            Err(error) if error.kind() == io::ErrorKind::StorageFull && !self.is_leader() => {
                return Ok(());
            }
            Err(error) => return Err(error),
        }
        cursor.revert_at = None;
        Ok(())
    }
}

/// Returns false if the disk is full. That must not stop the broker from applying later records.
fn has_space(result: io::Result<()>) -> io::Result<bool> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::StorageFull => Ok(false),
        result => result.map(|()| true),
    }
}

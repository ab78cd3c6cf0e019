//! Changes the replication role of an open store.

use std::io;
use std::sync::atomic::Ordering;

use super::{Shared, Store};
use crate::config::ReplicationMode;
use crate::delay;
use crate::layout::parent;
use crate::recovery::Plan;

impl Store {
    /// Ends the role of this handle and its clones. Their appends then fail with
    /// [`AppendError::IsCopy`](crate::AppendError::IsCopy), and their [`Store::acknowledgeable`]
    /// watermark is closed. Reads keep working. The call is idempotent.
    ///
    /// Returns false, without any effect, if the role cannot change in place: the role is
    /// [`ReplicationMode::Ignored`], the store has failed, or the store must be reopened.
    pub fn end_role(&self) -> bool {
        self.0.log.end_tenure(&self.1)
    }

    /// Ends the current role, performs a pending truncation, and returns a handle for the new role.
    /// Returns `None` if the caller must shut the store down and reopen it instead. Not cancel safe.
    ///
    /// # Errors
    /// Returns an error if an I/O operation fails, after which the store must be reopened, or if
    /// this handle's role has already been replaced.
    pub async fn change_role(&self, mode: ReplicationMode) -> io::Result<Option<Store>> {
        let Shared { log, role_change, .. } = &*self.0;
        let _exclusive = role_change.lock().await;
        if log.tenure().number != self.1.number {
            return Err(io::Error::other("the role of this store handle has been replaced"));
        }
        if !self.end_role() {
            return Ok(None);
        }
        let prepared = self.prepare_role(mode).await;
        if !matches!(prepared, Ok(true)) {
            log.require_reopen();
            return prepared.map(|_| None);
        }
        let Some(tenure) = log.begin_tenure(mode) else { return Ok(None) };
        if mode == ReplicationMode::Ignored {
            let log = log.clone();
            let task = self.0.tasks.spawn("store.agree", async move {
                let _closed = log.keep_advancing_commit_point().await;
            });
            self.0.advancing_commit_point.get_or_init(|| task);
        }
        runtime::sim_check!(self.check_new_role(mode));
        runtime::sometimes!("store: the role changed without a restart");
        Ok(Some(Store(self.0.clone(), tenure)))
    }

    /// Checks that a role change has established the same state as recovery.
    fn check_new_role(&self, mode: ReplicationMode) {
        let Shared { log, queues, progress, delays, checkpointer, .. } = &*self.0;
        let (dispatched, end) = (progress.position.reached(), log.peek_end());
        log.check_role_start(queues, dispatched);
        runtime::sim_assert!(
            !self.is_truncation_pending(),
            "a role began before a pending truncation"
        );
        runtime::sim_assert!(
            checkpointer.checkpointed.reached().max(checkpointer.committed_to.reached()) <= end,
            "the checkpoint is beyond the log"
        );
        if mode != ReplicationMode::Followed {
            log.check_queue_ends(queues, dispatched);
            progress.check_recovers_to(end);
            delays.index().check_recovers_to(end);
        }
    }

    /// Returns true if the role of this handle has ended.
    pub(crate) fn has_role_ended(&self) -> bool {
        self.1.has_ended()
    }

    /// Establishes the state that recovery would establish for `mode`. Returns false if that
    /// requires a restart.
    async fn prepare_role(&self, mode: ReplicationMode) -> io::Result<bool> {
        let Shared { disk, layout, log, queues, progress, delays, .. } = &*self.0;
        if !self.truncate_in_place().await? {
            return Ok(false);
        }
        // An interrupted replication may have quarantined a range that the log does not reach. Only
        // recovery removes such a range.
        let end = log.end();
        if log.quarantine.all().iter().any(|range| range.to > end) {
            return Ok(false);
        }
        if mode == ReplicationMode::Followed {
            delay::prepare_follower(disk, &layout.delays()).await?;
            return Ok(true);
        }
        progress.catch_up_to(end, queues);
        delays.index().catch_up_to(end);
        if log.config.shows_found {
            if self.held().reached() < end && self.flush().await.is_err() {
                return Ok(false);
            }
            log.advance_commit_point(u64::MAX);
        }
        Ok(true)
    }

    /// Performs the pending truncation, if any. Returns false if it requires a restart.
    async fn truncate_in_place(&self) -> io::Result<bool> {
        let Shared { disk, layout, log, queues, progress, delays, truncate_to, .. } = &*self.0;
        let to = truncate_to.lock().take();
        if let Some(to) = to {
            // Write the plan again, because the first write may have been cancelled. After a crash
            // during the following steps, recovery completes the truncation.
            let plan = layout.plan();
            disk.replace(&plan, &Plan::TruncateTo(to).encode_with(None)).await?;
            if !log.truncate(queues, to).await? {
                return Ok(false);
            }
            progress.truncate(to, queues);
            delays.index().truncate(to);
            runtime::sim_assert!(
                log.peek_end() == to,
                "the log does not end at its truncation offset {to}"
            );
            runtime::sim_check!(log.check_tail_is_zeroed());
            disk.remove_file(&plan).await?;
            disk.sync_dir(parent(&plan)).await?;
            runtime::sometimes!("store: the log was truncated without a restart");
            tracing::info!(to, "truncated the CommitLog");
        }
        self.0.truncation_pending.store(false, Ordering::Release);
        Ok(true)
    }
}

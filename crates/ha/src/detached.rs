//! Handles a replica that starts without its replication settings, by mistake or for a conversion.
//!
//! *Invariant:* the records of such a *detached* replica are in epochs of their own, and those
//! epochs have no rank among its former peers. The replica sets the records aside if it returns
//! and another replica leads.

use std::time::Duration;

use election::LogPosition;
use election::epochs::{Epochs, PROMOTION};
use election::identity::{StoreIdentity, StoreMode};
use election::startup::{Evidence, assess};
use store::Store;

use crate::frame::Hello;
use crate::handles::Handles;
use crate::identity::new_log_id;
use crate::local_files::LocalFiles;
use crate::node::{Fork, Ha};
use crate::replica_state::{ReplicaState, ReplicaStateError};

const WARNING: &str = "this store belongs to a replica group or pair, but the broker lacks those \
    settings; unless you are converting it, stop it and restore the settings. Its new messages are \
    set aside if it rejoins, and consumers are then moved back";

/// The maximum time for which a slave waits until its master has recorded a fork.
const FORK_WAIT_MAX: Duration = Duration::from_secs(30);

impl ReplicaState {
    fn was_in_group(&self) -> bool {
        self.epochs.highest_term() > 0
    }

    /// Records that the log may diverge from those of its peers after `end`.
    fn detach(&mut self, end: u64) {
        let position = LogPosition { epoch: self.epochs.number_at(end), end };
        if self.detached_at.is_none() {
            tracing::warn!("{WARNING}");
        }
        self.detached_at = Some(self.detached_at.map_or(position, |earlier| earlier.min(position)));
    }

    /// Durably detaches this replica at the end of `log`. A master also begins an epoch there.
    async fn save_detachment(
        &mut self,
        handles: &Handles,
        files: &LocalFiles,
        log: (u64, u64),
        is_master: bool,
    ) -> Result<(), ReplicaStateError> {
        self.detach(log.1);
        if is_master {
            self.is_unreplicated = true;
            self.epochs.begin(handles.rng.stream("ha/writer").next_u64(), log, false);
        }
        self.save_with_copy(files).await
    }

    /// Durably detaches a member that starts outside its group, with the first and end offsets `log`.
    /// Call this before the store starts, because that store treats the uncommitted tail as committed.
    ///
    /// # Errors
    /// Returns an error if the state cannot be saved.
    pub async fn leave_group(
        &mut self,
        handles: &Handles,
        files: &LocalFiles,
        log: (u64, u64),
        is_master: bool,
    ) -> Result<(), ReplicaStateError> {
        if !self.was_in_group() || self.detached_at.is_some() {
            return Ok(());
        }
        self.save_detachment(handles, files, log, is_master).await
    }

    /// Returns the last epoch that a detached replica shares with its former peers. Returns `None`
    /// after a promotion, with which an operator has replaced those peers.
    pub fn last_shared_epoch(&self) -> Option<u64> {
        let shared = self.detached_at?.epoch;
        (self.epochs.last()?.number / PROMOTION == shared / PROMOTION).then_some(shared)
    }

    /// Records that a master has taken the detached records into a pair's log. A former member stays
    /// detached from its group.
    pub(crate) fn attach(&mut self, is_group: bool) {
        if is_group || !self.was_in_group() {
            self.detached_at = None;
        }
    }

    async fn save_with_copy(&self, files: &LocalFiles) -> Result<(), ReplicaStateError> {
        if self.was_in_group() {
            files.save_state_copy(self).await?;
        }
        files.save_paired(self).await
    }
}

/// Prepares the store of a broker without replication for appends, and returns the log's id. `path`
/// is the path of the [`ReplicaState`] file.
///
/// # Errors
/// Returns an error if a former replica cannot save its new epoch.
pub async fn lead_unreplicated(
    handles: &Handles,
    path: &str,
    (cluster, name): (&str, &str),
    store: &Store,
) -> Result<String, ReplicaStateError> {
    let files = LocalFiles::with_state_path(&handles.disk, path);
    let mut state = files.load_paired().await?.unwrap_or_default();
    let end = store.replicated_to();
    let was_replica = state.was_in_group() || !state.peers.is_empty() && !state.epochs.is_empty();
    let has_own_epoch = state.is_unreplicated && state.epochs.reached(end) == state.epochs.last();
    if was_replica && !has_own_epoch {
        state.save_detachment(handles, &files, (store.min_offset().0, end), true).await?;
    }
    let known = files.load_and_repair_identity().await;
    let log_id = match &known {
        Some(identity) => identity.log_id.clone(),
        None => new_log_id(handles, &state.epochs),
    };
    let identity = StoreIdentity::new(log_id, cluster, name, StoreMode::Single);
    if known.as_ref() != Some(&identity) {
        files.save_identity(&identity).await;
    }
    Ok(identity.log_id)
}

impl Ha {
    /// Detaches a former member that starts in a pair, and makes a returning member incomplete,
    /// because its other settings may have lost acknowledged records.
    pub(crate) async fn record_detachment(&self) -> Result<(), ReplicaStateError> {
        let end = self.0.store.replicated_to();
        let has_left_group = self.election().is_none() && self.state().was_in_group();
        if has_left_group || self.state().is_unreplicated {
            let saved = self.update_state(|state| {
                state.is_unreplicated = false;
                if has_left_group {
                    state.detach(end);
                }
            });
            saved.await?;
        }
        let mut evidence = Evidence::default();
        evidence.is_detached = self.detached_at().is_some();
        let verdict = assess(&evidence, StoreMode::Group);
        if let Some(election) = self.election()
            && verdict.may_lack_acknowledged.is_some()
            && election.is_complete()
            && !self.0.config.leads
        {
            election.mark_incomplete().await?;
        }
        Ok(())
    }

    /// Returns a log offset after which a detached replica or a former master has stored no message:
    /// the point of its detachment, or the start of one of its last epochs.
    pub(crate) async fn idle_from(&self) -> Option<u64> {
        let mut starts = Vec::new();
        if let Some(position) = self.detached_at() {
            starts.push(position.end);
        } else if self.may_have_diverged() {
            starts.extend(self.state().epochs.iter().map(|epoch| epoch.start));
        }
        let end = self.0.store.replicated_to();
        let mut idle_from = None;
        for start in starts.into_iter().rev().map(|start| start.min(end)) {
            if !self.is_idle_from(start).await {
                break;
            }
            idle_from = Some(start);
        }
        idle_from
    }

    /// Returns true if the log is known to have no message after `start`.
    async fn is_idle_from(&self, start: u64) -> bool {
        let store = &self.0.store;
        for queue in store.queues() {
            let Ok(shared) = store.offsets_in(&queue, start..start).await else { return false };
            if shared.end < queue.appended_end().max(queue.known_end()).0 {
                return false;
            }
        }
        store.min_offset().0 <= start
    }

    /// Records a fork if a returning replica may have served its own messages after `common`. Returns
    /// true if that replica must keep its log for now, because it is the only evidence of the fork.
    pub(crate) fn record_fork(&self, hello: &Hello, common: u64) -> bool {
        // A master that continued at `common` has recorded that offset as the start of its lost tail.
        // That record is missing here if a promotion has brought the older tail back.
        let has_returned_tail = self.election().is_none()
            && hello.epochs.number_at(common) > self.state().epochs.number_at(common);
        let may_have_served = hello.is_detached || has_returned_tail;
        if !may_have_served || hello.idle_from.unwrap_or(hello.end) <= common {
            return false;
        }
        let now = self.0.handles.clock.monotonic();
        let records = common..hello.end;
        let mut forks = self.0.forks.lock();
        // A replica repeats its handshake until it has truncated its log.
        let is_same = |fork: &&Fork| fork.replica == hello.address && fork.records == records;
        let pending_since = match forks.iter().find(is_same) {
            Some(fork) => fork.pending_since,
            None => {
                let pending_since = Some(now);
                forks.push(Fork { replica: hello.address.clone(), records, pending_since });
                self.0.fork_added.notify_one();
                pending_since
            }
        };
        // A group can need this replica to commit the record of the fork.
        self.election().is_none()
            && pending_since.is_some_and(|since| now.since(since) < FORK_WAIT_MAX)
    }

    /// Waits until more than `index` forked replicas have returned to this leader, and returns the
    /// log offset at which the replica with that index diverged. The caller must have committed the
    /// records of the earlier forks. Only one task may wait.
    pub async fn wait_for_fork(&self, index: usize) -> u64 {
        self.0.forks.lock().iter_mut().take(index).for_each(|fork| fork.pending_since = None);
        loop {
            if let Some(fork) = self.0.forks.lock().get(index) {
                return fork.records.start;
            }
            self.0.fork_added.notified().await;
        }
    }

    /// Returns the position at which this replica left its current peers, until it rejoins them.
    pub(crate) fn detached_at(&self) -> Option<LogPosition> {
        let state = self.state();
        state.detached_at.filter(|_| state.was_in_group() == self.election().is_some())
    }

    /// Returns [`ReplicaState::last_shared_epoch`] if this is a former member that runs as a master.
    pub fn last_shared_epoch(&self) -> Option<u64> {
        let state = self.state();
        state.last_shared_epoch().filter(|_| state.was_in_group() && self.election().is_none())
    }

    /// Returns `epochs` without those that this replica began while it was detached.
    pub(crate) fn ranked_epochs(&self, epochs: &Epochs) -> Epochs {
        epochs.through(self.detached_at().map_or(u64::MAX, |position| position.epoch))
    }
}

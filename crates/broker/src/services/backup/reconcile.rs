//! Selects the store id under which a leader may write, before it writes.
//!
//! | The bucket has | The leader |
//! |---|---|
//! | A prefix of its log | Continues |
//! | Records that its log lacks, or a newer epoch when its role begins | Forks: continues under a new id |
//! | The backup of a group or pair whose settings it lacks | Forks |
//! | A backup, while the store is new | Rejects sends |
//! | A takeover, or a newer epoch that appears later | Is fenced |
//!
//! A copy of an idle store finds a prefix of its log, and fences the original. A fenced leader
//! therefore commits and uploads one record, which a deposed leader cannot do. The copy lacks that
//! record, so it forks, and its marker lifts the fence. If the copy has stopped, the original forks.
//! After a takeover, the record keeps the new owner from deleting the objects.

use std::collections::BTreeSet;
use std::time::Duration;

use runtime::Monotonic;
use state::Change;
use tier::{ForkKey, HeadKey, StoreId, TierError, WriterId, keys};

use super::catalog;
use super::policy::{list_interval, new_store_id};
use crate::base::Refusal;
use crate::commit::{Exemption, StateLog};
use crate::log::tier::{Fence, SendGate, Tier};
use crate::services::tier::comparison::{Comparison, compare};

/// The first record version with `tierDirectory`.
const DIRECTORY_SINCE: u32 = 4;

/// The number of listings for which a leader waits for its copy to fork.
const CONTEST_LISTINGS: u32 = 3;
/// The interval at which even an idle leader writes, in ms. It is a quarter of
/// the time after which `hotfire tier delete-history` treats a history as unused.
const HEARTBEAT_INTERVAL_MS: u64 = 6 * 3_600_000;

/// The reason why a leader may not write to the bucket yet.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReconcileError {
    #[error(transparent)]
    Bucket(#[from] TierError),
    #[error("failed to record the store's identity: {0}")]
    Record(String),
    #[error("tierUrl must be {0}, where the tiered messages are stored")]
    WrongUrl(String),
    #[error(
        "{url} has none of this store's objects; restart with the previous brokerClusterName, \
         brokerName and tierEndpoint. If the objects are lost, run `hotfire tier new-history {name}`"
    )]
    WrongDirectory { url: String, name: String },
    #[error("{0}")]
    Unrestored(String),
}

impl From<Refusal> for ReconcileError {
    fn from(refusal: Refusal) -> Self {
        Self::Record(refusal.remark)
    }
}

/// Reconciles one leader with the bucket.
pub(super) struct Reconciler<'a> {
    log: &'a StateLog,
    tier: &'a Tier,
    writer: WriterId,
    /// True once this leader has written under its store id.
    has_begun: bool,
    /// True once the configured names lead a restore to the store's directory.
    is_linked: bool,
    /// The id of a fork that has not been completed.
    next_id: Option<StoreId>,
    fenced_since: Option<Monotonic>,
    /// The fence against which this leader has committed a record, and the time of that record.
    contested: Option<(Fence, Monotonic)>,
    /// The wall time of the last heartbeat, or of the start of this role.
    heartbeat_ms: u64,
}

impl<'a> Reconciler<'a> {
    /// Returns `None` unless this replica leads.
    pub(super) fn new(log: &'a StateLog, tier: &'a Tier) -> Option<Self> {
        Some(Self {
            log,
            tier,
            writer: log.writer_id()?,
            has_begun: false,
            is_linked: false,
            next_id: None,
            fenced_since: None,
            contested: None,
            heartbeat_ms: log.clock.now_ms(),
        })
    }

    /// Continues under the leader's current epoch.
    pub(super) fn renew_writer(&mut self) {
        self.writer = self.log.writer_id().unwrap_or(self.writer);
    }

    /// Returns true if [`Reconciler::reconcile`] must not wait for the next listing.
    pub(super) fn is_urgent(&self) -> bool {
        let lacks_directory = self.can_record_directory();
        let status = self.tier.status.lock();
        status.wants_new_history
            || self.next_id.is_some()
            || status.fence.is_none() && (!status.is_reconciled || lacks_directory)
    }

    /// Returns true if this leader may upload chunks and heads.
    pub(super) fn may_upload(&self) -> bool {
        let status = self.tier.status.lock();
        status.is_reconciled
            || status.fence.as_ref().is_some_and(|fence| self.contested_for(fence).is_some())
    }

    /// Returns the time since this leader has committed a record against `fence`.
    fn contested_for(&self, fence: &Fence) -> Option<Duration> {
        let (contested, at) = self.contested.as_ref()?;
        (contested.cause == fence.cause).then(|| self.log.clock.monotonic().since(*at))
    }

    /// Compares the bucket with the log, and forks if necessary. Returns the listing of the store id
    /// under which the leader continues.
    pub(super) async fn reconcile(&mut self) -> Result<Comparison, ReconcileError> {
        let identified = self.identify().await;
        self.tier.status.lock().open_pending_gate();
        let store = identified?;
        if self.next_id == Some(store) {
            self.finish_fork();
        }
        let mut comparison = compare(self.log, self.tier, store).await?;
        if self.must_fork(&comparison) {
            let fork = self.fork(&comparison).await?;
            comparison = compare(self.log, self.tier, fork).await?;
        }
        let fence = self.tier.status.lock().fence.clone();
        if let Some(fence) = fence {
            self.contest(comparison.store, &fence).await?;
            return Ok(comparison);
        }
        self.record_directory().await?;
        self.record_heartbeat(comparison.store).await;
        self.fenced_since = None;
        self.has_begun = true;
        let mut status = self.tier.status.lock();
        status.is_reconciled = status.fence.is_none();
        Ok(comparison)
    }

    /// Makes the epoch durable and returns the store id, which the first leader chooses.
    async fn identify(&mut self) -> Result<StoreId, ReconcileError> {
        let log = self.log;
        if let Err(cause) = log.save_tier_epoch(self.tier).await {
            // Only a release frees a full disk. If the epoch is lost, the next leader forks.
            log.store.disk_full().ok_or(ReconcileError::Record(cause))?;
        }
        if !self.has_begun || self.next_id.is_some() {
            // The record of an earlier attempt may still be committed.
            log.catch_up().await?;
        }
        let is_requested = self.tier.status.lock().wants_new_history;
        if log.is_new_store() && !is_requested {
            self.check_for_backup().await?;
        }
        self.tier.status.lock().set_send_gate(SendGate::Open);
        let state = log.state().tier.clone();
        let known = log.store_id();
        if let Some(store) = known.filter(|_| state.url == self.tier.config.url) {
            if !self.has_begun && !is_requested {
                self.check_directory(&state).await?;
            }
            return Ok(store);
        }
        if !state.segments.is_empty() {
            return Err(ReconcileError::WrongUrl(state.url));
        }
        let store = known.unwrap_or_else(|| new_store_id(&log.rng, &log.clock));
        self.record_id(store).await?;
        self.tier.status.lock().wants_new_history = false;
        tracing::info!(%store, url = self.tier.config.url, "started the backup");
        Ok(store)
    }

    /// Closes a new store to sends if its broker name has a backup.
    async fn check_for_backup(&self) -> Result<(), ReconcileError> {
        for bucket in self.tier.bucket.with_former_directories().await? {
            // A send can have stopped waiting for the listing.
            if !catalog::list(&bucket).await?.is_empty() && self.log.is_new_store() {
                self.tier.status.lock().set_send_gate(SendGate::Closed(bucket.url("")));
                let cause = self.log.unrestored_backup().unwrap_or_default();
                return Err(ReconcileError::Unrestored(cause));
            }
        }
        Ok(())
    }

    /// Fails if the endpoint is wrong, or if the broker was renamed before its directory was recorded.
    async fn check_directory(&self, state: &state::Tier) -> Result<(), ReconcileError> {
        let Some(newest) = state.segments.last().map(|(_, segment)| segment.store_id) else {
            return Ok(());
        };
        let stores = self.tier.bucket.list_stores().await?;
        if stores.iter().any(|store| store.0 == newest || Some(store.0) == state.store_id) {
            return Ok(());
        }
        let url = self.tier.bucket.url("");
        Err(ReconcileError::WrongDirectory { url, name: self.log.name.clone() })
    }

    fn can_record_directory(&self) -> bool {
        self.log.state().tier.directory.is_none()
            && self.log.supports_version(DIRECTORY_SINCE)
            && self.log.store.disk_full().is_none()
    }

    /// Records the directory in the log. After a rename, also records it under the new names.
    async fn record_directory(&mut self) -> Result<(), ReconcileError> {
        let directory = self.tier.bucket.directory();
        if self.can_record_directory() {
            let change = Change::TierDirectory { directory: directory.clone() };
            self.log.submit(vec![change]).await?.accept_unreplicated(Exemption::NoClientWaits);
        }
        let configured = keys::directory(&self.log.cluster, &self.log.name);
        if configured != directory && !self.is_linked {
            let key = format!("{}{directory}", keys::STORED_IN);
            self.tier.bucket.in_directory(&configured).put_marker(&key).await?;
            self.is_linked = true;
        }
        Ok(())
    }

    /// Appends a record when it is due, so that a staging copy cannot mistake an idle store for an
    /// abandoned store. The next listing repeats a failed attempt.
    async fn record_heartbeat(&mut self, store: StoreId) {
        let now_ms = self.log.clock.now_ms();
        let is_due = now_ms.abs_diff(self.heartbeat_ms) >= HEARTBEAT_INTERVAL_MS;
        if is_due && self.record_id(store).await.is_ok() {
            self.heartbeat_ms = now_ms;
        }
    }

    async fn record_id(&self, store: StoreId) -> Result<(), Refusal> {
        let url = self.tier.config.url.clone();
        let change = Change::TierStart { store_id: store.0, url, takes_over: false };
        self.log.submit(vec![change]).await?.accept_unreplicated(Exemption::NoClientWaits);
        Ok(())
    }

    /// Returns true if `newer` was promoted in place of this master, which will then step down.
    fn is_promoted(&self, newer: WriterId) -> bool {
        self.log.config().peers.is_none()
            && newer.epoch / ha::PROMOTION > self.writer.epoch / ha::PROMOTION
    }

    fn must_fork(&self, comparison: &Comparison) -> bool {
        let status = self.tier.status.lock();
        let has_marker = comparison.forks.iter().any(|marker| marker.writer == self.writer);
        // The former peers of a detached replica still need their objects, even while they are down.
        let mut heads = comparison.heads.iter().filter_map(|object| HeadKey::parse(&object.key));
        let is_shared = heads.any(|head| Some(head.writer.epoch) <= status.last_shared_epoch);
        let has_conflict = match &status.fence {
            None => comparison.diverged.is_some() || is_shared,
            Some(Fence { writer: None, .. }) => false,
            Some(fence @ Fence { writer: Some(newer), .. }) => {
                let wait_max = list_interval(&self.tier.config) * CONTEST_LISTINGS;
                !self.is_promoted(*newer)
                    && (!self.has_begun || self.contested_for(fence) >= Some(wait_max))
            }
        };
        has_conflict || has_marker || status.wants_new_history || self.next_id.is_some()
    }

    /// Commits a record that the other broker lacks. A replaced master first has time to step down,
    /// but the record still precedes the other broker's first deletion.
    async fn contest(&mut self, store: StoreId, fence: &Fence) -> Result<(), Refusal> {
        if self.contested_for(fence).is_some() {
            return Ok(());
        }
        let is_replaced = fence.writer.is_some_and(|newer| self.is_promoted(newer));
        let now = self.log.clock.monotonic();
        let fenced_for = now.since(*self.fenced_since.get_or_insert(now));
        if !is_replaced || fenced_for >= self.tier.config.delete_delay / 4 {
            self.record_id(store).await?;
            self.contested = Some((fence.clone(), now));
        }
        Ok(())
    }

    /// Continues under a new id. The markers keep the other history from deleting the shared packs.
    async fn fork(&mut self, comparison: &Comparison) -> Result<StoreId, ReconcileError> {
        let Comparison { store, diverged, .. } = *comparison;
        if self.next_id.is_none() {
            // A deposed leader cannot commit this record, and so leaves no marker.
            self.record_id(store).await?;
        }
        let fork = *self.next_id.get_or_insert(new_store_id(&self.log.rng, &self.log.clock));
        let heads = comparison.heads.iter().filter_map(|object| HeadKey::parse(&object.key));
        let mut writers: BTreeSet<WriterId> = heads.map(|head| head.writer).collect();
        writers.retain(|writer| {
            diverged.is_some_and(|diverged| diverged < *writer && *writer < self.writer)
                && !comparison.departed.contains(writer)
        });
        writers.insert(self.writer);
        let offset = self.log.store.appended().reached();
        for writer in writers {
            let marker = ForkKey { store, fork, offset, writer };
            self.tier.bucket.put_marker(&marker.to_string()).await?;
        }
        self.record_id(fork).await?;
        tracing::warn!(
            previous = %store,
            store = %fork,
            "the bucket has another history of this log; continuing under a new store id"
        );
        self.finish_fork();
        Ok(fork)
    }

    /// Discards the progress under the previous id.
    fn finish_fork(&mut self) {
        self.next_id = None;
        let mut status = self.tier.status.lock();
        status.wants_new_history = false;
        status.is_reconciled = false;
        status.fence = None;
        status.head = None;
        status.backed_up_to = None;
        status.other_histories = None;
    }
}

//! The identity under which a leader writes to the bucket, and the check that precedes the first
//! send to a new store.

use std::time::Duration;

use ha::{Epochs, ReplicaStateError};
use runtime::sync::Stop;
use tier::{EpochStart, History, StoreId, WriterId};

use crate::base::{Refusal, StartError};
use crate::log::replica::Replica;
use crate::log::tier::{SendGate, Tier, TierStatus};

/// How long the first send to a new store waits for the bucket's listing.
const LISTING_WAIT_MAX: Duration = Duration::from_secs(2);

impl Replica {
    /// Resets the tier's status for a new role. A leader begins an epoch unless replication has done
    /// so. It must be called before the role appends anything.
    pub(crate) async fn begin_tier_role(&self) -> Result<(), StartError> {
        let Some(tier) = &self.tier else { return Ok(()) };
        let machine = self.machine.clone();
        tier.bucket.follow_directory(move || machine.state().tier.directory.clone());
        let mut status = TierStatus::default();
        if self.is_leader() && self.is_new_store() {
            status.send_gate = SendGate::Pending(Stop::new());
        }
        match &self.ha {
            _ if !self.is_leader() => {}
            Some(ha) => {
                status.epochs = history(&ha.leader_epochs().await?);
                status.last_shared_epoch = ha.last_shared_epoch();
            }
            None => {
                let files = self.config().local_files(&self.disk);
                let mut state = files.load_state().await?.unwrap_or_default();
                let log = (self.store.min_offset().0, self.store.replicated_to());
                state.epochs.begin(self.rng.stream("tier/writer").next_u64(), log, false);
                status.last_shared_epoch = state.last_shared_epoch();
                // The uploader saves the file, because a full disk must not prevent startup.
                (status.epochs, status.unsaved) = (history(&state.epochs), Some(state));
            }
        }
        *tier.status.lock() = status;
        Ok(())
    }

    /// Returns true if this leader was elected again, and still writes under its previous epoch.
    pub(crate) fn is_tier_epoch_outdated(&self) -> bool {
        self.ha
            .as_ref()
            .zip(self.writer_id())
            .is_some_and(|(ha, writer)| ha.epoch() != writer.epoch)
    }

    /// Adopts the epoch of a new term. A restore reads that epoch's chunks only after its first head.
    pub(crate) async fn renew_tier_epoch(&self, tier: &Tier) -> Result<(), ReplicaStateError> {
        let Some(ha) = &self.ha else { return Ok(()) };
        let epochs = history(&ha.leader_epochs().await?);
        let mut status = tier.status.lock();
        status.epochs = epochs;
        status.head = None;
        status.backed_up_to = None;
        status.common_ends.clear();
        Ok(())
    }

    /// Makes the epoch of an unreplicated broker durable, so that the next epoch has a higher number.
    pub(crate) async fn save_tier_epoch(&self, tier: &Tier) -> Result<(), String> {
        let Some(state) = tier.status.lock().unsaved.clone() else { return Ok(()) };
        let files = self.config().local_files(&self.disk);
        files.save_state(&state).await.map_err(|error| error.to_string())?;
        tier.status.lock().unsaved = None;
        Ok(())
    }

    /// Returns the id under which this store writes objects, once its record has been applied.
    pub(crate) fn store_id(&self) -> Option<StoreId> {
        self.state().tier.store_id.map(StoreId)
    }

    /// Returns the epoch in the keys that this leader writes. Returns `None` on a follower.
    pub(crate) fn writer_id(&self) -> Option<WriterId> {
        self.tier.as_ref().filter(|_| self.is_leader())?.status.lock().epochs.writer()
    }

    /// Returns true if this store has neither an id nor a message. An operator who promotes an empty
    /// slave has already accepted the loss.
    pub(crate) fn is_new_store(&self) -> bool {
        self.store_id().is_none()
            && self.ha.as_ref().is_none_or(|ha| ha.promotions() == 0)
            && self.store.min_offset().0 == 0
            && self
                .store
                .queues()
                .iter()
                .all(|queue| queue.appended_end().max(queue.known_end()).0 == 0)
    }

    fn send_gate(&self) -> SendGate {
        self.tier.as_ref().map_or(SendGate::Open, |tier| tier.status.lock().send_gate.clone())
    }

    /// Waits briefly until a new store has searched the bucket for a backup.
    pub(crate) async fn await_send_gate(&self) {
        if let (Some(tier), SendGate::Pending(listed)) = (&self.tier, self.send_gate())
            && Box::pin(self.clock.timeout(LISTING_WAIT_MAX, listed.stopped())).await.is_err()
        {
            tier.status.lock().open_pending_gate();
        }
    }

    /// Returns an error if a message could reuse the offsets of a backup.
    pub(crate) fn check_send_gate(&self) -> Result<(), Refusal> {
        let remark = match self.send_gate() {
            SendGate::Open => return Ok(()),
            SendGate::Pending(_) => "the new store is searching the bucket for a backup".to_owned(),
            SendGate::Closed(url) => self.describe_unrestored(&url),
        };
        Err(Refusal::unavailable(remark))
    }

    /// Returns the cause and the fix if this leader rejects sends because of a backup.
    pub(crate) fn unrestored_backup(&self) -> Option<String> {
        let SendGate::Closed(url) = self.send_gate() else { return None };
        Some(self.describe_unrestored(&url))
    }

    fn describe_unrestored(&self, url: &str) -> String {
        format!("this store is new, but {url} has a backup; {}", self.unrestored_fix())
    }

    /// Returns the commands that make a new store accept sends.
    pub(crate) fn unrestored_fix(&self) -> String {
        format!(
            "stop the broker, and mount its volume or run `hotfire store restore -c FILE --data DIR \
             --take-over` on an empty directory. To continue without those messages, run `hotfire tier new-history {}`",
            self.name
        )
    }
}

fn history(epochs: &Epochs) -> History {
    let starts = epochs.iter().map(|epoch| EpochStart {
        writer: WriterId { epoch: epoch.number, writer: epoch.writer },
        start: epoch.start,
    });
    History(starts.collect())
}

//! The identity under which a leader writes to the bucket, and the fencing of replaced leaders.

use ha::{Epochs, ReplicaState};
use tier::{EpochStart, HeadKey, History, StoreId, TierError, WriterId};

use crate::base::StartError;
use crate::log::replica::Replica;
use crate::log::tier::{REPLICA_STATE_FILE, Tier, TierStatus};

impl Replica {
    /// Resets the tier's status for a new role. A leader begins an epoch unless replication has done
    /// so. It must be called before the role appends anything.
    pub(crate) async fn begin_tier_role(&self) -> Result<(), StartError> {
        let Some(tier) = &self.tier else { return Ok(()) };
        let mut status = TierStatus::default();
        match &self.ha {
            _ if !self.is_leader() => {}
            Some(ha) => status.epochs = history(&ha.leader_epochs().await?),
            None => {
                let path = self.config().root_path(REPLICA_STATE_FILE);
                let mut state = ReplicaState::load(&self.disk, &path).await?.unwrap_or_default();
                let log = (self.store.min_offset().0, self.store.replicated_to());
                state.epochs.begin(self.rng.stream("tier/writer").next_u64(), log, false);
                // The uploader saves the file, because a full disk must not prevent startup.
                (status.epochs, status.unsaved) = (history(&state.epochs), Some(state));
            }
        }
        *tier.status.lock() = status;
        Ok(())
    }

    /// Makes the epoch of an unreplicated broker durable, so that the next epoch has a higher number.
    pub(crate) async fn save_tier_epoch(&self, tier: &Tier) -> Result<(), String> {
        let Some(state) = tier.status.lock().unsaved.clone() else { return Ok(()) };
        let path = self.config().root_path(REPLICA_STATE_FILE);
        state.save(&self.disk, &path).await.map_err(|error| error.to_string())?;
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

    /// Returns true unless the bucket shows that another broker has replaced this leader.
    ///
    /// # Errors
    /// Returns an error if the bucket cannot be listed. The caller must then delete nothing.
    pub(crate) async fn may_delete_objects(&self) -> Result<bool, TierError> {
        let (Some(tier), Some(store), Some(writer)) =
            (&self.tier, self.store_id(), self.writer_id())
        else {
            return Ok(false);
        };
        let heads = tier.bucket.list(&HeadKey::prefix(store)).await?;
        let newest = heads.iter().filter_map(|object| HeadKey::parse(&object.key)).max();
        let superseded = tier.bucket.list(&store.superseded()).await?;
        let fence = match (superseded.first(), newest.filter(|head| head.writer > writer)) {
            (Some(marker), _) => {
                Some(format!("a restored store has taken over ({})", tier.bucket.url(&marker.key)))
            }
            (None, Some(head)) => {
                Some(format!("a newer leader has written {}", tier.bucket.url(&head.to_string())))
            }
            (None, None) => None,
        };
        let mut status = tier.status.lock();
        // The fence lasts until the role ends, because a later listing may be stale.
        if let Some(cause) = fence.filter(|_| status.fence.is_none()) {
            tracing::error!(cause, "this leader is fenced; it no longer deletes objects");
            (status.fence, status.backed_up_to) = (Some(cause), None);
        }
        Ok(status.fence.is_none())
    }
}

fn history(epochs: &Epochs) -> History {
    let starts = epochs.iter().map(|epoch| EpochStart {
        writer: WriterId { epoch: epoch.number, writer: epoch.writer },
        start: epoch.start,
    });
    History(starts.collect())
}

//! The bucket of a broker with `tierUrl`, the identity under which its leader writes, and fencing.

use std::io::ErrorKind;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use ha::{Epochs, ReplicaState};
use runtime::sync::Mutex;
use runtime::{Disk, Runtime};
use state::State;
use tier::{
    Bucket, EpochStart, HeadKey, History, Reader, StoreId, TierConfig, TierError, WriterId,
};

use crate::base::{BrokerConfig, StartError};
use crate::log::files::Source;
use crate::log::replica::Replica;
use crate::log::snapshot::Snapshots;
use crate::log::tier_file::TIER_FILE;

/// The file that exists in the store's root while `store restore` has not finished.
pub(crate) const RESTORE_MARKER: &str = "restore-incomplete";
/// The file in the store's root that contains the epochs.
pub(crate) const REPLICA_STATE_FILE: &str = "replication.json";

/// The handles of the tier, which all roles share.
pub(crate) struct Tier {
    pub(crate) config: TierConfig,
    pub(crate) bucket: Bucket,
    pub(crate) reader: Reader,
    /// The end of the last segment that this broker has examined as the leader.
    pub(crate) packed_to: AtomicU64,
    pub(crate) status: Mutex<TierStatus>,
}

/// The progress of the current role. A follower has the default.
#[derive(Clone, Default)]
pub(crate) struct TierStatus {
    /// The epochs of the leader's log.
    pub(crate) epochs: History,
    /// The epochs of an unreplicated broker, until they have been saved.
    unsaved: Option<ReplicaState>,
    /// This leader's newest head in the bucket, and the log start in that head.
    pub(crate) head: Option<(HeadKey, u64)>,
    /// The log offset that a restore reaches. `None` until this leader has uploaded a head.
    pub(crate) backed_up_to: Option<u64>,
    /// The size of the chunks and heads, once they have been listed.
    pub(crate) backup_bytes: Option<u64>,
    /// The reason why this leader must not delete objects.
    pub(crate) fence: Option<String>,
    /// The cause if the last attempt of the uploader has failed.
    pub(crate) backup_error: Option<String>,
    /// The cause if the last attempt to delete chunks and heads has failed.
    pub(crate) cleanup_error: Option<String>,
    /// The cause if the last attempt to upload or delete packs has failed.
    pub(crate) pack_error: Option<String>,
}

impl Tier {
    /// Reads the settings and the credentials. Returns `None` without `tierUrl`.
    pub(crate) async fn open(
        runtime: &Runtime,
        broker: &BrokerConfig,
    ) -> Result<Option<Self>, StartError> {
        let Some(config) = broker.tier()? else { return Ok(None) };
        let marker = broker.root_path(RESTORE_MARKER);
        match runtime.disk.read(&marker).await {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(StartError::disk(marker)(error)),
            Ok(_) => {
                let cause = "`hotfire store restore` has not finished; empty the store's directory \
                             and run that command again";
                let (setting, value) = ("tierUrl", config.url);
                return Err(StartError::Config { setting, value, cause: cause.into() });
            }
        }
        let bucket = Bucket::open(runtime, &config, &broker.cluster, &broker.name).await;
        let bucket = bucket.map_err(|error| broker.tier_error(error))?;
        let reader = Reader::new(runtime, bucket.clone(), config.cache_bytes);
        let (packed_to, status) = Default::default();
        Ok(Some(Self { config, bucket, reader, packed_to, status }))
    }
}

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

impl Snapshots {
    /// Returns the snapshot for a head, or the cause if the state has a defect.
    pub(crate) async fn encode_for_backup(&self) -> Result<Bytes, String> {
        if self.ha.is_none() {
            // No other replica can supply the changes that a corrupt range has destroyed.
            self.accept_gap();
        }
        self.whole().await
    }
}

/// Returns the state in the snapshot of a stopped broker, unless that store has never had a tier.
pub(crate) async fn saved_state(
    disk: &Disk,
    config: &BrokerConfig,
) -> Result<Option<State>, StartError> {
    let files = match disk.list(&config.table_dir()).await {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        files => files.map_err(StartError::disk(config.table_dir()))?,
    };
    if !files.iter().any(|file| file.name.starts_with(TIER_FILE)) {
        return Ok(None);
    }
    Ok(Some(Source::Disk(disk, config).read_all().await?.state))
}

fn history(epochs: &Epochs) -> History {
    let starts = epochs.iter().map(|epoch| EpochStart {
        writer: WriterId { epoch: epoch.number, writer: epoch.writer },
        start: epoch.start,
    });
    History(starts.collect())
}

//! The bucket of a broker with `tierUrl`, and the progress of its leader.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::atomic::AtomicU64;

use ha::ReplicaState;
use runtime::Runtime;
use runtime::sync::{Mutex, Stop};
use tier::{Bucket, HeadKey, History, Reader, StoreId, TierConfig, WriterId};
use tokio::sync::Notify;

use crate::base::{BrokerConfig, StartError};

/// The file that exists in the store's root while `store restore` has not finished.
pub(crate) const RESTORE_MARKER: &str = "restore-incomplete";

/// The handles of the tier, which all roles share.
pub(crate) struct Tier {
    pub(crate) config: TierConfig,
    pub(crate) bucket: Bucket,
    pub(crate) reader: Reader,
    /// The end of the last segment that this broker has examined as the leader.
    pub(crate) packed_to: AtomicU64,
    pub(crate) status: Mutex<TierStatus>,
    /// Makes the backup task run before its interval has passed.
    pub(crate) wake_backup: Notify,
}

/// The evidence in the bucket that another broker has replaced this leader.
#[derive(Clone)]
pub(crate) struct Fence {
    /// The newer leader, or `None` after a takeover.
    pub(crate) writer: Option<WriterId>,
    pub(crate) cause: String,
}

/// Determines whether a leader accepts sends. A new store must not reuse the offsets of a backup.
#[derive(Clone, Default)]
pub(crate) enum SendGate {
    #[default]
    Open,
    /// The store is new, and the bucket has not been listed. The signal ends this state.
    Pending(Stop),
    /// The store is new, and the bucket has a backup at this URL.
    Closed(String),
}

/// The progress of the current role. A follower has the default.
#[derive(Clone, Default)]
pub(crate) struct TierStatus {
    /// The epochs of the leader's log.
    pub(crate) epochs: History,
    /// The last epoch before this leader started without its replication settings, if it has done so.
    pub(crate) last_shared_epoch: Option<u64>,
    /// The epochs of an unreplicated broker, until they have been saved.
    pub(super) unsaved: Option<ReplicaState>,
    /// This leader's newest head in the bucket, and the log start in that head.
    pub(crate) head: Option<(HeadKey, u64)>,
    /// The log offset that a restore reaches. `None` until this leader has uploaded a head.
    pub(crate) backed_up_to: Option<u64>,
    /// The size of the chunks and heads, once they have been listed.
    pub(crate) backup_bytes: Option<u64>,
    /// True if the last comparison has found only a prefix of this log under the store's id.
    pub(crate) is_reconciled: bool,
    /// The reason why this leader must neither release segments nor delete objects.
    pub(crate) fence: Option<Fence>,
    /// For each writer outside `epochs` whose head was read, the end of the log that it shares.
    pub(crate) common_ends: BTreeMap<WriterId, u64>,
    pub(crate) send_gate: SendGate,
    /// True from `hotfire tier new-history` until the new store id is recorded.
    pub(crate) wants_new_history: bool,
    /// The stores in the bucket that only a command deletes, once they have been listed.
    pub(crate) other_histories: Option<Vec<StoreId>>,
    /// The cause if the last attempt of the uploader has failed.
    pub(crate) backup_error: Option<String>,
    /// The cause if the last attempt to delete chunks and heads has failed.
    pub(crate) cleanup_error: Option<String>,
    /// The cause if the last attempt to upload or delete packs has failed.
    pub(crate) pack_error: Option<String>,
}

impl TierStatus {
    /// Changes the gate, and wakes the sends that wait for it.
    pub(crate) fn set_send_gate(&mut self, gate: SendGate) {
        if let SendGate::Pending(listed) = std::mem::replace(&mut self.send_gate, gate) {
            listed.stop();
        }
    }

    /// Accepts sends because the bucket does not respond, unless it is known to have a backup.
    pub(crate) fn open_pending_gate(&mut self) {
        if matches!(self.send_gate, SendGate::Pending(_)) {
            self.set_send_gate(SendGate::Open);
        }
    }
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
        Ok(Some(Self { config, bucket, reader, packed_to, status, wake_backup: Notify::new() }))
    }
}

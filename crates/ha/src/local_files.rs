//! Reads and writes the files in which a store records its own identity and history.
//!
//! | File | Contents |
//! |---|---|
//! | `identity.json`, `identity.json.bak` | The log that the store contains |
//! | `replication.json` | The [`ReplicaState`] |
//! | `epochs.json` | A group member's copy of that state |
//! | `config/lastRun.json` | The evidence that the log may have lost visible messages |
//!
//! The identity only adds to the evidence of the epochs. A store without it must share an epoch with
//! its peers, so the loss of that file never admits a foreign store. A leader without its identity
//! would register a new log id and record a lost tail, so the file has a copy.

use std::io;

use election::identity::{Provenance, StoreIdentity};
use election::startup::{Evidence, FileState, RunRecord, StoreMode, assess};
use runtime::Disk;
use serde::Serialize;
use store::checked_file::{self, Checked, Identified};

use crate::replica_state::{ReplicaState, ReplicaStateError, UNKNOWN_END};

const IDENTITY: &str = "identity.json";
const IDENTITY_COPY: &str = "identity.json.bak";
const STATE: &str = "replication.json";
const STATE_COPY: &str = "epochs.json";
const LAST_RUN: &str = "config/lastRun.json";

/// The local files of one store. The handle caches nothing.
#[derive(Clone)]
#[non_exhaustive]
pub struct LocalFiles {
    disk: Disk,
    /// The other files are relative to the directory of this path.
    state_path: String,
}

/// The state with the [identity](Disk::identity) of its file, which a copy of the file does not keep.
#[derive(Serialize)]
struct WithIdentity {
    #[serde(flatten)]
    state: ReplicaState,
    identity: Option<String>,
}

impl LocalFiles {
    /// Returns the files of the store in the directory `root`.
    pub fn new(disk: &Disk, root: &str) -> Self {
        let separator = if root.is_empty() { "" } else { "/" };
        Self::with_state_path(disk, &format!("{root}{separator}{STATE}"))
    }

    /// Returns the files of the store whose root contains `sibling`.
    pub(crate) fn beside(disk: &Disk, sibling: &str) -> Self {
        Self::with_state_path(disk, &path_beside(sibling, STATE))
    }

    /// Returns the files of the store whose [`ReplicaState`] is at `path`.
    pub(crate) fn with_state_path(disk: &Disk, path: &str) -> Self {
        Self { disk: disk.clone(), state_path: path.to_owned() }
    }

    /// Returns the path of the [`ReplicaState`].
    pub fn state_path(&self) -> &str {
        &self.state_path
    }

    /// Returns the replication state, or `None` if the store has none.
    ///
    /// # Errors
    /// Returns an error if the file cannot be read or parsed.
    pub async fn load_state(&self) -> Result<Option<ReplicaState>, ReplicaStateError> {
        require_valid(&self.state_path, checked_file::read(&self.disk, &self.state_path).await)
    }

    /// Like [`LocalFiles::load_state`] for a master or slave. If the file was copied from a backup,
    /// the broker must catch up before it can be promoted.
    ///
    /// # Errors
    /// Returns an error if the file cannot be read or parsed.
    pub async fn load_paired(&self) -> Result<Option<ReplicaState>, ReplicaStateError> {
        let file =
            checked_file::read_identified::<ReplicaState>(&self.disk, &self.state_path).await;
        let file = require_valid(&self.state_path, file)?;
        let Some(Identified { contents: mut state, is_copy, .. }) = file else { return Ok(None) };
        let mut evidence = Evidence::default();
        evidence.replication = FileState::intact(!state.epochs.is_empty(), is_copy);
        let verdict = assess(&evidence, StoreMode::Pair);
        if verdict.may_lack_acknowledged.is_some() {
            runtime::sometimes!("ha: a slave recognised its copied store");
            state.catch_up_to = Some(UNKNOWN_END);
        }
        Ok(Some(state))
    }

    /// Replaces the replication state durably.
    ///
    /// # Errors
    /// Returns an error if the file cannot be written.
    pub async fn save_state(&self, state: &ReplicaState) -> Result<(), ReplicaStateError> {
        let saved = checked_file::write(&self.disk, &self.state_path, state).await;
        saved.map_err(|source| ReplicaStateError::Disk { path: self.state_path.clone(), source })
    }

    /// Like [`LocalFiles::save_state`], and lets [`LocalFiles::load_paired`] recognise a copy of the file.
    ///
    /// # Errors
    /// Returns an error if the file cannot be written.
    pub async fn save_paired(&self, state: &ReplicaState) -> Result<(), ReplicaStateError> {
        let encode =
            |identity| checked_file::encode(&WithIdentity { state: state.clone(), identity });
        let saved = self.disk.replace_with_identity(&self.state_path, encode).await;
        saved.map_err(|source| ReplicaStateError::Disk { path: self.state_path.clone(), source })
    }

    pub(crate) async fn load_state_copy(&self) -> Result<Option<ReplicaState>, ReplicaStateError> {
        Self::with_state_path(&self.disk, &self.path_of(STATE_COPY)).load_state().await
    }

    pub(crate) async fn save_state_copy(
        &self,
        state: &ReplicaState,
    ) -> Result<(), ReplicaStateError> {
        Self::with_state_path(&self.disk, &self.path_of(STATE_COPY)).save_state(state).await
    }

    /// Returns the identity of the store, unless both the file and its copy are missing or corrupt.
    pub async fn load_identity(&self) -> Option<StoreIdentity> {
        match self.read_identity(IDENTITY).await {
            None => self.read_identity(IDENTITY_COPY).await,
            identity => identity,
        }
    }

    /// Like [`LocalFiles::load_identity`], and rewrites a file that is lost or outdated. The store
    /// must be locked.
    pub(crate) async fn load_and_repair_identity(&self) -> Option<StoreIdentity> {
        let original = self.read_identity(IDENTITY).await;
        let copy = self.read_identity(IDENTITY_COPY).await;
        let is_intact = original == copy;
        let identity = original.or(copy)?;
        if !is_intact {
            self.save_identity(&identity).await;
        }
        Some(identity)
    }

    async fn read_identity(&self, name: &str) -> Option<StoreIdentity> {
        let path = self.path_of(name);
        match checked_file::read(&self.disk, &path).await {
            Ok(file) => file.or_rebuild(&path, "its copy or the store's epochs identify the log"),
            Err(error) => {
                tracing::error!(path, %error, "failed to read the store's identity; using its copy or the epochs");
                None
            }
        }
    }

    /// Saves the identity. A failure is only logged, because a full disk must not prevent a startup.
    pub(crate) async fn save_identity(&self, identity: &StoreIdentity) {
        for path in [IDENTITY, IDENTITY_COPY].map(|name| self.path_of(name)) {
            if let Err(error) = checked_file::write(&self.disk, &path, identity).await {
                return tracing::warn!(path, %error, "failed to save the store's identity; retrying at the next startup");
            }
        }
        tracing::info!("this store contains {identity}");
    }

    /// Reads the origin of a store that is not open yet. A store without epochs counts as empty,
    /// because its log ranks below every replicated log.
    pub(crate) async fn load_provenance(&self) -> Provenance {
        // The broker reports a corrupt file when it starts.
        let state = match self.load_state().await {
            Ok(Some(state)) => state,
            _ => self.load_state_copy().await.ok().flatten().unwrap_or_default(),
        };
        let is_empty = state.epochs.is_empty();
        Provenance::new(self.load_identity().await, state.epochs, is_empty)
    }

    /// Returns the record of the last run. An unreadable file is reported as corrupt.
    pub async fn load_last_run(&self) -> FileState<RunRecord> {
        match checked_file::read_identified(&self.disk, &self.path_of(LAST_RUN)).await {
            Ok(Checked::Valid(file)) => FileState::intact(file.contents, file.is_copy),
            Ok(Checked::Missing) => FileState::Missing,
            _ => FileState::Corrupt,
        }
    }

    /// Replaces the record of the last run durably.
    ///
    /// # Errors
    /// Returns an error if the file cannot be written.
    pub async fn save_last_run(&self, mut run: RunRecord) -> io::Result<()> {
        let encode = |identity| {
            run.identity = identity;
            checked_file::encode(&run)
        };
        self.disk.replace_with_identity(&self.path_of(LAST_RUN), encode).await
    }

    fn path_of(&self, name: &str) -> String {
        path_beside(&self.state_path, name)
    }
}

impl ReplicaState {
    /// Calls [`LocalFiles::load_state`] for the file at `path`.
    ///
    /// # Errors
    /// Returns an error if the file cannot be read or parsed.
    pub async fn load(disk: &Disk, path: &str) -> Result<Option<Self>, ReplicaStateError> {
        LocalFiles::with_state_path(disk, path).load_state().await
    }

    /// Calls [`LocalFiles::load_paired`] for the file at `path`.
    ///
    /// # Errors
    /// Returns an error if the file cannot be read or parsed.
    pub async fn load_paired(disk: &Disk, path: &str) -> Result<Option<Self>, ReplicaStateError> {
        LocalFiles::with_state_path(disk, path).load_paired().await
    }

    /// Calls [`LocalFiles::save_state`] for the file at `path`.
    ///
    /// # Errors
    /// Returns an error if the file cannot be written.
    pub async fn save(&self, disk: &Disk, path: &str) -> Result<(), ReplicaStateError> {
        LocalFiles::with_state_path(disk, path).save_state(self).await
    }

    /// Calls [`LocalFiles::save_paired`] for the file at `path`.
    ///
    /// # Errors
    /// Returns an error if the file cannot be written.
    pub async fn save_paired(&self, disk: &Disk, path: &str) -> Result<(), ReplicaStateError> {
        LocalFiles::with_state_path(disk, path).save_paired(self).await
    }
}

/// Calls [`LocalFiles::load_identity`] for the store whose root contains `sibling`.
pub async fn load_identity(disk: &Disk, sibling: &str) -> Option<StoreIdentity> {
    LocalFiles::beside(disk, sibling).load_identity().await
}

/// Returns the path of the file `name` in the directory of `path`.
fn path_beside(path: &str, name: &str) -> String {
    let directory_len = path.rfind('/').map_or(0, |at| at + 1);
    format!("{}{name}", &path[..directory_len])
}

/// Returns the contents of the file at `path`, or `None` if the file is missing.
fn require_valid<T>(
    path: &str,
    file: io::Result<Checked<T>>,
) -> Result<Option<T>, ReplicaStateError> {
    let file = file.map_err(|source| ReplicaStateError::Disk { path: path.into(), source })?;
    file.into_result()
        .map_err(|cause| ReplicaStateError::Damaged { path: path.into(), cause: cause.to_string() })
}

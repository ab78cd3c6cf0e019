//! Keeps a second copy of a group member's replication state, because no other replica can supply
//! the epochs of its log.
//!
//! *Invariant:* a member that uses the copy is incomplete, because an older version or a failed
//! write can leave the copy outdated.

use election::startup::{Evidence, FileState, StoreMode, assess};
use runtime::Disk;

use crate::consensus::Election;
use crate::local_files::LocalFiles;
use crate::replica_state::{ReplicaState, ReplicaStateError};

impl ReplicaState {
    /// Like [`ReplicaState::load`] for a member of a replica group. Restores a lost or corrupt file
    /// from its copy, or the copy from the file.
    ///
    /// # Errors
    /// Returns an error if the file is unusable and cannot be restored.
    pub async fn load_member(
        disk: &Disk,
        path: &str,
        election: &Election,
    ) -> Result<Option<Self>, ReplicaStateError> {
        let files = LocalFiles::with_state_path(disk, path);
        let file = files.load_state().await;
        let copy = files.load_state_copy().await;
        let mut evidence = Evidence::default();
        evidence.replication = condition_of(&file);
        evidence.epochs_copy = condition_of(&copy);
        let verdict = assess(&evidence, StoreMode::Group);
        match (file, copy) {
            (Ok(Some(state)), copy) => {
                if copy.ok().flatten().as_ref() != Some(&state)
                    && let Err(error) = files.save_state_copy(&state).await
                {
                    tracing::warn!(%error, "failed to copy the epochs; retrying in the next term");
                }
                Ok(Some(state))
            }
            (_, Ok(Some(copy))) if verdict.may_lack_acknowledged.is_some() => {
                tracing::error!(
                    path,
                    "restoring a lost or corrupt file from epochs.json; this member votes again \
                     once it has caught up"
                );
                if election.mark_incomplete().await? {
                    files.save_state(&copy).await?;
                }
                Ok(Some(copy))
            }
            (Ok(None), copy) => copy,
            (Err(error), _) => Err(error),
        }
    }
}

fn condition_of(file: &Result<Option<ReplicaState>, ReplicaStateError>) -> FileState<bool> {
    match file {
        Ok(Some(state)) => FileState::Valid(!state.epochs.is_empty()),
        Ok(None) => FileState::Missing,
        Err(ReplicaStateError::Damaged { .. }) => FileState::Corrupt,
        Err(ReplicaStateError::Disk { .. }) => FileState::Unread,
    }
}

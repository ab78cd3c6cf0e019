//! Automatic leader election and failover for a replica group of three or more members.
//!
//! Raft acts as the configuration master: it commits only who leads and who is a member. Messages
//! are replicated by the same protocol as between a master and its slaves.
//!
//! ```text
//! Raft log            the Raft leader proposes steps, and a quorum commits them
//!    │ StartTerm      a term starts; members stop acknowledging earlier terms
//!    ▼ ElectLeader    a member with a sufficiently up-to-date log leads the term
//! CommitLog           the leader starts an epoch, and the followers replicate its log
//!    │ ChangeMembers  the membership changes, which starts a new term
//! ```
//!
//! The *leader* accepts messages from producers, and need not be the *Raft leader*. Likewise, a
//! *term* is the period of one leader (`round` in files and on the wire), and is distinct from the
//! *Raft term*.
//!
//! *Invariant:* a member durably moves to the latest term that it knows before it reports its log
//! position.
//!
//! An [`Election`] outlives its broker, so a member keeps voting while its broker restarts in
//! another role.

mod decision;
mod driver;
mod handle;
mod link;
mod members;
#[cfg(test)]
mod model;
mod peer_message;
mod process;
mod raft_storage;
mod recovery;
#[cfg(test)]
mod tests;
mod waiting;

use std::io;
use std::sync::Arc;

use cluster_auth::ClusterSecret;
use runtime::sync::{Mutex, Stop, Watermark};
use tokio::sync::mpsc;

pub(crate) use decision::LogPosition;
use driver::Driver;
pub(crate) use handle::Candidate;
use handle::Shared;
pub use handle::{Election, ElectionConfig, Member};
pub use members::{Change, Standing};

use crate::auth::Authenticator;
use crate::handles::Handles;

/// The reason why an election failed to start.
#[derive(Debug, thiserror::Error)]
pub enum ElectionError {
    /// The listen address is in use or does not belong to this machine.
    #[error("{0}")]
    Listen(io::Error),
    /// The election file cannot be read or written.
    #[error("{0}")]
    File(io::Error),
}

impl Election {
    /// Starts this member's participation in the election.
    ///
    /// # Errors
    /// Returns an error if the listen address cannot be bound or the election file cannot be used.
    pub async fn start(handles: Handles, config: ElectionConfig) -> Result<Self, ElectionError> {
        Self::start_in_boot(handles, config, None).await
    }

    /// Starts the election for a member whose acknowledged messages are always in the page cache of
    /// the boot `boot_id`. After a process crash within the same boot, such a member has lost
    /// nothing and votes immediately.
    ///
    /// # Errors
    /// Returns an error if the listen address cannot be bound or the election file cannot be used.
    pub async fn start_in_boot(
        handles: Handles,
        config: ElectionConfig,
        boot_id: Option<String>,
    ) -> Result<Self, ElectionError> {
        Self::start_with_secret(handles, config, boot_id, None).await
    }

    /// Starts the election like [`Election::start_in_boot`], and authenticates every connection on
    /// the member's port with `secret`.
    ///
    /// # Errors
    /// Returns an error if the listen address cannot be bound or the election file cannot be used.
    pub async fn start_with_secret(
        handles: Handles,
        config: ElectionConfig,
        boot_id: Option<String>,
        secret: Option<ClusterSecret>,
    ) -> Result<Self, ElectionError> {
        let listener = handles.net.listen(&config.listen).await.map_err(ElectionError::Listen)?;
        let (events, inbox) = mpsc::unbounded_channel();
        let election = Self(Arc::new(Shared {
            auth: Authenticator::new(handles.clone(), secret),
            handles,
            config,
            state: Mutex::default(),
            decisions: Watermark::default(),
            events,
            ended: Stop::new(),
            tasks: Mutex::default(),
        }));
        let driver = Driver::open(election.clone(), boot_id).await.map_err(ElectionError::File)?;
        election.spawn("ha.election", driver.run(inbox));
        election.spawn("ha.election.listen", election.clone().accept_loop(listener));
        Ok(election)
    }
}

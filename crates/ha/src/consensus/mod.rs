//! Runs the `election` crate's state machine with a file, a timer and connections.
//!
//! An [`Election`] outlives its broker, so a member keeps voting while its broker restarts in
//! another role.

mod driver;
mod handle;
mod link;
mod round_trips;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;

use cluster_auth::ClusterSecret;
use election::ElectionConfig;
use runtime::sync::{Mutex, Stop, Watermark};
use tokio::sync::mpsc;

use driver::Driver;
pub(crate) use handle::Candidate;
pub use handle::Election;
use handle::Shared;

use crate::auth::Authenticator;
use crate::handles::Handles;
use crate::local_files::LocalFiles;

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
            failed_writes: Watermark::default(),
            pause_requests: Watermark::default(),
            closing: Stop::new(),
            events,
            ended: Stop::new(),
            tasks: Mutex::default(),
        }));
        let Shared { handles, config, .. } = &*election.0;
        let mut provenance =
            LocalFiles::beside(&handles.disk, &config.path).load_provenance().await;
        // The election knows only the name of its group, which can differ from the broker name.
        provenance.is_renamed =
            provenance.identity.as_ref().is_some_and(|own| own.cluster != config.cluster);
        election.state().provenance = provenance;
        let driver = Driver::open(election.clone(), boot_id).await.map_err(ElectionError::File)?;
        election.spawn_urgent("ha.election", driver.run(inbox));
        election.spawn("ha.election.listen", election.clone().accept_links(listener));
        Ok(election)
    }
}

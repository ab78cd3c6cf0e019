//! Who leads a broker name with three or more members, without an operator: they elect the leader, and
//! another one when it is gone.
//!
//! ```text
//! raft crate      one member writes the log of decisions, a majority confirms it
//!    │ Seek       a round begins: nobody confirms anything of an earlier one
//!    ▼ Lead       a member whose log is long enough leads this round
//! epochs          it begins one; the others copy its CommitLog, as slaves do
//!    │ Change     others are members, and a round begins among them
//! ```
//!
//! *Invariant:* a member obeys the latest round that it has heard of, durably, before it says what it
//! holds.
//!
//! An [`Election`] outlives its broker: members vote while their brokers start in another role.

mod decision;
mod driver;
mod handle;
mod ledger;
mod letter;
mod link;
mod members;
#[cfg(test)]
mod tests;
mod waiting;

use std::io;
use std::sync::{Arc, Mutex};

use runtime::sync::{Stop, Watermark};
use tokio::sync::mpsc;

pub(crate) use decision::LogPosition;
use driver::Driver;
pub(crate) use handle::Candidate;
use handle::Shared;
pub use handle::{Election, ElectionConfig, Member};
pub use members::{Change, Standing};

use crate::handles::Handles;

/// Why a member takes no part.
#[derive(Debug, thiserror::Error)]
pub enum ElectionError {
    /// The address is taken, or none of this machine's.
    #[error("{0}")]
    Listen(io::Error),
    /// The file of votes and decisions cannot be used.
    #[error("{0}")]
    File(io::Error),
}

impl Election {
    /// Takes part from now on.
    ///
    /// # Errors
    /// [`ElectionError`].
    pub async fn start(handles: Handles, config: ElectionConfig) -> Result<Self, ElectionError> {
        Self::start_in_boot(handles, config, None).await
    }

    /// Starts the election for a member whose confirmed messages are always in the page cache of the boot
    /// `boot_id`. After a process crash within one boot, that member has lost nothing and votes at once.
    ///
    /// # Errors
    /// [`ElectionError`].
    pub async fn start_in_boot(
        handles: Handles,
        config: ElectionConfig,
        boot_id: Option<String>,
    ) -> Result<Self, ElectionError> {
        let listener = handles.net.listen(&config.listen).await.map_err(ElectionError::Listen)?;
        let (events, inbox) = mpsc::unbounded_channel();
        let election = Self(Arc::new(Shared {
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
        election.spawn("ha.election.listen", election.clone().keep_listening(listener));
        Ok(election)
    }
}

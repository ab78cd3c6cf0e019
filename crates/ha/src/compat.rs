//! Deprecated aliases for items that were renamed.

use crate::consensus::Election;
use crate::handles::Handles;
use crate::node::Ha;
use crate::pair::role_at_startup;
use crate::replica_state::{AssignedRole, ReplicaState, ReplicaStateError};

/// The former name of [`ReplicaState`].
#[deprecated(note = "renamed to `ReplicaState`")]
pub type Memory = ReplicaState;

/// The former name of [`ReplicaStateError`].
#[deprecated(note = "renamed to `ReplicaStateError`")]
pub type MemoryError = ReplicaStateError;

/// The former name of [`AssignedRole`].
#[deprecated(note = "renamed to `AssignedRole`")]
pub type Seat = AssignedRole;

/// The former name of [`role_at_startup`].
#[deprecated(note = "renamed to `role_at_startup`")]
pub async fn seat_at_start(
    handles: &Handles,
    broker: (&str, &str, i64),
    state: &ReplicaState,
) -> Option<AssignedRole> {
    role_at_startup(handles, broker, state).await
}

impl Election {
    /// The former name of [`Election::transfer_to`].
    #[deprecated(note = "renamed to `transfer_to`")]
    pub fn wish(&self, member: u64) {
        self.transfer_to(member);
    }

    /// The former name of [`Election::accept_loss`].
    ///
    /// # Errors
    /// See [`Election::accept_loss`].
    #[deprecated(note = "renamed to `accept_loss`")]
    pub async fn start_over(&self) -> Result<(), String> {
        self.accept_loss().await
    }

    /// The former name of [`Election::leader_changed`].
    #[deprecated(note = "renamed to `leader_changed`")]
    pub async fn is_replaced(&self) {
        self.leader_changed().await;
    }
}

impl Ha {
    /// The former name of [`Ha::is_replicated`].
    #[deprecated(note = "renamed to `is_replicated`")]
    pub fn hold(&self, end: u64) -> bool {
        self.is_replicated(end)
    }

    /// The former name of [`Ha::set_master_hint`].
    #[deprecated(note = "renamed to `set_master_hint`")]
    pub fn hear_of_master(&self, address: &str) {
        self.set_master_hint(address);
    }
}

//! Decides which peer addresses a replica connects to and accepts.
//!
//! *Invariant:* a stored address applies only where it was stored. Anywhere else, the configuration,
//! an operator's command or the replica's own name servers must name it. A copy of a store thus stays
//! apart from its original, even if nothing recognises it as a copy.
//!
//! Both ends check, because a store or a peer of an older version does not know that it has moved.
//! The `election` crate applies the rule to the addresses in a group's membership.

use crate::frame::{Hello, NodeInfo};
use crate::node::Ha;
use crate::replica_state::{AssignedRole, ReplicaState, UNKNOWN_END};

impl ReplicaState {
    /// Returns true if this state was saved at another replication address than `own`.
    pub fn has_moved(&self, own: &str) -> bool {
        match &self.address {
            Some(saved) => saved != own,
            // An older version saved no address.
            None => self.catch_up_to == Some(UNKNOWN_END),
        }
    }

    /// Suspends the stored addresses if the store has moved to the replication address `own`.
    pub fn locate(&mut self, own: &str) {
        if !self.has_moved(own) || self.peers.is_empty() {
            return;
        }
        tracing::info!(
            address = own,
            "the store has a new address; it connects only to configured or registered replicas"
        );
        self.suspended_peers.clone_from(&self.peers);
        // A promotion cannot check whether a master at a suspended address is running again.
        self.master_stopped_at = None;
        if let Some(AssignedRole::Slave { master, .. }) = &mut self.seat {
            master.clear();
        }
    }

    /// Permits connections to the stored address `peer` again.
    pub fn confirm_peer(&mut self, peer: &str) {
        self.suspended_peers.retain(|suspended| suspended != peer);
    }

    /// Returns the stored addresses that this replica may connect to, and share with its slaves.
    pub fn confirmed_peers(&self) -> Vec<String> {
        self.peers.iter().filter(|peer| !self.suspended_peers.contains(peer)).cloned().collect()
    }
}

impl Ha {
    /// Returns true if the sender of `hello` may become a peer of this replica.
    pub(crate) async fn admits_replica(&self, hello: &Hello) -> bool {
        // A store without epochs has no stored addresses.
        hello.epochs.is_empty()
            || self.admits(&hello.ha_address, &hello.address, hello.checks_addresses).await
    }

    /// Returns true if the master that has sent the probe `info` may replace this master.
    pub(crate) async fn admits_master(&self, info: &NodeInfo) -> bool {
        let address = info.address.as_deref();
        self.admits(&info.ha_address, address.unwrap_or_default(), address.is_some()).await
    }

    async fn admits(&self, ha_address: &str, client_address: &str, checks_addresses: bool) -> bool {
        let is_stored = self.state().peers.iter().any(|peer| peer == ha_address);
        let is_configured = self.0.config.master.as_deref() == Some(ha_address);
        // A group admits its members through the election, and a new store has no copy.
        if is_stored || is_configured || !self.has_had_slaves() {
            return true;
        }
        let Some(registered) = self.0.tables.registered_replicas().await else { return true };
        if registered.is_empty() {
            // A pair must also recover while its name servers are down.
            return checks_addresses;
        }
        registered.iter().any(|address| address == client_address)
    }
}

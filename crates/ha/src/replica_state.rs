//! A broker's persistent replication state, in one small file that is replaced atomically.
//!
//! A broker that was never replicated has no such file. Without the file, a non-empty log has an
//! unknown history and is never assumed to match another log, even if the contents are alike.

use std::io;

use election::LogPosition;
use election::epochs::Epochs;
use serde::{Deserialize, Serialize};

/// The maximum number of saved peer addresses. A replica that moves leaves an unused address.
const PEERS_MAX: usize = 16;
/// The number of peer addresses that a starting master can try before its tail recovery times out,
/// if all of those addresses are unreachable.
const PEERS_TRIED_FIRST: usize = 4;

/// A role that overrides the configured one after a promotion.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum AssignedRole {
    /// This broker was promoted to master.
    Master,
    /// Another broker was promoted, and this broker is its slave.
    Slave {
        /// The new master's replication address, which is empty if it is unknown.
        master: String,
        /// The broker id to register with.
        id: i64,
    },
}

/// The contents of the replication state file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ReplicaState {
    /// The epochs of the log.
    pub epochs: Epochs,
    /// The role that overrides the configured one, if any.
    pub seat: Option<AssignedRole>,
    /// True if this broker was promoted and has not started its epoch yet.
    pub promoting: bool,
    /// True if this slave's master reported that it replicates synchronously.
    pub sync: bool,
    /// The replication addresses of the replicas seen so far, up to a limit.
    pub peers: Vec<String>,
    /// The `peers` that were stored at another `address`, and that nothing has named since.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub suspended_peers: Vec<String>,
    /// This replica's own replication address when it saved its `peers`. Older versions omit it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// The master's log end when this slave began with an empty or restored log, or `u64::MAX` until
    /// the master has reported it. Messages before it may have been acknowledged without this store.
    /// A slave of RocketMQ, which has no epochs, saves every known gap here.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub catch_up_to: Option<u64>,
    /// The log position at which this replica started without its replication settings.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detached_at: Option<LogPosition>,
    /// True if no other replica can know the last epoch, because replication is disabled.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_unreplicated: bool,
    /// The highest epoch of this log that a name server has reported. A promotion must exceed it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub registered_epoch: Option<u64>,
    /// The end of this slave's log when its master reported a graceful shutdown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub master_stopped_at: Option<u64>,
    /// The epoch with which this broker last replaced a master whose whole log it had.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub handover_epoch: Option<u64>,
    /// True from when this replica follows a master until it is promoted, or until it has led without
    /// a promotion for long enough that the former master's queue locks have expired.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub was_slave: bool,
}

/// The value of [`ReplicaState::catch_up_to`] before the slave has reached its master.
pub(crate) const UNKNOWN_END: u64 = u64::MAX;

/// A failure to load or save the [`ReplicaState`].
#[derive(Debug, thiserror::Error)]
pub enum ReplicaStateError {
    /// An I/O operation failed.
    #[error("{path}: {source}")]
    Disk {
        /// The path of the file.
        path: String,
        /// The I/O error.
        source: io::Error,
    },
    /// The file is corrupt or has an unknown format.
    #[error(
        "failed to parse {path}: {cause}; restore it from a backup. Without this file the log's \
         history is unknown, so a slave must start with an empty store, as must the slaves of a \
         master"
    )]
    Damaged {
        /// The path of the file.
        path: String,
        /// The parse error.
        cause: String,
    },
}

impl ReplicaState {
    /// Returns the epochs from which the number of a promotion's epoch is derived.
    pub(crate) fn epochs_for_promotion(&self) -> Epochs {
        let mut epochs = self.epochs.clone();
        if let Some(number) = self.registered_epoch {
            epochs.reserve_through(number);
        }
        epochs
    }

    /// Makes this master a slave with the broker id `id`, because a name server knows the later
    /// `epoch`. The slave finds its master through the name servers.
    pub fn yield_to(&mut self, epoch: u64, id: i64) {
        tracing::warn!(epoch, "a later master has registered; this broker becomes its slave");
        self.registered_epoch = Some(epoch);
        self.seat = Some(AssignedRole::Slave { master: String::new(), id });
    }

    /// Records that a peer uses this replication address. The address becomes one of the first to
    /// be tried, so that abandoned addresses do not delay the search for a live replica.
    pub fn add_peer(&mut self, peer: &str) {
        if peer.is_empty() {
            return;
        }
        let position = self.peers.iter().position(|known| known == peer).unwrap_or_else(|| {
            self.peers.push(peer.to_owned());
            self.peers.len() - 1
        });
        if position >= PEERS_TRIED_FIRST {
            self.peers[..=position].rotate_right(1);
        }
        self.peers.truncate(PEERS_MAX);
        self.suspended_peers.retain(|suspended| self.peers.contains(suspended));
        self.confirm_peer(peer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn abandoned_peer_addresses_are_tried_last_and_eventually_dropped() {
        let mut state = ReplicaState::default();
        for number in 0..100 {
            let moved = format!("moved:{number}");
            state.add_peer("fixed:1");
            state.add_peer(&moved);
            assert!(state.peers.iter().take(PEERS_TRIED_FIRST).any(|peer| *peer == moved));
            assert!(state.peers.iter().take(PEERS_TRIED_FIRST + 1).any(|peer| peer == "fixed:1"));
        }
        assert_eq!(state.peers.len(), PEERS_MAX);
    }
}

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
//! This crate performs no I/O. [`Election::step`] returns the effects for its caller to perform.

mod addresses;
pub mod commit_point;
mod coordinator;
mod counters;
mod decision;
pub mod epochs;
mod handshake;
pub mod identity;
mod interface;
mod members;
#[cfg(test)]
#[cfg(feature = "model-check")]
mod model;
mod node;
mod peer_message;
mod process;
mod raft_storage;
mod receive;
mod recovery;
mod restore;
mod sites;
pub mod startup;
mod step;
mod waiting;
mod wholeness;
mod witness;

pub use decision::{Decision, LogPosition};
pub use handshake::Handshake;
pub use interface::{BrokerStatus, ElectionConfig, Now, Voter};
pub use members::{Change, Members, Peer};
pub use node::{Election, Output, Probe};
pub use peer_message::PeerMessage;
pub use raft_storage::PersistentState;
pub use step::Input;
pub use waiting::BROKER_NAME_PLACEHOLDER;

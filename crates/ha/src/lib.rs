//! CommitLog replication and leader election.
//!
//! ```text
//! slave ── Hello ──► master           the slave's log range and epochs
//!       ◄─ Welcome ─                  accepted; or Refused, with the reason
//!       ◄─ Data, Table, Heartbeat ─   log records, metadata tables, the commit point
//!       ── Ack, Commits ──►           replicated offsets; consumer offsets committed on the slave
//! ```
//!
//! The same protocol serves a master with static slaves and an elected leader with its followers.
//! `leader.rs` and `follower.rs` implement the two sides. `group.rs`, `pair.rs` and `rocketmq.rs`
//! find the leader. `auth.rs` authenticates every connection if the cluster has a secret.
//!
//! *Invariant:* a slave appends only at the end of its own log, and only from a master whose log is
//! identical up to that offset. Comparing the [`Epochs`] of both logs establishes this.
//!
//! This crate knows nothing about client requests or topics. The broker supplies its metadata
//! tables as opaque bytes.

mod addresses;
mod auth;
mod compat;
mod config;
mod consensus;
mod detached;
mod epochs_copy;
mod follower;
mod frame;
mod group;
mod handles;
mod health;
mod identity;
mod leader;
mod legacy;
mod lifecycle;
mod local_files;
mod mode;
mod node;
mod outage_log;
mod pair;
mod queue_offsets;
mod record_versions;
mod repair;
mod replica_state;
mod replicas;
mod replication_delay;
mod rocketmq;
mod snapshot;
mod snapshot_reader;

pub use compat::*;
pub use config::{Foreign, HaConfig, SnapshotChunks, Table, Tables};
pub use consensus::{Election, ElectionError};
pub use detached::lead_unreplicated;
pub use election::epochs::{Epoch, Epochs, PROMOTION};
pub use election::{Change, ElectionConfig, Voter, startup};
pub use handles::Handles;
pub use local_files::{LocalFiles, load_identity};
pub use node::Ha;
pub use pair::{role_at_startup, role_at_startup_with_secret};
pub use protocol::replication::{Member, Replica, Standing, Status};
pub use replica_state::{AssignedRole, ReplicaState, ReplicaStateError};
pub use snapshot_reader::SnapshotReader;

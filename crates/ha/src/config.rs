//! The settings and the metadata tables that the broker supplies.

use std::time::Duration;

use bytes::Bytes;
use runtime::Boxed;

use crate::snapshot_reader::SnapshotReader;

/// The replication settings of one broker.
#[derive(Clone, Debug)]
pub struct HaConfig {
    /// The cluster name. Replicas from another cluster are rejected.
    pub cluster: String,
    /// The broker name. Replicas with another broker name are rejected.
    pub name: String,
    /// The broker id that this broker registers with.
    pub id: i64,
    /// The configured broker id.
    pub configured_id: i64,
    /// True if this broker is the master or leader, and accepts messages.
    pub leads: bool,
    /// The number of replicas, including the master, that must have a message before it is
    /// acknowledged. `None` means asynchronous replication.
    pub copies: Option<usize>,
    /// This broker's address for clients.
    pub address: String,
    /// This broker's address for other replicas.
    pub ha_address: String,
    /// The master address that a slave tries first.
    pub master: Option<String>,
    /// The CommitLog segment size, which must be equal on all replicas.
    pub segment_size: u64,
    /// The path of the [`ReplicaState`] file.
    pub path: String,
    /// The maximum replication lag, in bytes, for a slave to be considered in sync.
    pub behind_max: u64,
    /// The maximum rate at which a connecting slave reduces its lag, in bytes per second. `None`
    /// means unlimited.
    pub catch_up_rate: Option<u64>,
    /// The heartbeat interval in both directions.
    pub heartbeat: Duration,
    /// A connection is closed after this long without a frame.
    pub silence_max: Duration,
    /// The time for which a send waits for its replication.
    pub ack_timeout: Duration,
}

impl HaConfig {
    /// Returns the time allowed for one frame of a snapshot, or for the fsyncs that install it.
    pub(crate) fn snapshot_time_max(&self) -> Duration {
        self.silence_max * 15
    }
}

/// A broker metadata table that is replicated to slaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Table {
    /// Topic configurations. They are sent before the first message of a topic.
    Topics,
    /// Consumer group configurations. They are sent before a group's first retry message.
    Groups,
    /// Consumer offsets. They are sent after the messages that they refer to.
    Offsets,
    /// The delivery progress of delayed messages. It is sent after the delivered messages.
    Delays,
    /// The number of transaction checks for each half message.
    Checks,
    /// Topic deletions. They are sent after the messages that they delete.
    Deletions,
}

impl Table {
    /// All of them.
    pub const ALL: [Table; 6] = [
        Table::Topics,
        Table::Groups,
        Table::Offsets,
        Table::Delays,
        Table::Checks,
        Table::Deletions,
    ];
}

/// The chunks of a snapshot, which are encoded on demand. No chunk is empty.
pub type SnapshotChunks = Box<dyn Iterator<Item = Bytes> + Send>;

/// Access to the broker's metadata tables in serialized form.
pub trait Tables: Send + Sync {
    /// Returns a number that changes whenever `table` changes.
    fn version(&self, table: Table) -> u64;
    /// Returns the current contents of `table`.
    fn text(&self, table: Table) -> Bytes;
    /// Replaces `table` with the master's version. Every table except the offsets is durable on
    /// return.
    fn take<'a>(&'a self, table: Table, text: Bytes) -> Boxed<'a, Result<(), String>>;
    /// On a slave, starts to flush the offsets that [`Tables::take`] has applied, without waiting
    /// for the next periodic flush.
    fn flush_offsets(&self) {}
    /// On a slave, returns the locally committed offsets that have not been sent to the master. If
    /// `again` is true, also returns offsets that were sent but that the master does not have yet.
    fn commits(&self, again: bool) -> Option<Bytes>;
    /// On a master, merges offsets that were committed on a slave.
    fn take_commits(&self, text: &Bytes);
    /// On a slave, determines whether the master registered with the name servers is a RocketMQ
    /// broker.
    fn foreign_master(&self) -> Boxed<'_, Foreign>;
    /// On a slave of a RocketMQ master, fetches and applies the master's tables.
    fn fetch(&self) -> Boxed<'_, Result<(), String>>;
    /// On a slave of a RocketMQ master, continues the queues whose messages have all expired there.
    fn fetch_expired_offsets(&self) -> Boxed<'_, Result<(), String>> {
        Box::pin(std::future::ready(Ok(())))
    }
    /// On a slave of a RocketMQ master, returns the reason why this broker could not replace that
    /// master, if there is one. An error means that the master could not be queried.
    fn unsupported_master(&self) -> Boxed<'_, Result<Option<String>, String>> {
        Box::pin(std::future::ready(Ok(None)))
    }
    /// On a slave of a RocketMQ master, returns the end of that master's log, if the master reports it.
    fn master_log_end(&self) -> Boxed<'_, Option<u64>> {
        Box::pin(std::future::ready(None))
    }
    /// On a follower, returns an opaque description of its replicated state for the handshake. With
    /// `None`, the leader sends the tables instead of a snapshot.
    fn state_summary(&self) -> Option<String> {
        None
    }
    /// On a leader, returns a whole snapshot if the older follower that sent `summary` needs one.
    fn snapshot_for<'a>(&'a self, _summary: &'a str) -> Boxed<'a, Option<Bytes>> {
        Box::pin(std::future::ready(None))
    }
    /// On a follower, installs an older leader's snapshot. The snapshot is durable on return.
    fn install(&self, _snapshot: Bytes) -> Boxed<'_, Result<(), String>> {
        Box::pin(std::future::ready(Err("this broker does not support snapshots".to_owned())))
    }
    /// Returns the newest record version that the broker understands. From version 2, snapshots are
    /// transferred in chunks.
    fn record_version(&self) -> u32 {
        1
    }
    /// Returns the cause if the replicated state may differ from that of the other replicas.
    fn state_defect(&self) -> Option<String> {
        None
    }
    /// Returns the base of the replicated state. Followers reconnect when their leader's changes.
    fn state_base(&self) -> Option<u64> {
        None
    }
    /// On a leader, returns true if the follower that sent `summary` must receive a snapshot. An
    /// error is the reason for refusing that follower.
    fn must_send_snapshot(&self, _summary: &str) -> Result<bool, String> {
        Ok(false)
    }
    /// Returns a snapshot, unless the state has a defect.
    fn snapshot_chunks(&self) -> Boxed<'_, Result<SnapshotChunks, String>> {
        Box::pin(std::future::ready(Err("this broker does not support snapshots".to_owned())))
    }
    /// Like [`Tables::snapshot_chunks`], in an encoding for a replica with this record version.
    fn snapshot_chunks_for(&self, _version: u32) -> Boxed<'_, Result<SnapshotChunks, String>> {
        self.snapshot_chunks()
    }
    /// On a follower, reads all chunks and installs the snapshot, which is durable on return.
    fn install_chunks<'a>(
        &'a self,
        _from: &'a mut SnapshotReader,
    ) -> Boxed<'a, Result<(), String>> {
        Box::pin(std::future::ready(Err("this broker does not support snapshots".to_owned())))
    }
    /// Like [`Tables::take_commits`], for a slave whose log ends at `end`. Returns false if the call
    /// must be repeated later.
    fn try_take_commits(&self, text: &Bytes, _end: u64) -> bool {
        self.take_commits(text);
        true
    }
    /// Returns the cause if the master denied the last query of [`Tables::foreign_master`].
    fn master_denial(&self) -> Option<String> {
        None
    }
    /// Returns the client addresses that the reachable name servers list under this broker name, or
    /// `None` if no name server is configured.
    fn registered_replicas(&self) -> Boxed<'_, Option<Vec<String>>> {
        Box::pin(std::future::ready(None))
    }
    /// Returns true if the log was restored from a bucket.
    fn is_restored(&self) -> bool {
        false
    }
    /// On a follower, returns true if it must reconnect to request a snapshot.
    fn needs_snapshot(&self) -> bool {
        false
    }
}

/// Whether a slave's master is a RocketMQ broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Foreign {
    /// The master is assumed to speak this crate's protocol.
    No,
    /// The master is a RocketMQ broker whose log covers this offset range.
    Yes(std::ops::Range<u64>),
    /// The master could not be identified.
    Unknown,
}

//! Transfers snapshots of the replicated state, and tracks the record versions of the peers.

use std::io;

use bytes::Bytes;
use runtime::Stream;
use runtime::sync::yield_now;

use crate::auth::HANDSHAKE_TIMEOUT;
use crate::frame::{self, Frame, Hello};
use crate::node::Ha;
use crate::snapshot_reader::SnapshotReader;

/// The first record version whose replicas exchange snapshots in chunks.
const CHUNKED_SINCE: u32 = 2;

impl Ha {
    /// Returns the replication addresses of the other members, or of the known replicas of a pair.
    pub fn other_replicas(&self) -> Vec<String> {
        let mut all: Vec<String> = match self.election() {
            Some(election) => election.members().into_iter().map(|it| it.address).collect(),
            None => self.state().peers.clone(),
        };
        all.retain(|address| address != self.ha_address());
        all
    }

    /// Returns the newest record version that all other replicas have reported to this leader.
    /// Returns `None` if a replica has not connected yet, or if there is no other replica.
    pub fn common_record_version(&self) -> Option<u32> {
        let peers = match self.election() {
            Some(election) => election.members().iter().map(|it| it.id.to_string()).collect(),
            None => self.other_replicas(),
        };
        let versions = self.0.record_versions.lock();
        peers.iter().map(|peer| versions.get(peer).copied()).min().flatten()
    }

    /// Returns the ids of the followers' connections. A follower that reconnects has a new id.
    pub fn follower_connections(&self) -> Vec<u64> {
        self.0.replicas.connections()
    }

    /// Returns the record version of the last hotfire leader that accepted this follower.
    pub fn leader_record_version(&self) -> Option<u32> {
        self.link().record_version
    }

    /// Records the version of an accepted follower.
    pub(crate) fn record_follower_version(&self, hello: &Hello) {
        let peer = self.election().map_or(hello.ha_address.clone(), |_| hello.id.to_string());
        let mut versions = self.0.record_versions.lock();
        versions.insert(peer, hello.record_version);
        self.0.version_reports.raise_to(self.0.version_reports.reached() + 1);
    }

    pub(crate) fn uses_chunks(&self, peer_version: u32) -> bool {
        peer_version.min(self.0.tables.record_version()) >= CHUNKED_SINCE
    }

    /// Sends a snapshot in chunks, followed by an empty chunk.
    pub(crate) async fn send_chunks(&self, to: &mut Stream, peer_version: u32) -> io::Result<()> {
        let chunks =
            self.0.tables.snapshot_chunks_for(peer_version).await.map_err(io::Error::other)?;
        for chunk in chunks.chain([Bytes::new()]) {
            let timeout = self.0.config.snapshot_time_max();
            self.0.handles.within(timeout, frame::write(to, &Frame::Snapshot(chunk))).await?;
            yield_now().await;
        }
        Ok(())
    }

    pub(crate) fn snapshot_reader(&self, stream: Stream) -> SnapshotReader {
        let (handles, timeout) = (self.0.handles.clone(), self.0.config.snapshot_time_max());
        SnapshotReader { stream, handles, timeout }
    }

    /// Requests the state of the slave at `peer`, for a replica that has lost its own. Returns the
    /// snapshot and the offset up to which both logs are identical, or `None` if the slave has no
    /// intact state of this log.
    ///
    /// # Errors
    /// Returns an error if the slave is unreachable or cannot serve the request.
    pub async fn request_state(&self, peer: &str) -> io::Result<Option<(SnapshotReader, u64)>> {
        let is_suspended = self.state().suspended_peers.iter().any(|suspended| suspended == peer);
        if is_suspended && self.election().is_none() {
            return Err(io::Error::other("the slave has not registered since this store moved"));
        }
        let hello = Hello { recovers_state: true, ..self.hello(true) };
        let request = self.0.auth.request(peer, Frame::Hello(hello.clone()), HANDSHAKE_TIMEOUT);
        match request.await? {
            (Frame::Welcome(it), stream) if self.uses_chunks(it.record_version) => {
                let common = hello.epochs.common(hello.end, &it.epochs, it.end.unwrap_or(0));
                let common = common.filter(|_| it.snapshot_follows == Some(true));
                // A peer that has missed an epoch may also have missed its base. Only a leader, which
                // would otherwise adopt its own state, accepts that risk.
                let is_current = self.0.config.leads || !it.epochs.is_older_than(&hello.epochs);
                let common = common.filter(|_| is_current);
                let expired = it.expired.filter(|it| it.position <= hello.end && common.is_some());
                if let Some(theirs) = expired {
                    self.0.store.adopt_expired_offsets(&theirs).await?;
                }
                Ok(common.map(|common| (self.snapshot_reader(stream), common)))
            }
            (Frame::Refused(it), _) => Err(io::Error::other(it.cause)),
            _ => Err(io::Error::other("the slave runs an older version")),
        }
    }
}

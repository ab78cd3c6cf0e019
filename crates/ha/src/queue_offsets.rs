//! Exchanges the queue offsets of expired messages when a follower connects.
//!
//! The exchange goes both ways, because the leader may be the replica that lacks them: older
//! versions did not send them to a new replica.

use std::io;

use store::ExpiredOffsets;

use crate::node::Ha;

/// The number of queues that a log message names.
const NAMED_MAX: usize = 10;

impl Ha {
    /// Returns the number of queues with messages that another replica does not serve, because an
    /// older version assigned their offsets twice.
    pub fn conflicting_queues(&self) -> usize {
        let conflicts = self.0.conflicts.lock();
        conflicts.values().copied().max().unwrap_or(0)
    }

    /// Returns the offsets to send. An unreadable queue is an error only for a peer whose log
    /// `is_empty`, because any other peer has offsets of its own.
    pub(crate) async fn expired_offsets(
        &self,
        peer_start: u64,
        is_empty: bool,
    ) -> io::Result<ExpiredOffsets> {
        self.0.store.expired_offsets(peer_start).await.or_else(|error| {
            tracing::error!(%error, "failed to read the queue offsets; run `hotfire store check`");
            if is_empty { Err(error) } else { Ok(ExpiredOffsets::default()) }
        })
    }

    /// Compares the offsets of `peer` with the local queues in the background, and reports conflicts.
    pub(crate) fn compare_queues(&self, peer: &str, theirs: ExpiredOffsets) {
        if theirs.topics.is_empty() {
            return;
        }
        let (ha, peer) = (self.clone(), peer.to_owned());
        self.0.handles.tasks.detach("ha.compare", async move {
            runtime::sync::race(ha.0.ended.stopped(), ha.report_conflicts(peer, &theirs)).await;
        });
    }

    async fn report_conflicts(&self, peer: String, theirs: &ExpiredOffsets) {
        let queues = match self.0.store.conflicting_queues(theirs).await {
            Ok(queues) => queues,
            Err(error) => {
                return tracing::warn!(peer, %error, "failed to compare the queue offsets");
            }
        };
        if !queues.is_empty() {
            tracing::error!(
                peer,
                count = queues.len(),
                queues = ?&queues[..queues.len().min(NAMED_MAX)],
                "the replicas disagree on queue offsets, so the peer does not serve some messages; \
                 see \"Conflicting queue offsets\" in docs/operate/upgrading.md"
            );
        }
        self.0.conflicts.lock().insert(peer, queues.len());
    }
}

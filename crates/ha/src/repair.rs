//! Repairs corrupt ranges of the CommitLog by fetching them from other replicas.

use std::io;
use std::ops::Range;
use std::time::Duration;

use runtime::Stream;
use runtime::sync::race;
use store::Corruption;

use crate::frame::{self, Fetch, Frame};
use crate::node::Ha;

/// The timeout for fetching a range from one replica, which may have to read it from disk.
const FETCH_WAIT_MAX: Duration = Duration::from_secs(5);
/// The initial backoff between attempts to repair quarantined ranges. It doubles up to
/// `BACKOFF_MAX`.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(60);

impl Ha {
    /// Runs `work`, and repairs the corruption that the store reports until `work` completes.
    pub(crate) async fn repair_during(self, work: impl Future<Output = ()>) {
        let mut reports = self.0.store.corruptions();
        let repairing = async {
            while let Some(corruption) = reports.recv().await {
                self.repair(corruption).await;
            }
            std::future::pending().await
        };
        tokio::select! {
            biased;
            () = work => {}
            () = repairing => {}
            () = self.repair_quarantined_loop() => {}
        }
    }

    /// Tries to repair quarantined ranges immediately, then with exponential backoff, and whenever a
    /// read is about to skip a quarantined message.
    async fn repair_quarantined_loop(&self) {
        let mut backoff = BACKOFF_MIN;
        loop {
            match self.0.store.repair_quarantined().await {
                Ok(true) => self.0.changed.stop(),
                Ok(false) => {}
                Err(error) => tracing::error!(%error, "failed to repair quarantined ranges"),
            }
            race(self.0.handles.clock.sleep(backoff), self.0.store.repair_requested()).await;
            backoff = BACKOFF_MAX.min(backoff * 2);
        }
    }

    async fn repair(&self, mut corruption: Corruption) {
        let others: Vec<String> = match self.election() {
            Some(election) => election.members().into_iter().map(|it| it.address).collect(),
            None => self.state().peers.clone(),
        };
        for other in others {
            let Range { start: from, end: to } = corruption.range();
            let fetch = Frame::Fetch(Fetch { from, to, epochs: self.state().epochs.clone() });
            let response = self.0.auth.request(&other, fetch, FETCH_WAIT_MAX).await;
            if let Ok((Frame::Data { bytes, .. }, _)) = response {
                let Err(still) = corruption.repair(bytes) else { return };
                corruption = still;
            }
            tracing::warn!(
                other,
                range = ?corruption.range(),
                "failed to fetch a valid copy of a corrupt range from this replica"
            );
        }
    }

    /// Sends the requested range of the log, as far as the epochs show that both logs are identical.
    pub(crate) async fn send_range(&self, stream: &mut Stream, fetch: Fetch) -> io::Result<()> {
        let (Fetch { from, to, epochs }, end) = (fetch, self.0.store.replicated_to());
        let common = self.state().epochs.common(end, &epochs, to);
        let Some(to) = common.filter(|common| *common > from) else {
            return Err(io::Error::other(format!(
                "cannot serve a repair request: the local log does not match the requester's at \
                 offset {from}"
            )));
        };
        let bytes = self.0.store.unchecked(from..to).await?;
        frame::write(stream, &Frame::Data { from, next: to, commit_point: 0, bytes }).await
    }
}

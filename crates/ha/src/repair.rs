//! Repairs corrupt ranges of the CommitLog by fetching them from other replicas.

use std::io;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use runtime::Stream;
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
    /// read reaches a quarantined message. The backoff does not grow while readers must wait.
    async fn repair_quarantined_loop(&self) {
        let mut backoff = BACKOFF_MIN;
        let changes = self.0.store.quarantine_changes();
        loop {
            let changed = changes.wait(changes.reached() + 1);
            match self.0.store.repair_quarantined().await {
                Ok(true) => self.0.changed.stop(),
                Ok(false) => {}
                Err(error) => tracing::error!(%error, "failed to repair quarantined ranges"),
            }
            if self.0.store.awaits_repair(0..u64::MAX) {
                backoff = BACKOFF_MIN;
            }
            tokio::select! {
                biased;
                () = self.0.handles.clock.sleep(backoff) => {}
                () = self.0.store.repair_requested() => {}
                _ = changed, if self.election().is_some() => {}
            }
            backoff = BACKOFF_MAX.min(backoff * 2);
        }
    }

    /// Requests a valid copy from each replica in turn. In a replica group, confirms the loss of the
    /// range if every voter responds without one.
    async fn repair(&self, mut corruption: Corruption) {
        let others: Vec<(String, bool)> = match self.election() {
            Some(election) => {
                let mut members = election.members();
                members.sort_by_key(|it| it.silent_ms.unwrap_or(u64::MAX));
                members.into_iter().map(|it| (it.address, election.votes(it.id))).collect()
            }
            None => self.state().confirmed_peers().into_iter().map(|peer| (peer, false)).collect(),
        };
        let mut is_lost = self.election().is_some_and(|election| election.knows(election.id()));
        for (other, is_voter) in others {
            let Range { start: from, end: to } = corruption.range();
            let fetch = Frame::Fetch(Fetch { from, to, epochs: self.state().epochs.clone() });
            let response = self.0.auth.request(&other, fetch, FETCH_WAIT_MAX).await;
            if let Ok((Frame::Data { bytes, .. }, _)) = response {
                let Err(still) = corruption.repair(bytes) else { return };
                corruption = still;
            } else {
                is_lost &= !is_voter;
            }
            tracing::warn!(
                other,
                range = ?corruption.range(),
                "failed to fetch a valid copy of a corrupt range from this replica"
            );
        }
        if is_lost {
            corruption.confirm_loss();
        }
    }

    /// Sends the requested range of the log, as far as the epochs show that both logs are identical.
    /// An empty response means that this replica has no copy. If that is uncertain, it sends nothing.
    pub(crate) async fn send_range(&self, stream: &mut Stream, fetch: Fetch) -> io::Result<()> {
        let (Fetch { from, to, epochs }, store) = (fetch, &self.0.store);
        let stored = store.min_offset().0..store.replicated_to();
        let common = self.state().epochs.common(stored.end, &epochs, to);
        let is_quarantined =
            || store.quarantined().iter().any(|it| (it.from..it.to).contains(&from));
        let bytes = match common {
            _ if !stored.contains(&from) => Bytes::new(),
            Some(common) if common <= from => Bytes::new(),
            Some(common) => match store.unchecked(from..common).await {
                Err(_) if is_quarantined() => Bytes::new(),
                bytes => bytes?,
            },
            None => {
                let cause = "failed to serve a repair request: the logs have no epoch in common";
                return Err(io::Error::other(cause));
            }
        };
        let next = from + bytes.len() as u64;
        frame::write(stream, &Frame::Data { from, next, commit_point: 0, bytes }).await
    }
}

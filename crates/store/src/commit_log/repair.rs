//! Overwrites corrupt records with the bytes from another replica.
//!
//! *Invariant:* only a corrupt or unreadable range is overwritten, and only with valid records
//! whose offset fields match. A repair is not fsynced. If a power loss undoes it, the range is
//! repaired again.

use std::io;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use runtime::sync::Closed;
use tokio::sync::{mpsc, oneshot};

use super::corruption::Corruption;
use super::log::CommitLog;
use super::read::next_at;
use crate::segment_set::Segment;

/// The maximum length of a repaired range, because the range is held in memory.
const REPAIR_LEN_MAX: u64 = 64 << 20;
/// How long a read waits for a repair attempt before it skips a quarantined message. This is below
/// the clients' request timeouts, so that an unresponsive replica cannot stop consumption.
const ATTEMPT_WAIT_MAX: Duration = Duration::from_secs(2);

impl CommitLog {
    /// See [`crate::Store::corruptions`].
    pub(crate) fn corruptions(&self) -> mpsc::Receiver<Corruption> {
        let (reports, corruptions) = mpsc::channel(1);
        let mut current = self.repairs.reports.lock();
        if current.as_ref().is_none_or(mpsc::Sender::is_closed) {
            *current = Some(reports);
        }
        corruptions
    }

    /// Returns true if the replication layer accepts repair requests.
    pub(crate) fn can_repair(&self) -> bool {
        let reports = self.repairs.reports.lock();
        reports.as_ref().is_some_and(|reports| !reports.is_closed())
    }

    /// Returns the number of repaired ranges. A reader retries a failed read if this changed
    /// meanwhile.
    pub(crate) fn repairs(&self) -> u64 {
        self.repairs.count.load(Ordering::Acquire)
    }

    /// Requests an attempt to repair the quarantined ranges, and waits up to [`ATTEMPT_WAIT_MAX`]
    /// for it to finish.
    ///
    /// # Errors
    /// Returns an error if repaired messages become readable only after a restart.
    pub(crate) async fn request_repair(&self) -> Result<(), Closed> {
        let (requested, attempted) = (&self.repairs.requested, &self.repairs.attempted);
        if !self.quarantine.is_empty() {
            let request = requested.reached() + 1;
            requested.raise_to(request);
            // After a timeout, the caller continues as after a failed attempt.
            let _ = self.clock.timeout(ATTEMPT_WAIT_MAX, attempted.wait(request)).await;
        }
        attempted.closed().map_or(Ok(()), Err)
    }

    /// See [`crate::Store::repair_requested`].
    pub(crate) async fn repair_requested(&self) {
        // This watermark is never closed.
        let _ = self.repairs.requested.wait(self.repairs.attempted.reached() + 1).await;
    }

    /// Runs `attempt`, and then wakes the readers that requested a repair before it started.
    pub(crate) async fn attempt_repair<T>(&self, attempt: impl Future<Output = T>) -> T {
        let requests = self.repairs.requested.reached();
        let result = attempt.await;
        self.repairs.attempted.raise_to(requests);
        result
    }

    /// Stops reads from skipping messages, because the next startup restores some of them.
    pub(crate) fn note_pending_rebuild(&self) {
        self.repairs.attempted.close("the broker must restart to rebuild a repaired queue");
    }

    /// Tries to repair a quarantined range. Returns its records and whether this call rewrote them,
    /// or `None` if no replica can supply any. The records may cover only the start of the range.
    pub(crate) async fn repair_quarantined(
        &self,
        range: Range<u64>,
    ) -> io::Result<Option<(Bytes, bool)>> {
        let limit = self.flushed.reached().min(range.start.saturating_add(REPAIR_LEN_MAX));
        let holds =
            |segment: &Segment| range.end <= segment.end().min(limit) && self.refusal().is_none();
        let Some(segment) = self.segments.find(range.start).filter(holds) else { return Ok(None) };
        self.load(&segment, range.clone()).await;
        let is_corrupt =
            next_at(&segment, range.start).is_err() || segment.slice(range.clone()).is_err();
        let end =
            if is_corrupt { self.repair(&segment, range.clone()).await } else { Some(range.end) };
        end.map(|end| Ok((segment.slice(range.start..end)?, is_corrupt))).transpose()
    }

    /// Requests the corrupt `range` from a replica and overwrites it, or the prefix that the replica
    /// has. Returns the end of the repaired part, or `None` on failure.
    pub(super) async fn repair(&self, segment: &Segment, range: Range<u64>) -> Option<u64> {
        let from = range.start;
        let reports = self.repairs.reports.lock().clone();
        let (answer, answered) = oneshot::channel();
        // If the receiver is gone, the report is dropped, which ends the wait below with an error.
        let _ = reports?.send(Corruption { range, segment_end: segment.end(), answer }).await;
        let bytes = answered.await.ok()?;
        let to = from + bytes.len() as u64;
        if let Err(error) = segment.write(from, &[&bytes]) {
            tracing::error!(from, to, %error, "failed to rewrite a corrupt CommitLog range");
            return None;
        }
        runtime::sometimes!("store: damage was repaired from another copy");
        tracing::warn!(
            from,
            to,
            "repaired a corrupt CommitLog range from a replica; check this disk"
        );
        self.repairs.count.fetch_add(1, Ordering::Release);
        Some(to)
    }

    /// See [`crate::Store::unchecked`].
    pub(crate) async fn unchecked(&self, range: Range<u64>) -> io::Result<Bytes> {
        let limit = self.committed.reached().min(range.start.saturating_add(REPAIR_LEN_MAX));
        let holds = |segment: &Segment| !range.is_empty() && range.end <= limit.min(segment.end());
        let segment = self.segments.find(range.start).filter(|segment| holds(segment));
        let segment = segment.ok_or(io::ErrorKind::NotFound)?;
        self.load(&segment, range.clone()).await;
        segment.slice(range)
    }
}

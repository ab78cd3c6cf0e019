//! Flushing: from what stands in the segments to durable. One task: the watermark has one raiser.

use std::sync::Arc;
use std::time::Duration;

use runtime::sync::{Closed, Either, Stop, race};

use super::log::CommitLog;
use crate::config::FlushMode;
use crate::layout::PAGE_LEN;

/// When so many bytes wait, asynchronous flush makes no pause: a fast producer writes as much as the device
/// takes, which must not stand still half of the time. Few of them, because a flush of 64 MiB stops a
/// virtual machine for 20 ms.
const FLUSHED_AT_ONCE: u64 = 4 << 20;

/// Syncs what was appended, as the flush mode says, until it is stopped or a sync fails. A sync
/// that has begun is always waited for: its result must not be lost.
pub(crate) async fn keep_flushing(log: Arc<CommitLog>, stop: Stop) {
    if log.settle().await.is_err() {
        return;
    }
    loop {
        let Either::Right(Ok(())) = race(stop.stopped(), log.due()).await else { return };
        if log.flush().await.is_err() {
            return;
        }
    }
}

impl CommitLog {
    /// Settles what recovery left to be done while messages are taken already, and raises
    /// `flushed` to its end.
    ///
    /// # Errors
    /// [`Closed`] when that failed: the store is poisoned, now and for ever.
    pub(crate) async fn settle(&self) -> Result<(), Closed> {
        let Some(unsettled) = &self.unsettled else { return Ok(()) };
        let settled = unsettled.settle(&self.segments).await;
        settled.map_err(|error| {
            self.poison(&format!("what recovery found could not be made durable: {error}"))
        })?;
        tracing::info!(to = unsettled.to, "what recovery found is durable");
        self.flushed.raise_to(unsettled.to);
        Ok(())
    }

    /// Syncs everything that stands in the segments and raises `flushed`: one group commit.
    ///
    /// # Errors
    /// [`Closed`] when the sync failed: the store is poisoned, now and for ever.
    pub(crate) async fn flush(&self) -> Result<(), Closed> {
        let (from, to) = (self.flushed.reached(), self.committed.reached());
        for segment in self.segments.within(from..to) {
            let began = self.clock.monotonic();
            self.syncing.begin(began);
            let synced = segment.sync(from..to).await;
            self.syncing.end();
            self.timings.flush.record(self.clock.monotonic().since(began), 1);
            if let Err(error) = synced {
                let base = segment.base;
                return Err(self.poison(&format!("CommitLog segment {base}: sync failed: {error}")));
            }
        }
        self.flushed.raise_to(to);
        Ok(())
    }

    /// Returns when a flush is due; an idle log sets no timer.
    async fn due(&self) -> Result<(), Closed> {
        let flushed = self.flushed.reached();
        self.committed.wait(flushed + 1).await?;
        if self.config.flush == FlushMode::Sync {
            return Ok(());
        }
        let ordinary = self.ordinary_due(flushed);
        match race(self.flush_wanted().wait(flushed + 1), ordinary).await {
            Either::Left(_) => Ok(()),
            Either::Right(due) => due,
        }
    }

    /// Returns when a flush is due that nobody waits for.
    async fn ordinary_due(&self, flushed: u64) -> Result<(), Closed> {
        let thorough =
            self.clock.monotonic() + Duration::from_millis(self.config.flush_thorough_ms);
        let pause = Duration::from_millis(self.config.flush_interval_ms);
        let many = self.committed.wait(flushed + FLUSHED_AT_ONCE);
        if let Ok(reached) = self.clock.timeout(pause, many).await {
            return reached;
        }
        let least = flushed + self.config.flush_pages_least * PAGE_LEN;
        match self.clock.timeout_at(thorough, self.committed.wait(least)).await {
            Ok(reached) => reached,
            Err(_elapsed) => Ok(()),
        }
    }
}

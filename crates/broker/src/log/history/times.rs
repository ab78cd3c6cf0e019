//! Finds the store times of messages, and searches queues by time.

use message::QueueOffset;
use message::record::{View, views};
use state::TierSegment;
use store::{Boundary, QueueHandle};

use super::view::{History, refuse, upload_of};
use crate::base::Refusal;

impl History<'_> {
    /// Returns the store time of the first tiered message at or after `at`, and its offset.
    async fn tiered_time(
        &self,
        queue: &QueueHandle,
        at: u64,
    ) -> Result<Option<(u64, u64)>, Refusal> {
        let runs = Box::pin(self.read_at(queue, QueueOffset(at), 1)).await?;
        let first = runs.first().and_then(|run| View::parse(run).ok());
        Ok(first.map(|view| (view.store_timestamp, view.queue_offset.0)))
    }

    /// Returns the store time of a message for a statistic, or `None` if the message is not stored or
    /// the bucket does not return it. Lag must remain visible while the bucket is down.
    pub(crate) async fn store_time_if_available(
        &self,
        queue: &QueueHandle,
        at: u64,
    ) -> Result<Option<u64>, Refusal> {
        let local = self.replica.store.store_time(queue, QueueOffset(at)).await?;
        if local.is_some() || !self.has_packs(queue) {
            return Ok(local);
        }
        let tiered = self.tiered_time(queue, at).await.unwrap_or_else(|refusal| {
            tracing::debug!(cause = refusal.remark, "failed to read the time of a tiered message");
            None
        });
        Ok(tiered.filter(|(_, offset)| *offset == at).map(|(time, _)| time))
    }

    /// Like [`store::Store::earliest_time`], for both tiers.
    pub(crate) async fn earliest_time(&self, queue: &QueueHandle) -> Result<Option<u64>, Refusal> {
        self.check_manifest(queue)?;
        let local = self.replica.store.earliest_time(queue).await?;
        if !self.starts_in_tier(queue).await {
            return Ok(local);
        }
        let tiered = self.tiered_time(queue, self.first_offset(queue)).await?;
        Ok(tiered.map(|(time, _)| time).or(local))
    }

    /// Like [`store::Store::search_offset`], for both tiers. Reads the bucket only if the time
    /// precedes the local messages.
    pub(crate) async fn search_offset(
        &self,
        queue: &QueueHandle,
        time_ms: u64,
        boundary: Boundary,
    ) -> Result<u64, Refusal> {
        let (store, is_upper) = (&self.replica.store, boundary == Boundary::Upper);
        let found = store.search_offset(queue, time_ms, boundary).await?.0;
        if self.replica.tier.is_none() && !self.has_packs(queue) {
            return Ok(found);
        }
        // Both boundaries are next to the first message that was stored at or after `limit_ms`.
        let limit_ms = time_ms.saturating_add(is_upper.into());
        if let Some(earlier) = found.checked_sub((!is_upper).into())
            && let Ok(Some(stored_ms)) = store.store_time(queue, QueueOffset(earlier)).await
            && stored_ms < limit_ms
        {
            return Ok(found);
        }
        self.check_manifest(queue)?;
        if !self.starts_in_tier(queue).await {
            return Ok(found);
        }
        let local = match is_upper {
            true => store.search_offset(queue, limit_ms, Boundary::Lower).await?.0,
            false => found,
        };
        let later =
            self.first_tiered_since(queue, limit_ms).await?.map_or(local, |it| it.min(local));
        Ok(later.saturating_sub(is_upper.into()).max(self.first_offset(queue)))
    }

    /// Returns the first offset whose message may have been stored at or after `time_ms`, or `None` if
    /// all packed messages of the queue are older. Usually reads one index and at most one block.
    async fn first_tiered_since(
        &self,
        queue: &QueueHandle,
        time_ms: u64,
    ) -> Result<Option<u64>, Refusal> {
        let (lookup, first) = (self.lookup()?, self.first_offset(queue));
        let (segments, mut from) = (self.replica.state().tier.segments.clone(), 0_u64);
        loop {
            let is_recent = |segment: &&TierSegment| segment.times.1 >= time_ms;
            let next = segments.range(from..).map(|(_, segment)| segment).find(is_recent);
            let Some(segment) = next else { return Ok(None) };
            from = segment.base + 1;
            let upload = upload_of(segment);
            let range =
                lookup.queue(upload, queue.topic(), queue.queue_id()).await.map_err(refuse)?;
            if segment.times.0 >= time_ms {
                return Ok(Some(range.map_or(first, |range| range.offsets.start.max(first))));
            }
            let Some(range) = range else { continue };
            for number in lookup.blocks_from(upload, &range, first).await.map_err(refuse)? {
                let block = lookup.block(upload, number).await.map_err(refuse)?;
                if block.times.0 >= time_ms {
                    return Ok(Some(block.offsets.start.max(first)));
                }
                if block.times.1 < time_ms {
                    continue;
                }
                let records = lookup.records(upload, &block).await.map_err(refuse)?;
                let mut all = views(&records).map_while(Result::ok).map(|(view, _)| view);
                if let Some(view) =
                    all.find(|it| it.queue_offset.0 >= first && it.store_timestamp >= time_ms)
                {
                    return Ok(Some(view.queue_offset.0));
                }
            }
        }
    }
}

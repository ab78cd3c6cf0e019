//! Finds the first unexpired message of a queue, across the bucket and the local log.
//!
//! A message that is dated in the future expires with the first later message that expires.

use std::ops::ControlFlow::{self, Break, Continue};

use message::record::views;
use store::QueueHandle;

use super::view::{History, refuse, upload_of};
use crate::base::Refusal;

/// A search through the messages of a queue, oldest first.
struct Search {
    cutoff_ms: u64,
    now_ms: u64,
    /// The first of the messages from the future that no expired message follows so far.
    future_from: Option<u64>,
}

impl Search {
    /// Visits the messages from `offset` that have this lowest and highest store time. Returns `None`
    /// if they must be visited in smaller parts, and `Break` with the result of the search.
    fn visit(&mut self, offset: u64, (min_ms, max_ms): (u64, u64)) -> Option<ControlFlow<u64>> {
        if max_ms < self.cutoff_ms {
            self.future_from = None;
        } else if min_ms > self.now_ms {
            self.future_from.get_or_insert(offset);
        } else if min_ms >= self.cutoff_ms {
            return Some(Break(self.future_from.unwrap_or(offset)));
        } else {
            return None;
        }
        Some(Continue(()))
    }
}

impl History<'_> {
    /// Like [`store::Store::first_unexpired`], for both tiers.
    pub(crate) async fn first_unexpired(
        &self,
        queue: &QueueHandle,
        cutoff_ms: u64,
    ) -> Result<u64, Refusal> {
        // The store is searched first, because a segment can move to the bucket in between.
        let local = self.replica.store.first_unexpired(queue, cutoff_ms).await?.0;
        let has_expired_locally = local > queue.min_offset().0;
        self.check_manifest(queue)?;
        if !self.starts_in_tier(queue).await {
            return Ok(local);
        }
        let mut search =
            Search { cutoff_ms, now_ms: self.replica.clock.now_ms(), future_from: None };
        let found = self.search_packs(queue, &mut search).await?;
        let found = found.or(search.future_from.filter(|_| !has_expired_locally));
        Ok(found.map_or(local, |offset| offset.min(local)))
    }

    /// Returns the first unexpired offset, or `None` if the search continues in the local log.
    async fn search_packs(
        &self,
        queue: &QueueHandle,
        search: &mut Search,
    ) -> Result<Option<u64>, Refusal> {
        let lookup = self.lookup()?;
        let first = self.first_offset(queue);
        let segments = self.replica.state().tier.segments.clone();
        let mut from = 0_u64;
        loop {
            let mut next = None;
            for (_, segment) in segments.range(from..) {
                if segment.times.1 >= search.cutoff_ms {
                    next = Some(segment);
                    break;
                }
                search.future_from = None;
            }
            let Some(segment) = next else { return Ok(None) };
            from = segment.base + 1;
            let upload = upload_of(segment);
            let range =
                lookup.queue(upload, queue.topic(), queue.queue_id()).await.map_err(refuse)?;
            let start = range.as_ref().map_or(first, |range| range.offsets.start.max(first));
            let range = match (search.visit(start, segment.times), range) {
                (Some(Break(offset)), _) => return Ok(Some(offset)),
                (None, Some(range)) => range,
                _ => continue,
            };
            for number in lookup.blocks_from(upload, &range, first).await.map_err(refuse)? {
                let block = lookup.block(upload, number).await.map_err(refuse)?;
                match search.visit(block.offsets.start.max(first), block.times) {
                    Some(Break(offset)) => return Ok(Some(offset)),
                    Some(Continue(())) => continue,
                    None => {}
                }
                let records = lookup.records(upload, &block).await.map_err(refuse)?;
                for (view, _) in views(&records).map_while(Result::ok) {
                    let times = (view.store_timestamp, view.store_timestamp);
                    if view.queue_offset.0 >= first
                        && let Some(Break(offset)) = search.visit(view.queue_offset.0, times)
                    {
                        return Ok(Some(offset));
                    }
                }
            }
        }
    }
}

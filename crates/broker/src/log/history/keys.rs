//! Finds messages by key, newest first. A long time range takes several requests.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use message::record::{View, views};
use state::TierSegment;
use store::{QUERY_COUNT_MAX, QueryRequest, QueryResult, RecordFilter};
use tier::Lookup;

use super::view::{History, refuse, upload_of};
use crate::base::Refusal;

/// The maximum number of indexes that one request searches.
const INDEXES_MAX: usize = 32;
/// The time after which a request starts no further index, so that it ends before clients time out.
const SEARCH_TIME_MAX: Duration = Duration::from_millis(1_500);
/// The time before a match in which a query by message ID searches for the producer's earlier attempts.
const RETRY_TIME_MS: u64 = 60_000;

/// The matching records and their store times, by log offset.
type Matches = BTreeMap<u64, (u64, Bytes)>;

impl History<'_> {
    /// Like [`store::Store::query_filtered`], for both tiers. With `before`, searches only the packs
    /// before that log offset. Also returns the `before` of the next request if indexes remain.
    pub(crate) async fn query(
        &self,
        request: &QueryRequest<'_>,
        accepts: RecordFilter<'_>,
        is_unique: bool,
        before: Option<u64>,
    ) -> Result<(QueryResult, Option<u64>), Refusal> {
        let mut result = match before {
            None => self.replica.store.query_filtered(request, accepts).await?,
            Some(_) => QueryResult::default(),
        };
        // The key index keeps purged and expired messages until their segment is deleted.
        result.messages.retain(|it| View::parse(it).is_ok_and(|view| self.is_unexpired(&view)));
        let count_max = request.count_max.min(QUERY_COUNT_MAX);
        if result.messages.len() >= count_max || !self.has_tiered_messages(request.topic).await {
            return Ok((result, None));
        }
        let clock = &self.replica.clock;
        let (began, segments) = (clock.monotonic(), self.replica.state().tier.segments.clone());
        // The store may have been deleting its first segment during its own search.
        let mut before = before.unwrap_or(self.replica.store.min_offset().0 + 1);
        let mut matches = Matches::new();
        for record in &result.messages {
            let view = View::parse(record).map_err(Refusal::system)?;
            matches.insert(view.physical_offset.0, (view.store_timestamp, record.clone()));
        }
        let mut next = None;
        for searched in 0.. {
            let segment = segments.range(..before).rfind(|it| overlaps(request, it.1.times));
            let Some((_, segment)) = segment.filter(|_| matches.len() < count_max) else { break };
            let oldest_ms = matches.values().map(|(time, _)| *time).min().filter(|_| is_unique);
            if oldest_ms.is_some_and(|time| segment.times.1 + RETRY_TIME_MS < time) {
                break;
            }
            let is_late = searched > 0 && clock.monotonic().since(began) > SEARCH_TIME_MAX;
            if searched == INDEXES_MAX || is_late {
                // The next request would not know the match, and would search all older indexes.
                next = oldest_ms.is_none().then_some(before);
                break;
            }
            let searching = async {
                self.search_segment(self.lookup()?, segment, request, accepts, &mut matches).await
            };
            match searching.await {
                // An outage of the bucket must not hide the message that was found.
                Err(_) if oldest_ms.is_some() => break,
                searched => searched?,
            }
            before = segment.base;
        }
        let older = matches.len().saturating_sub(count_max);
        result.messages = matches.into_values().skip(older).map(|(_, record)| record).collect();
        Ok((result, next))
    }

    async fn has_tiered_messages(&self, topic: &str) -> bool {
        let store = &self.replica.store;
        if self.replica.state().tier.segments.is_empty() {
            return false;
        }
        for queue_id in store.next_offsets(topic).into_keys() {
            if self.starts_in_tier(&store.queue(topic, queue_id)).await {
                return true;
            }
        }
        false
    }

    /// Adds the newest matches of one segment, and keeps at most the number that `request` wants.
    async fn search_segment(
        &self,
        lookup: Lookup<'_>,
        segment: &TierSegment,
        request: &QueryRequest<'_>,
        accepts: RecordFilter<'_>,
        matches: &mut Matches,
    ) -> Result<(), Refusal> {
        let (upload, QueryRequest { topic, key, .. }) = (upload_of(segment), *request);
        let count_max = request.count_max.min(QUERY_COUNT_MAX);
        let mut blocks = lookup.blocks_with_key(upload, topic, key).await.map_err(refuse)?;
        blocks.retain(|it| overlaps(request, it.times) && !segment.unused.contains(&it.pack));
        blocks.sort_by_key(|block| Reverse(block.times.1));
        for block in blocks {
            if matches.len() >= count_max && matches.values().all(|it| it.0 > block.times.1) {
                break;
            }
            let records = lookup.records(upload, &block).await.map_err(refuse)?;
            for (view, record) in views(&records).map_while(Result::ok) {
                let time = view.store_timestamp;
                if view.topic == topic
                    && overlaps(request, (time, time))
                    && tier::keys_of(&view).any(|own| own == key.as_bytes())
                    && self.is_unexpired(&view)
                    && accepts(&view)
                {
                    matches.insert(view.physical_offset.0, (time, records.slice_ref(record)));
                }
            }
            while matches.len() > count_max {
                matches.pop_first();
            }
        }
        Ok(())
    }
}

fn overlaps(request: &QueryRequest<'_>, (first_ms, last_ms): (u64, u64)) -> bool {
    first_ms <= request.end_ms && last_ms >= request.begin_ms
}

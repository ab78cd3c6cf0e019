//! Finds the packs whose messages have all expired or been deleted.
//!
//! Reading every index after each expiry would not scale. The leader instead remembers a few queues
//! for each segment that keep its packs in use, and reads the index again when one of them expires.

use std::collections::BTreeMap;
use std::ops::Bound;

use runtime::sync::yield_now;
use state::{State, TierSegment};
use tier::{Outline, Reader, TierError};

use crate::log::Replica;
use crate::log::history::{is_tiered_topic, upload_of};

/// The maximum number of indexes that one search reads.
const INDEXES_MAX: usize = 256;
/// The number of manifest entries that are checked between yields.
const SEGMENTS_PER_YIELD: usize = 1_024;

/// A topic, a queue id and an offset. A pack is in use while the queue starts before that offset.
type Witness = (String, u32, u64);

/// The epoch, the writer and the attempt of an upload.
type UploadId = (u64, u64, u32);

/// A manifest entry, and its newly unused packs with their lengths.
pub(super) type Unused = (TierSegment, Vec<(u32, u64)>);

/// The upload and the witnesses of each segment, by base.
#[derive(Default)]
pub(super) struct Witnesses(BTreeMap<u64, (UploadId, Vec<Witness>)>);

/// Returns the newly unused packs of a segment, and a witness for each topic that keeps a pack in use.
fn classify(
    state: &State,
    segment: &TierSegment,
    outline: &Outline,
) -> (Vec<(u32, u64)>, Vec<Witness>) {
    // The newest unexpired block of each pack, which is likely to expire last.
    let mut newest = BTreeMap::new();
    for queue in &outline.queues {
        let start = state.topics.queue_start(&queue.topic, queue.queue_id);
        let blocks = queue.blocks.clone().filter_map(|number| outline.blocks.get(number as usize));
        for block in blocks.filter(|block| block.offsets.end > start) {
            let use_of_pack =
                (block.times.1, queue.topic.as_str(), queue.queue_id, block.offsets.end);
            let known = newest.entry(block.pack).or_insert(use_of_pack);
            *known = use_of_pack.max(*known);
        }
    }
    let len_of = |pack: u32| outline.pack_lens.get(pack as usize).map_or(0, |len| u64::from(*len));
    let unused = segment.used_packs().filter(|pack| !newest.contains_key(pack));
    let unused = unused.map(|pack| (pack, len_of(pack))).collect();
    let mut uses: Vec<_> = newest.into_values().collect();
    uses.sort_unstable();
    let by_topic: BTreeMap<_, _> =
        uses.into_iter().map(|(_, topic, id, end)| (topic, (id, end))).collect();
    (unused, by_topic.into_iter().map(|(topic, (id, end))| (topic.to_owned(), id, end)).collect())
}

/// Returns true if no queue has an unexpired message in or before a segment whose index is lost.
/// The next valid index, or else the local log, shows where each queue continues.
async fn has_expired_without_index(
    replica: &Replica,
    reader: &Reader,
    (state, segment): (&State, &TierSegment),
) -> Result<bool, TierError> {
    let has_expired = |topic: &str, id, end| state.topics.queue_start(topic, id) >= end;
    let mut base = segment.base;
    loop {
        let later = state.tier.segments.range((Bound::Excluded(base), Bound::Unbounded)).next();
        let Some((_, next)) = later else { break };
        match reader.outline(upload_of(next), false).await {
            Err(error) if error.is_lost() => base = next.base,
            outline => {
                let queues = outline?.queues;
                return Ok(queues
                    .iter()
                    .all(|it| has_expired(&it.topic, it.queue_id, it.offsets.start)));
            }
        }
    }
    for queue in replica.store.queues().into_iter().filter(|it| is_tiered_topic(it.topic())) {
        let offsets = replica.store.offsets_in(&queue, segment.end..segment.end).await;
        let state = replica.state();
        if !offsets
            .is_ok_and(|it| state.topics.queue_start(queue.topic(), queue.queue_id()) >= it.end)
        {
            return Ok(false);
        }
    }
    Ok(true)
}

impl Witnesses {
    /// Adds the packs that are unused in `state` to `found`, oldest first. Returns false if indexes
    /// remain to be read.
    ///
    /// # Errors
    /// Returns an error if the bucket is unavailable. `found` is valid even then.
    pub(super) async fn find_unused(
        &mut self,
        replica: &Replica,
        reader: &Reader,
        state: &State,
        found: &mut Vec<Unused>,
    ) -> Result<bool, TierError> {
        let (segments, mut read) = (state.tier.segments.clone(), 0);
        self.0
            .retain(|base, (upload, _)| segments.get(base).is_some_and(|it| it.upload == *upload));
        let is_used = |(topic, id, end): &Witness| state.topics.queue_start(topic, *id) < *end;
        let bases: Vec<u64> = segments.keys().copied().collect();
        for (count, base) in (1..).zip(bases) {
            if count % SEGMENTS_PER_YIELD == 0 {
                yield_now().await;
            }
            if self.0.get(&base).is_some_and(|(_, all)| all.iter().all(is_used)) {
                continue;
            }
            if read == INDEXES_MAX {
                return Ok(false);
            }
            let segment = &segments[&base];
            self.0.remove(&base);
            let unused = match reader.outline(upload_of(segment), false).await {
                Err(error) if error.is_lost() => {
                    if !has_expired_without_index(replica, reader, (state, segment)).await? {
                        tracing::error!(%error, "an index is missing or corrupt; keeping its packs");
                        continue;
                    }
                    segment.used_packs().map(|pack| (pack, 0)).collect()
                }
                outline => {
                    let (unused, witnesses) = classify(state, segment, &outline?);
                    if unused.is_empty() {
                        self.0.insert(base, (segment.upload, witnesses));
                    }
                    unused
                }
            };
            read += 1;
            if !unused.is_empty() {
                found.push((segment.clone(), unused));
            }
        }
        Ok(true)
    }
}

//! Reads a segment queue by queue, and uploads its packs and then its index.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use message::QueueOffset;
use message::record::views;
use runtime::sync::yield_now;
use state::TierSegment;
use store::{GetRequest, GetStatus, QueueHandle};
use tier::{Bucket, ErrorKind, Pace, PackWriter, Packing, SegmentKey};

use crate::log::Replica;
use crate::log::history::is_tiered_topic;

/// The limits of one read, after which the packer lets other tasks run.
const READ_COUNT_MAX: u64 = 512;
const READ_BYTES_MAX: u64 = Pace::STEP_LEN as u64;
/// The number of attempts to upload one object, and the backoff between them.
const PUT_ATTEMPTS: u32 = 3;
const PUT_BACKOFF: Duration = Duration::from_millis(200);

/// A queue, and its unexpired offsets in one segment.
pub(super) type QueuePart = (QueueHandle, Range<u64>);

/// Returns the queue's first offset in the replicated state.
pub(super) fn start_of(replica: &Replica, queue: &QueueHandle) -> u64 {
    replica.state().topics.queue_start(queue.topic(), queue.queue_id())
}

/// Returns each tiered queue that has an unexpired message before the end of `segment`, ordered by
/// topic. The offsets of a queue without such a message in the segment itself are empty.
pub(super) async fn find_parts(
    replica: &Replica,
    segment: &Range<u64>,
) -> Result<Vec<QueuePart>, String> {
    let mut parts = Vec::new();
    for queue in replica.store.queues().into_iter().filter(|it| is_tiered_topic(it.topic())) {
        if queue.max_offset().0 <= start_of(replica, &queue) {
            continue;
        }
        let offsets = replica.store.offsets_in(&queue, segment.clone()).await;
        let offsets = offsets.map_err(|error| format!("failed to read {queue:?}: {error}"))?;
        let start = start_of(replica, &queue);
        if offsets.end > start {
            parts.push((queue, offsets.start.max(start)..offsets.end));
        }
        yield_now().await;
    }
    Ok(parts)
}

/// One attempt to pack a segment.
pub(super) struct Attempt<'a> {
    pub(super) replica: &'a Replica,
    pub(super) bucket: &'a Bucket,
    pub(super) key: SegmentKey,
    pub(super) segment: Range<u64>,
    /// Returns the pace of the next read or upload.
    pub(super) pace: &'a (dyn Fn() -> Pace + Sync),
}

impl Attempt<'_> {
    /// Uploads the messages of `topics`. Returns the manifest entry unless no message was packed, and
    /// the topics that were packed completely.
    pub(super) async fn upload(
        &self,
        parts: &[QueuePart],
        mut topics: BTreeSet<String>,
    ) -> Result<(Option<TierSegment>, BTreeSet<String>), String> {
        let retention_of = |part: &QueuePart| self.replica.retention_of(part.0.topic());
        let mut parts: Vec<_> = parts.iter().map(|part| (retention_of(part), part)).collect();
        parts.sort_by_key(|(retention, _)| *retention);
        let (mut writer, mut partial) = (PackWriter::new(self.segment.clone()), BTreeSet::new());
        let mut pace = (self.pace)();
        for class in parts.chunk_by(|a, b| a.0 == b.0) {
            for (_, (queue, offsets)) in class {
                let packing = match topics.contains(queue.topic()) {
                    true => self.pack_queue(&mut writer, &mut pace, queue, offsets).await?,
                    false => Packing::Omitted,
                };
                if packing == Packing::Partial {
                    partial.insert(queue.topic());
                }
                writer.end_queue(queue.topic(), queue.queue_id(), offsets.clone(), packing);
            }
            writer.end_pack();
            self.put_packs(&mut writer).await?;
        }
        topics.retain(|topic| !partial.contains(topic.as_str()));
        let Some(packed) = writer.finish() else { return Ok((None, topics)) };
        self.put(&self.key.index(), packed.index.to_vec()).await?;
        let (mut entry, SegmentKey { store, writer, attempt, .. }) =
            (TierSegment::default(), self.key);
        (entry.base, entry.end) = (self.segment.start, self.segment.end);
        (entry.store_id, entry.upload) = (store.0, (writer.epoch, writer.writer, attempt));
        (entry.root_len, entry.packs) = (packed.index[0].len() as u32, packed.packs);
        (entry.bytes, entry.times) = (packed.bytes, packed.times);
        Ok((Some(entry), topics))
    }

    /// Adds the messages at `offsets`. The store verifies each of them, and skips a corrupt message
    /// only where it would also do so for a consumer.
    async fn pack_queue(
        &self,
        writer: &mut PackWriter,
        pace: &mut Pace,
        queue: &QueueHandle,
        offsets: &Range<u64>,
    ) -> Result<Packing, String> {
        let (mut next, mut missing) = (offsets.start, offsets.end - offsets.start);
        while next < offsets.end {
            let request = GetRequest {
                queue,
                from: QueueOffset(next),
                count_max: READ_COUNT_MAX.min(offsets.end - next),
                bytes_max: READ_BYTES_MAX,
                filter: &|_| true,
            };
            let read = self.replica.store.get(&request).await;
            let after = read.next_begin.0.min(offsets.end);
            match read.status {
                GetStatus::Found | GetStatus::MessageWasRemoving if after > next => {}
                GetStatus::OffsetTooSmall if after <= start_of(self.replica, queue) => {
                    missing -= after - next;
                }
                status => {
                    return Err(format!("failed to read offset {next} of {queue:?}: {status:?}"));
                }
            }
            for parsed in read.messages.iter().flat_map(|run| views(run)) {
                let (view, record) = parsed.map_err(|error| error.to_string())?;
                if view.queue_offset.0 < offsets.end {
                    writer.add(&view, record);
                    missing -= 1;
                }
            }
            next = after;
            if self.put_packs(writer).await? {
                *pace = (self.pace)();
            }
            pace.step(read.bytes as usize).await;
        }
        Ok(if missing == 0 { Packing::Complete } else { Packing::Partial })
    }

    /// Uploads the complete packs. Returns true if there were any.
    async fn put_packs(&self, writer: &mut PackWriter) -> Result<bool, String> {
        let mut has_uploaded = false;
        while let Some((number, parts)) = writer.take_pack() {
            self.put(&self.key.pack(number), parts).await?;
            has_uploaded = true;
        }
        Ok(has_uploaded)
    }

    /// Uploads an object. A failure abandons the whole attempt, so brief errors are retried here.
    async fn put(&self, key: &str, parts: Vec<Bytes>) -> Result<(), String> {
        let mut attempts = 1;
        loop {
            match self.bucket.put(key, parts.clone(), (self.pace)()).await {
                Err(error) if error.kind == ErrorKind::Unavailable && attempts < PUT_ATTEMPTS => {}
                result => return result.map_err(|error| error.to_string()),
            }
            self.replica.clock.sleep(PUT_BACKOFF * attempts).await;
            attempts += 1;
        }
    }
}

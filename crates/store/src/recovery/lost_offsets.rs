//! Detects that the next offset of a queue whose messages have all expired is lost.
//!
//! A full disk must not stop retention, so `expired.json` can be older than the start of the log. The
//! queue files then have the only copy of such an offset. The checkpoint reveals their loss, because
//! it contains the sum of all queues' end offsets.

use std::collections::BTreeMap;
use std::ops::Range;

use message::record::View;
use runtime::Disk;

use super::log::{self, LogFiles};
use crate::commit_log::has_queue_offset;
use crate::config::{ReplicationMode, StoreConfig};
use crate::consume_queue::Queues;
use crate::error::OpenError;
use crate::expired::{ExpiredOffsets, ExpiredTable};
use crate::layout::Layout;

/// The part of the store that the checkpoint covers.
pub(super) struct Checkpointed {
    pub(super) log: Range<u64>,
    /// The sum of all queues' end offsets.
    pub(super) offset_sum: u64,
}

/// Returns true if `expired` is outdated, and neither the queue files nor the log account for all
/// checkpointed offsets. Call this after the log is scanned up to `end`, and before `expired` is applied.
pub(super) fn detect(
    Checkpointed { log, offset_sum: expected }: Checkpointed,
    LogFiles { segments, durability, quarantine }: &LogFiles,
    (queues, queue_entries): (&Queues, u64),
    expired: &ExpiredOffsets,
    end: u64,
) -> Result<bool, OpenError> {
    if expired.position >= log.start || queue_entries >= expected {
        return Ok(false);
    }
    let mut after_checkpoint = BTreeMap::new();
    let note_first = |record: &View<'_>| {
        if has_queue_offset(record.sys_flag) {
            let key = (record.topic.to_owned(), record.queue_id);
            after_checkpoint.entry(key).or_insert(record.queue_offset.0);
        }
    };
    log::walk(segments, durability, quarantine, log.end..end, note_first)?;
    let mut found = 0_u64;
    for queue in queues.all() {
        let listed = expired.start_of(&queue, expired.position);
        let offset = match after_checkpoint.get(&(queue.topic().to_owned(), queue.queue_id())) {
            // The checkpoint omits a queue that had no files and continued at its listed offset.
            Some(&first) if Some(first) == listed => queue.end(),
            Some(&first) => first.max(queue.end()),
            None => queue.next_offset(),
        };
        found = found.saturating_add(offset);
    }
    Ok(found < expected)
}

/// Fails unless another replica can supply the lost offsets.
pub(super) fn require_replicas(config: &StoreConfig, layout: &Layout) -> Result<(), OpenError> {
    let cause = format!(
        "queue files are lost or corrupt, and {} is outdated or missing, so a queue whose messages \
         have all expired could reuse offsets",
        layout.expired()
    );
    if config.copies != ReplicationMode::Ignored || config.had_replicas {
        tracing::error!("{cause}; the other replicas must supply the offsets");
        return Ok(());
    }
    let message = format!(
        "{cause}. Restore the queue files, or accept the reuse: remove {}, and reset the consumer \
         offsets of the empty queues before producers resume",
        layout.checkpoint()
    );
    let error = std::io::Error::new(std::io::ErrorKind::InvalidData, message);
    Err(OpenError::disk(&layout.queues(), error))
}

/// Records the loss in `expired.json`, because the rebuild of the queues removes the evidence from the
/// checkpoint. A full disk must not prevent the startup, which lets retention free space.
pub(super) async fn record(
    disk: &Disk,
    layout: &Layout,
    expired: &ExpiredOffsets,
) -> Result<(), OpenError> {
    match ExpiredTable::replace(disk, &layout.expired(), expired, true).await {
        Err(error) if error.kind() == std::io::ErrorKind::StorageFull => Ok(()),
        saved => saved.map_err(|error| OpenError::disk(&layout.expired(), error)),
    }
}

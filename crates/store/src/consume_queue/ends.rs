//! The `queues` file, in which a graceful shutdown saves the offsets of all queues. It lets the
//! next startup open 100,000 queues without reading any of their files.
//!
//! ```text
//! magic 8 │ durable to 8 │ queue entries 8 │ log's first offset 8 │ queues 8
//! each:  topic length 2 │ topic │ queue id 4 │ min offset 8 │ end offset 8
//! CRC-32 of all preceding bytes 4                                      (big-endian)
//! ```

use std::sync::Arc;

use bytes::Buf;

use super::queue::{Queue, Span};
use super::table::Queues;
use crate::layout::ENTRY_LEN;

const MAGIC: [u8; 8] = *b"hotqueue";
/// The length of the header: the magic, three numbers and the queue count.
const HEAD_LEN: usize = 40;
/// The fixed length per queue: topic length, queue id and two offsets.
const QUEUE_LEN: usize = 22;
const CRC_LEN: usize = 4;

/// Identifies the store state that the file describes. The file is ignored in any other state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EndsStamp {
    /// The checkpoint's durable offset.
    pub(crate) durable_to: u64,
    /// The checkpoint's sum of all queues' end offsets.
    pub(crate) queue_entries: u64,
    /// The first offset of the log.
    pub(crate) log_first: u64,
}

/// Encodes the contents of the file.
pub(crate) fn encode(queues: &Queues, stamp: &EndsStamp) -> Vec<u8> {
    let stored = stored(queues);
    let count = stored.len() as u64;
    let mut bytes = Vec::with_capacity(HEAD_LEN + stored.len() * (QUEUE_LEN + 16) + CRC_LEN);
    bytes.extend_from_slice(&MAGIC);
    for number in [stamp.durable_to, stamp.queue_entries, stamp.log_first, count] {
        bytes.extend_from_slice(&number.to_be_bytes());
    }
    for queue in stored {
        // The cast is safe because a topic that has a directory is at most 255 bytes long.
        bytes.extend_from_slice(&(queue.topic().len() as u16).to_be_bytes());
        bytes.extend_from_slice(queue.topic().as_bytes());
        bytes.extend_from_slice(&queue.queue_id().to_be_bytes());
        bytes.extend_from_slice(&queue.min_offset().to_be_bytes());
        bytes.extend_from_slice(&queue.end().to_be_bytes());
    }
    let crc = crc32fast::hash(&bytes);
    bytes.extend_from_slice(&crc.to_be_bytes());
    bytes
}

/// Restores the queues' offsets from the file if it matches `stamp` and exactly these queues and
/// their files. Returns false, and changes nothing, if it does not match.
pub(crate) fn restore_offsets(bytes: &[u8], queues: &Queues, stamp: &EndsStamp) -> bool {
    let stored = stored(queues);
    let Some(ends) = decode(bytes, &stored, stamp) else { return false };
    let fit = stored.iter().zip(&ends).all(|(queue, (min, end))| fits(&queue.spans(), *min, *end));
    // Deleted queues have no files, but their end offsets still count towards the sum.
    let bare = queues
        .all()
        .iter()
        .filter(|queue| queue.has_no_files())
        .map(|queue| queue.end())
        .sum::<u64>();
    if !fit || ends.iter().map(|(_, end)| end).sum::<u64>() + bare != stamp.queue_entries {
        return false;
    }
    for (queue, (min, end)) in stored.iter().zip(ends) {
        queue.recovered(min, end, false);
    }
    true
}

/// Decodes the minimum and end offset of each queue in `stored`. Returns `None` on any mismatch.
fn decode(bytes: &[u8], stored: &[Arc<Queue>], stamp: &EndsStamp) -> Option<Vec<(u64, u64)>> {
    let (content, crc) = bytes.split_at_checked(bytes.len().checked_sub(CRC_LEN)?)?;
    if crc != crc32fast::hash(content).to_be_bytes() {
        return None;
    }
    let mut rest = content.strip_prefix(&MAGIC)?;
    let is_ours = rest.try_get_u64().ok()? == stamp.durable_to
        && rest.try_get_u64().ok()? == stamp.queue_entries
        && rest.try_get_u64().ok()? == stamp.log_first
        && rest.try_get_u64().ok()? == stored.len() as u64;
    if !is_ours {
        return None;
    }
    let mut ends = Vec::with_capacity(stored.len());
    for queue in stored {
        let len = rest.try_get_u16().ok()?;
        let (topic, tail) = rest.split_at_checked(usize::from(len))?;
        rest = tail;
        let queue_id = rest.try_get_u32().ok()?;
        if topic != queue.topic().as_bytes() || queue_id != queue.queue_id() {
            return None;
        }
        ends.push((rest.try_get_u64().ok()?, rest.try_get_u64().ok()?));
    }
    rest.is_empty().then_some(ends)
}

/// Returns the queues that have files, ordered by topic and queue id. The other queues have no
/// directory and nothing to save.
fn stored(queues: &Queues) -> Vec<Arc<Queue>> {
    let mut all = queues.all();
    all.retain(|queue| !queue.spans().is_empty());
    all
}

/// Returns true if the files are contiguous and the queue ends in the last file.
fn fits(spans: &[Span], min: u64, end: u64) -> bool {
    let whole = spans
        .iter()
        .all(|span| span.base.is_multiple_of(ENTRY_LEN) && span.len.is_multiple_of(ENTRY_LEN));
    let follow = spans.windows(2).all(|pair| pair[0].end() == pair[1].base);
    let ends = spans.last().is_some_and(|last| last.first() <= end && end <= last.end_offset());
    let starts = spans.first().is_some_and(|first| first.first() <= min);
    whole && follow && starts && ends && min <= end
}

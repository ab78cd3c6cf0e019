//! Verifies records before they are delivered to a consumer. A record must be complete, have the
//! right offset field and checksums, and match its queue entry.
//!
//! Every record is verified on every read. A page that was read back from the device may be
//! corrupt, and the kernel does not report when it reloads a page. The cost is one pass over the
//! record.

use bytes::Bytes;
use message::record::View;

use crate::commit_log::{BadRecord, check_stored};
use crate::consume_queue::Queue;
use crate::segment_set::Segment;

/// The topic prefix of RocketMQ's light message queues, whose entries point to records of other
/// topics.
pub(crate) const LIGHT_PREFIX: &str = "%LMQ%";

/// A record that failed verification.
#[derive(Debug, thiserror::Error)]
#[error("no valid record for queue offset {queue_offset} at CommitLog offset {at}: {cause}")]
pub(crate) struct VerifyError {
    /// The log offset at which the record was expected.
    pub(crate) at: u64,
    /// The queue offset of the entry.
    pub(crate) queue_offset: u64,
    /// A description of the problem.
    pub(crate) cause: String,
}

/// Verifies that `run`, the log bytes starting at `offset`, consists of valid, consecutive records
/// of `queue`. The first must have `queue_offset`, and their lengths must equal `lens`.
pub(crate) fn verify_records(
    segment: &Segment,
    run: &Bytes,
    offset: u64,
    queue: &Queue,
    queue_offset: u64,
    lens: &[u32],
) -> Result<(), VerifyError> {
    let mut at = 0;
    for (queue_offset, len) in (queue_offset..).zip(lens) {
        let record_at = offset + at as u64;
        let invalid = |cause| VerifyError { at: record_at, queue_offset, cause };
        let view = View::parse(&run[at..]).map_err(|error| invalid(error.to_string()))?;
        check_stored(segment, &view, &run[at..], record_at)
            .map_err(|bad: BadRecord| invalid(bad.to_string()))?;
        if view.store_size != *len {
            return Err(invalid(format!(
                "the record has {} bytes, expected {len}",
                view.store_size
            )));
        }
        if !is_of(&view, queue, queue_offset) {
            let (topic, queue_id, other) = (view.topic, view.queue_id, view.queue_offset);
            return Err(invalid(format!("the record belongs to {topic}/{queue_id} at {other}")));
        }
        at += *len as usize;
    }
    Ok(())
}

/// Returns true if the record belongs to `queue` at `queue_offset`. Any record may belong to a
/// light queue.
pub(crate) fn is_of(view: &View<'_>, queue: &Queue, queue_offset: u64) -> bool {
    let named = (view.topic, view.queue_id, view.queue_offset.0);
    named == (queue.topic(), queue.queue_id(), queue_offset) || is_light(queue)
}

/// Returns true if `queue` is a light queue, whose entries point to records of other queues.
pub(crate) fn is_light(queue: &Queue) -> bool {
    queue.topic().starts_with(LIGHT_PREFIX)
}

//! Verifies records before they are delivered to a consumer. A record must be complete, have the
//! right offset field and body checksum, and match its queue entry.
//!
//! Every record is verified on every read. A page that was read back from the device may be
//! corrupt, and the kernel does not report when it reloads a page. The cost is one pass over the
//! body.

use bytes::Bytes;
use message::record::View;

use crate::commit_log::{Bad, check};
use crate::consume_queue::Queue;

/// The topic prefix of RocketMQ's light message queues, whose entries point to records of other
/// topics.
const LIGHT_PREFIX: &str = "%LMQ%";

/// A record that failed verification.
#[derive(Debug, thiserror::Error)]
#[error("no record of place {place} stands at offset {at} of the CommitLog: {cause}")]
pub(crate) struct Unproven {
    /// The log offset at which the record was expected.
    pub(crate) at: u64,
    /// The queue offset of the entry.
    pub(crate) place: u64,
    /// A description of the problem.
    pub(crate) cause: String,
}

/// Verifies that `run`, the log bytes starting at `offset`, consists of valid, consecutive records
/// of `queue`. The first must have `queue_offset`, and their lengths must equal `lens`.
pub(crate) fn prove(
    run: &Bytes,
    offset: u64,
    queue: &Queue,
    place: u64,
    lens: &[u32],
) -> Result<(), Unproven> {
    let mut at = 0;
    for (place, len) in (place..).zip(lens) {
        let stands_at = offset + at as u64;
        let unproven = |cause| Unproven { at: stands_at, place, cause };
        let view = View::parse(&run[at..]).map_err(|error| unproven(error.to_string()))?;
        check(&view, stands_at).map_err(|bad: Bad| unproven(bad.to_string()))?;
        if view.store_size != *len {
            return Err(unproven(format!("it has {} bytes and not {len}", view.store_size)));
        }
        if !is_of(&view, queue, place) {
            let (topic, queue_id, other) = (view.topic, view.queue_id, view.queue_offset);
            return Err(unproven(format!("it is the record of {topic}/{queue_id} at {other}")));
        }
        at += *len as usize;
    }
    Ok(())
}

/// Returns true if the record belongs to `queue` at `queue_offset`. Any record may belong to a
/// light queue.
pub(crate) fn is_of(view: &View<'_>, queue: &Queue, place: u64) -> bool {
    let named = (view.topic, view.queue_id, view.queue_offset.0);
    named == (queue.topic(), queue.queue_id(), place) || is_light(queue)
}

/// Returns true if `queue` is a light queue, whose entries point to records of other queues.
pub(crate) fn is_light(queue: &Queue) -> bool {
    queue.topic().starts_with(LIGHT_PREFIX)
}

//! Records which dead letters an operator has retried, resent or deleted.

use message::topic;
use protocol::body::{DeadLetterMark, DeadLetterMarks};
use state::Change;

use crate::base::Refusal;
use crate::commit::StateLog;
use crate::log::Replica;
use crate::services::queues::deleted_before;

const RECORD_VERSION: u32 = 4;
/// The maximum number of marked ranges per queue, because every change copies them.
const RANGES_MAX: usize = 4_096;

/// Returns the marks of a queue, or `None` if an older replica prevents their recording.
pub(crate) fn read(replica: &Replica, name: &str, queue: u32) -> Option<DeadLetterMarks> {
    let state = replica.state();
    let are_recorded =
        state.record_version >= RECORD_VERSION || replica.supports_version(RECORD_VERSION);
    are_recorded.then(|| state.dead_letters.of(name, queue))
}

/// Marks a dead letter, and waits for the durability guarantee.
pub(crate) async fn commit(
    log: &StateLog,
    name: &str,
    queue: u32,
    offset: u64,
    mark: DeadLetterMark,
) -> Result<(), Refusal> {
    log.wait_until_ready().await?;
    let handle = log.store.find_queue(name, queue).filter(|_| topic::is_dead_letter(name));
    let Some(handle) = handle.filter(|handle| offset < handle.max_offset().0) else {
        return Err(Refusal::system(format!("{name} has no dead letter at offset {offset}")));
    };
    let first = deleted_before(log, &handle);
    let mut marks = log.state().dead_letters.of(name, queue);
    marks.set(offset, mark);
    marks.remove_before(first);
    if marks.range_count() > RANGES_MAX {
        return Err(Refusal::system(format!(
            "{name} has {RANGES_MAX} ranges of handled dead letters; delete the oldest first"
        )));
    }
    let change = Change::MarkDeadLetter { topic: name.to_owned(), queue, offset, mark, first };
    log.submit(vec![change]).await?.confirm(log)
}

//! Commits consumer offsets.

use std::time::Duration;

use remoting::Connection;
use state::{Change, GroupOffset, queue_key};

use crate::base::Refusal;
use crate::commit::Ticket;
use crate::services::consume::Pulls;

/// The maximum time that an offset query waits for earlier commits to be applied.
pub(crate) const QUERY_WAIT_MAX: Duration = Duration::from_secs(1);

/// The maximum time that a progress report waits for earlier commits to be applied.
const REPORT_WAIT_MAX: Duration = Duration::from_millis(500);

/// Waits until the state includes the commits that this leader has received, such as the oneway
/// commit of a consumer that has just shut down.
pub(crate) async fn wait_for_received(pulls: &Pulls) {
    if let Some(log) = &pulls.tables.log {
        // If the log is stalled, the older offsets are correct.
        let _ = log.catch_up_to(log.last(), log.clock.monotonic() + REPORT_WAIT_MAX).await;
    }
}

/// Queues a consumer's offset commit. Returns `None` if there is nothing to wait for: the commit is
/// invalid, or this broker is a follower, which keeps the commit for its leader.
pub(crate) fn queue(
    pulls: &Pulls,
    connection: &Connection,
    queue: (&str, &str, i32),
    offset: i64,
) -> Result<Option<Ticket>, Refusal> {
    pulls.rewinds.record_commit(connection, queue, offset);
    let (topic, group, id) = queue;
    let Some(log) = pulls.tables.log.as_ref().filter(|_| offset >= 0 && id >= 0) else {
        let key = queue_key(topic, group, id);
        pulls.machine.local.lock().commit(&pulls.state().offsets, &key, offset);
        return Ok(None);
    };
    // A commit of the target leaves a reset pending, because the consumer may have pulled beyond
    // it. With `slaveReadEnable` it must end the reset, because pulls may go to a follower.
    if log.config().slave_read
        && log.state().offsets.pending_reset(topic, group, id) == Some(offset)
    {
        log.queue(Change::EndReset(GroupOffset::new(topic, group, id, offset)))?;
    }
    log.commit(queue, offset).map(Some)
}

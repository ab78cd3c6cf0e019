//! QUERY_CONSUMER_OFFSET (14), UPDATE_CONSUMER_OFFSET (15), GET_ALL_CONSUMER_OFFSET (43) and
//! GET_ALL_DELAY_OFFSET (45).

use std::time::Duration;

use protocol::header::{QueryConsumerOffsetRequestHeader, QueryConsumerOffsetResponseHeader};
use protocol::{RemotingCommand, ResponseCode};
use remoting::{Connection, Reply};
use runtime::sync::{Either, Mutex, race};
use store::{QueueHandle, Store};

use crate::config::dynamic::DynamicConfig;
use crate::consume::commit::{Committer, QUERY_WAIT_MAX};
use crate::consume::context::OffsetContext;
use crate::consume::new_groups::{first_record, must_read_all};
use crate::consume::offsets::Offsets;
use crate::delay::compat_files::CompatFiles;
use crate::query::queue_offset::{bytes_behind, find_recovered_within};
use crate::response::{HandlerResult, Refusal, success};

/// Maximum time that a new group's offset query waits for its queue to be recovered after a
/// restart. No client waits longer for a response.
const NEW_GROUP_WAIT_MAX: Duration = Duration::from_secs(30);

/// Returns a group's committed offset in a queue.
///
/// While the queue is being recovered after a restart, a new group receives a late response or
/// none, but never an error. Java clients before 5.0 and the C++ and Node clients treat any error
/// as "no offset" and start at the end of the queue, which skips all earlier messages. After a
/// timeout, they repeat the query.
pub(crate) async fn query(
    cx: &OffsetContext<'_>,
    connection: &Connection,
    request: &RemotingCommand,
) -> HandlerResult {
    let header: QueryConsumerOffsetRequestHeader = request.header()?;
    // An error would make the client skip messages, so it receives no response instead.
    let ready = cx.tables.log.wait_until_ready().await;
    ready.map_err(|refusal| Refusal { suppress_response: true, ..refusal })?;
    let (log, deadline) = (&cx.tables.log, cx.clock.monotonic() + QUERY_WAIT_MAX);
    if let Some(ticket) =
        log.unapplied_commit(&header.topic, &header.consumer_group, header.queue_id)
    {
        // If the commit is stuck, the older offset is correct.
        let _ = log.wait_until(ticket, deadline).await;
    }
    let committed = cx.offsets.lock().get(&header.topic, &header.consumer_group, header.queue_id);
    let offset = match committed {
        Some(offset) => offset,
        None => starting_offset(cx, connection, &header).await?.ok_or_else(|| {
            let remark = "Not found, V3_0_6_SNAPSHOT maybe this group consumer boot first";
            Refusal::new(ResponseCode::QUERY_NOT_FOUND, remark)
        })?,
    };
    Ok(success(request).with_header(&QueryConsumerOffsetResponseHeader { offset }).into())
}

/// Returns the offset at which a group without a committed offset must start, or `None` if the
/// consumer's own policy applies.
///
/// # Errors
/// Returns an error that suppresses the response if the queue is not recovered in time.
async fn starting_offset(
    cx: &OffsetContext<'_>,
    connection: &Connection,
    header: &QueryConsumerOffsetRequestHeader,
) -> Result<Option<i64>, Refusal> {
    let (topic, group, now) = (&header.topic, &header.consumer_group, cx.clock.monotonic());
    let skippable = cx.new_groups.skippable_before(topic, group, cx.offsets, cx.store, now);
    let is_exact = header.set_zero_if_not_found == Some(false);
    if is_exact && skippable == u64::MAX {
        return Ok(None);
    }
    let finding = find_recovered_within(
        cx.clock,
        cx.store,
        &header.topic,
        header.queue_id,
        NEW_GROUP_WAIT_MAX,
    );
    let given_up = race(cx.draining.stopped(), connection.closed());
    let silence = |refusal| Refusal { suppress_response: true, ..refusal };
    let queue = match race(finding, given_up).await {
        Either::Left(found) => found.map_err(silence)?,
        Either::Right(_) => {
            let remark = "the broker is shutting down and has not recovered the queue";
            return Err(silence(Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, remark)));
        }
    };
    let Some(queue) = queue else { return Ok(Some(0)) };
    let from_first = must_read_all(cx.store, &queue, skippable).await
        || !is_exact && is_first_message_recent(cx.config, cx.store, &queue).await;
    Ok(from_first.then(|| queue.min_offset().0 as i64))
}

/// Returns true if the recovered queue still has its first message and that message is close to the
/// end of the log. A new group starts at the beginning of such a queue regardless of its policy, so
/// that it does not miss messages sent before its first heartbeat.
pub(crate) async fn is_first_message_recent(
    config: &DynamicConfig,
    store: &Store,
    queue: &QueueHandle,
) -> bool {
    if queue.min_offset().0 > 0 {
        return false;
    }
    let first = first_record(store, queue).await;
    first.is_none_or(|first| bytes_behind(store, first) <= config.young_queue_bytes_max)
}

/// Applies an offset commit that the connection's task left to the ordinary path.
pub(crate) async fn update(committer: &Committer<'_>, request: &RemotingCommand) -> HandlerResult {
    let reply = committer.begin(request)?;
    Ok(if request.is_oneway() { success(request) } else { reply.await? }.into())
}

/// Returns all committed offsets. Slaves use this request to replicate them.
pub(crate) fn all(offsets: &Mutex<Offsets>, request: &RemotingCommand) -> Reply {
    let table = offsets.lock().to_json();
    success(request).with_body(table).into()
}

/// Returns the progress of the delay levels. Slaves use this request to replicate it.
pub(crate) fn delays(compat_files: &CompatFiles, request: &RemotingCommand) -> Reply {
    success(request).with_body(compat_files.delays().encode()).into()
}

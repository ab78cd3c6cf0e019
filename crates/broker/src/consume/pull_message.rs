//! PULL_MESSAGE (11) and LITE_PULL_MESSAGE (361), including long polling.

use std::sync::Arc;
use std::time::Duration;

use ha::Ha;
use message::record::View;
use message::{QueueOffset, permission};
use protocol::body::{SubscriptionData, SubscriptionGroupConfig, TopicConfig};
use protocol::header::{PullMessageRequestHeader, PullMessageResponseHeader};
use protocol::{RemotingCommand, ResponseCode};
use remoting::{Connection, Reply};
use runtime::Clock;
use runtime::sync::{Either, Mutex, Stop, race};
use store::{GetRequest, GetResult, GetStatus, OnLoss, QueueHandle, Store};

use crate::clients::registry::ClientRegistry;
use crate::config::BrokerConfig;
use crate::config::dynamic::DynamicConfig;
use crate::consume::filtered_read;
use crate::consume::offsets::Offsets;
use crate::consume::subscription::{Filter, unsupported};
use crate::limiter::{Limiter, Permit};
use crate::metadata::tables::Tables;
use crate::metrics::statistics::Statistics;
use crate::query::queue_offset::{
    CATCH_UP_WAIT_MAX, await_acknowledged, bytes_behind, still_recovering,
};
use crate::replicated::change::{Change, GroupOffset};
use crate::response::{HandlerResult, RETRY_AFTER_OVERLOAD_MS, Refusal};
use crate::send::admission::{DELIVERABLE_LEN_MAX, SEE_FAQ};

/// The `sysFlag` bit that allows the request to be held until a message arrives.
const SUSPEND: i32 = 2;
/// The `sysFlag` bit that is set if the header carries the filter expression.
const SUBSCRIPTION: i32 = 4;
/// How long a slave delays the response that redirects a long poll to the master.
const REDIRECT_DELAY: Duration = Duration::from_millis(100);

/// The parts of the broker's state that are used for pulls.
pub(crate) struct PullContext<'a> {
    pub(crate) config: &'a DynamicConfig,
    pub(crate) clock: &'a Clock,
    pub(crate) store: &'a Store,
    pub(crate) tables: &'a Tables,
    pub(crate) clients: &'a ClientRegistry,
    pub(crate) offsets: &'a Mutex<Offsets>,
    pub(crate) statistics: &'a Mutex<Statistics>,
    pub(crate) ha: Option<&'a Ha>,
    pub(crate) pull_limiter: &'a Limiter,
    pub(crate) draining: &'a Stop,
}

/// Serves one pull. The connection's task has already applied any offset commit that the pull
/// carries.
pub(crate) async fn serve(
    cx: &PullContext<'_>,
    connection: &Connection,
    request: &RemotingCommand,
) -> HandlerResult {
    let permit = acquire_permit(cx.config, cx.pull_limiter)?;
    let header: PullMessageRequestHeader = request.header()?;
    if cx.config.is_slave() && !cx.config.slave_read && has_master(cx.ha) {
        // A consumer that kept reading here would miss the messages that only the master has.
        delay_redirect(cx, connection, &header, &permit).await;
        return Ok(redirect_to_master(cx.store, &header, request));
    }
    let pull = admit(cx, connection, &header).await?;
    if let Some(redirection) = redirect_after_reset(cx, &header, &pull.queue, request) {
        return Ok(redirection);
    }
    let (result, code) = read_or_wait(cx, connection, &header, pull, &permit).await?;
    if result.next_begin.0 as i64 != header.queue_offset {
        let (topic, group) = (&header.topic, &header.consumer_group);
        cx.offsets.lock().record_pull(topic, group, header.queue_id, result.next_begin.0 as i64);
    }
    let mut statistics = cx.statistics.lock();
    match code {
        ResponseCode::SUCCESS => {
            let (given, now) = ((result.count, result.bytes), cx.clock.monotonic());
            statistics.record_delivery(&header.consumer_group, &header.topic, given, now);
        }
        _ => statistics.record_miss(),
    }
    drop(statistics);
    let from = suggested(cx, &header, &result);
    Ok(reply(request, result, code, from))
}

/// Returns the response that makes the consumer repeat its pull on the master. The offsets are
/// required, because the Go client restarts at offset 0 if `nextBeginOffset` is missing.
fn redirect_to_master(
    store: &Store,
    header: &PullMessageRequestHeader,
    request: &RemotingCommand,
) -> Reply {
    let from = header.queue_offset;
    let queue_id = u32::try_from(header.queue_id).ok();
    let queue = queue_id.and_then(|id| store.find_queue(&header.topic, id));
    let unchanged = PullMessageResponseHeader {
        suggest_which_broker_id: 0,
        next_begin_offset: from,
        min_offset: queue.as_ref().map_or(from, |it| from.min(it.min_offset().0 as i64)),
        max_offset: queue.as_ref().map_or(from, |it| from.max(it.max_offset().0 as i64)),
    };
    let remark = "this broker is a slave and its master is available; see slaveReadEnable";
    let response = RemotingCommand::response_to(request, ResponseCode::PULL_RETRY_IMMEDIATELY);
    response.with_header(&unchanged).with_remark(remark).into()
}

/// Delays the redirection of a long poll. RocketMQ's clients retry without a backoff, and return to
/// this slave until their next route refresh.
async fn delay_redirect(
    cx: &PullContext<'_>,
    connection: &Connection,
    header: &PullMessageRequestHeader,
    permit: &Permit,
) {
    if let Some(hold) = hold(cx.config, header) {
        let _held = (permit.pause(), connection.suspend());
        cx.clock.sleep(hold.min(REDIRECT_DELAY)).await;
    }
}

/// Ends the queue's pending offset reset, if any. Returns PULL_OFFSET_MOVED unless the consumer
/// already pulls from the new offset.
///
/// A pull that was held during the reset is not redirected. A notified consumer has abandoned that
/// pull, and the Java client would apply the reset a second time.
fn redirect_after_reset(
    cx: &PullContext<'_>,
    header: &PullMessageRequestHeader,
    queue: &QueueHandle,
    request: &RemotingCommand,
) -> Option<Reply> {
    let (topic, group) = (&header.topic, &header.consumer_group);
    if cx.config.is_slave() {
        return None;
    }
    let target = cx.offsets.lock().take_reset(topic, group, header.queue_id)?;
    let end = Change::EndReset(GroupOffset::new(topic, group, header.queue_id, target));
    if cx.tables.log.queue(end).is_err() {
        cx.offsets.lock().forget_redirections();
    }
    // Each broadcast consumer has its own offsets, so redirecting one of them would be arbitrary.
    if target == header.queue_offset || cx.clients.consumers().is_broadcasting(group) {
        return None;
    }
    let moved = PullMessageResponseHeader {
        suggest_which_broker_id: 0,
        next_begin_offset: target,
        min_offset: queue.min_offset().0 as i64,
        max_offset: queue.max_offset().0 as i64,
    };
    let response = RemotingCommand::response_to(request, ResponseCode::PULL_OFFSET_MOVED);
    Some(response.with_header(&moved).with_remark("OFFSET_RESET").into())
}

/// Records the duration of a store read. The statistic has a resolution of 1 ms, so most reads do
/// not take the lock.
pub(crate) fn record_read_time(statistics: &Mutex<Statistics>, took: Duration) {
    if took >= Duration::from_millis(1) {
        let mut statistics = statistics.lock();
        statistics.read_time_max = statistics.read_time_max.max(took);
    }
}

/// Acquires a permit for a pull or pop, or returns SYSTEM_BUSY if too many are in flight.
pub(crate) fn acquire_permit(
    config: &BrokerConfig,
    pull_limiter: &Limiter,
) -> Result<Permit, Refusal> {
    pull_limiter.try_acquire().ok_or_else(|| {
        let remark = format!(
            "[OVERLOAD]system busy, start flow control for a while: {} pulls are in flight",
            config.pulls_in_flight_max
        );
        Refusal::busy(remark, RETRY_AFTER_OVERLOAD_MS)
    })
}

/// Returns true if this slave is connected to its master.
fn has_master(ha: Option<&Ha>) -> bool {
    let status = ha.map(|ha| ha.status());
    status.and_then(|status| status.master).is_some_and(|(_, is_connected)| is_connected)
}

/// Returns the broker ID that the consumer should pull from next. With `slaveReadEnable`, a
/// consumer that reads data too old to be in memory is redirected to a slave. A consumer that
/// reaches a lost message is redirected to the master.
fn suggested(cx: &PullContext<'_>, header: &PullMessageRequestHeader, result: &GetResult) -> i64 {
    if !cx.config.slave_read || result.status == GetStatus::MessageWasRemoving {
        return 0;
    }
    let first = result.messages.first().and_then(|record| View::parse(record).ok());
    let behind = first.map_or(0, |first| bytes_behind(cx.store, first.physical_offset));
    let group = cx.tables.group(&header.consumer_group);
    let (slow, usual) =
        group.map_or((1, 0), |group| (group.which_broker_when_consume_slowly, group.broker_id));
    if behind > cx.config.young_queue_bytes_max { slow } else { usual }
}

/// Returns true if a slave may simply not have replicated the requested offset yet.
fn may_be_unreplicated(status: GetStatus) -> bool {
    matches!(
        status,
        GetStatus::OffsetOverflowBadly
            | GetStatus::NoMessageInQueue
            | GetStatus::NoMatchedLogicQueue
    )
}

/// A validated pull request.
struct Pull {
    queue: QueueHandle,
    from: QueueOffset,
    filter: Filter,
    count_max: u64,
    bytes_max: u64,
    /// The maximum time that the pull may be held.
    hold: Option<Duration>,
}

impl Pull {
    async fn read(&self, cx: &PullContext<'_>, from: QueueOffset) -> GetResult {
        let request = GetRequest {
            queue: &self.queue,
            from,
            count_max: self.count_max,
            bytes_max: self.bytes_max,
            filter: &|code| self.filter.matches_code(code),
        };
        // A consumer never returns to a skipped message, and the master may have a valid copy.
        let on_loss = if cx.config.is_slave() { OnLoss::Stop } else { OnLoss::Skip };
        filtered_read::read(cx.store, &request, &self.filter, on_loss).await
    }
}

/// Reads messages. At the end of the queue, waits for a matching message if the client allows long
/// polling. While the queue is being recovered after a restart, waits in any case, because its end
/// is not yet known. An offset is reported as too high only after the acknowledged messages are
/// visible, because the consumer would otherwise move back from a valid offset.
///
/// The request is validated again after each wait. Otherwise, if the group changed its subscription
/// during the wait, the old filter would skip messages that match the new one.
async fn read_or_wait(
    cx: &PullContext<'_>,
    connection: &Connection,
    header: &PullMessageRequestHeader,
    mut pull: Pull,
    permit: &Permit,
) -> Result<(GetResult, ResponseCode), Refusal> {
    let begun = cx.clock.monotonic();
    let mut from = pull.from;
    let mut has_waited = false;
    let mut is_end_current = false;
    loop {
        // Check before reading, so that the response never reports a lower queue end than before
        // the restart.
        let hidden_to = (!pull.queue.is_caught_up()).then(|| pull.queue.known_end());
        let reading = if has_waited { cx.clock.monotonic() } else { begun };
        let mut result = pull.read(cx, from).await;
        record_read_time(cx.statistics, cx.clock.monotonic().since(reading));
        if let Some(end) = hidden_to.filter(|_| cx.store.is_recovered_log_visible()) {
            result.max_offset = result.max_offset.max(end);
        }
        if result.status == GetStatus::MessageWasRemoving && result.next_begin == from {
            delay_redirect(cx, connection, header, permit).await;
            return defer_to_master(cx.ha, result);
        }
        let code = if cx.config.is_slave() && may_be_unreplicated(result.status) {
            result.next_begin = from;
            ResponseCode::PULL_NOT_FOUND
        } else {
            code_of(&result, from)?
        };
        if code == ResponseCode::PULL_OFFSET_MOVED
            && !is_end_current
            && result.max_offset < from.min(pull.queue.appended_end())
        {
            let held = (permit.pause(), connection.suspend());
            Box::pin(await_acknowledged(cx.clock, cx.store, &pull.queue)).await?;
            drop(held);
            is_end_current = true;
            pull = admit(cx, connection, header).await?;
            continue;
        }
        let nothing = code == ResponseCode::PULL_NOT_FOUND;
        // If the new messages do not match the filter, keep waiting after them.
        let unwanted = nothing
            || code == ResponseCode::PULL_RETRY_IMMEDIATELY && has_waited && pull.hold.is_some();
        if has_waited {
            runtime::sometimes!("broker: a held pull woke for a message it wanted", !unwanted);
        }
        let hidden_to = hidden_to.filter(|_| nothing);
        let hold = pull.hold.or(hidden_to.map(|_| CATCH_UP_WAIT_MAX));
        let Some(hold) = hold.filter(|_| unwanted) else { return Ok((result, code)) };
        from = result.next_begin;
        let more = hidden_to.map_or(from.0 + 1, |hidden_to| hidden_to.0.min(from.0 + 1));
        let arrived = pull.queue.dispatched().wait(more);
        let given_up = race(
            race(cx.draining.stopped(), connection.closed()),
            cx.clock.sleep_until(begun + hold),
        );
        // A held pull does not count against the in-flight limit.
        let held = (permit.pause(), connection.suspend());
        let woken = race(arrived, given_up).await;
        drop(held);
        let is_over = match woken {
            Either::Left(Ok(())) => false,
            Either::Left(Err(closed)) => {
                let remark = closed.reason.to_string();
                return Err(Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, remark));
            }
            Either::Right(_) if hidden_to.is_some() => return Err(still_recovering(&pull.queue)),
            Either::Right(_) => true,
        };
        has_waited = true;
        let now = admit(cx, connection, header).await?;
        if now.filter != pull.filter {
            from = now.from;
        } else if is_over {
            return Ok((result, code));
        }
        pull = now;
    }
}

/// Returns the response to a pull whose next message is corrupt on this slave. Without a master, it
/// is an error, so that the consumer backs off before it retries.
fn defer_to_master(
    ha: Option<&Ha>,
    result: GetResult,
) -> Result<(GetResult, ResponseCode), Refusal> {
    if has_master(ha) {
        return Ok((result, ResponseCode::PULL_RETRY_IMMEDIATELY));
    }
    let remark = format!(
        "failed to read the message at offset {}: it is corrupt on this slave and the master is \
         unavailable; start the master, or promote this slave to skip the message",
        result.next_begin
    );
    Err(Refusal::new(ResponseCode::SYSTEM_ERROR, remark))
}

/// Validates the request in RocketMQ's order.
async fn admit(
    cx: &PullContext<'_>,
    connection: &Connection,
    header: &PullMessageRequestHeader,
) -> Result<Pull, Refusal> {
    let no_permission = |remark: String| Refusal::new(ResponseCode::NO_PERMISSION, remark);
    if !permission::is_readable(cx.config.permission) {
        let remark = format!("the broker[{}] pulling message is forbidden", cx.config.name);
        return Err(no_permission(remark));
    }
    let group = cx.tables.group_for_reading(&header.consumer_group).await?.ok_or_else(|| {
        let remark =
            format!("subscription group [{}] does not exist, {SEE_FAQ}", header.consumer_group);
        Refusal::new(ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST, remark)
    })?;
    if !group.consume_enable {
        let remark = format!("subscription group no permission, {}", header.consumer_group);
        return Err(no_permission(remark));
    }
    let topic = cx.tables.topic(&header.topic).ok_or_else(|| {
        let remark = format!("topic[{}] not exist, apply first please!{SEE_FAQ}", header.topic);
        Refusal::new(ResponseCode::TOPIC_NOT_EXIST, remark)
    })?;
    if !permission::is_readable(topic.perm) {
        let remark = format!("the topic[{}] pulling message is forbidden", header.topic);
        return Err(no_permission(remark));
    }
    let queue_id = readable_queue(&topic, header)?;
    let filter = filter(cx, connection, header, &group)?;
    let asked = |number: i32| u64::try_from(number).unwrap_or(0).max(1);
    let bytes_asked = header.max_msg_bytes.filter(|bytes| *bytes > 0).map_or(u64::MAX, asked);
    Ok(Pull {
        queue: cx.store.queue(&header.topic, queue_id),
        from: QueueOffset(u64::try_from(header.queue_offset).unwrap_or(0)),
        filter,
        count_max: asked(header.max_msg_nums).min(u64::from(cx.config.pull_count_max)),
        bytes_max: bytes_asked
            .min(u64::from(cx.config.pull_bytes_max))
            .min(DELIVERABLE_LEN_MAX as u64),
        hold: hold(cx.config, header),
    })
}

fn readable_queue(topic: &TopicConfig, header: &PullMessageRequestHeader) -> Result<u32, Refusal> {
    let queue_id = u32::try_from(header.queue_id).ok().filter(|id| *id < topic.read_queue_nums);
    queue_id.ok_or_else(|| {
        let remark = format!(
            "queueId[{}] is illegal, topic:[{}] topicConfig.readQueueNums:[{}] consumer:[{}]",
            header.queue_id, header.topic, topic.read_queue_nums, header.consumer_group
        );
        Refusal::new(ResponseCode::SYSTEM_ERROR, remark)
    })
}

/// Returns the pull's filter, from the request header or else from the group's subscription.
fn filter(
    cx: &PullContext<'_>,
    connection: &Connection,
    header: &PullMessageRequestHeader,
    group: &Arc<SubscriptionGroupConfig>,
) -> Result<Filter, Refusal> {
    if header.sys_flag & SUBSCRIPTION != 0 {
        let expression = header.subscription.as_deref().unwrap_or("");
        let filter = Filter::parse(header.expression_type.as_deref(), expression)?;
        return allowed(cx.config, filter);
    }
    allowed(cx.config, subscribed(cx.clients, connection, header, group)?)
}

fn subscribed(
    clients: &ClientRegistry,
    connection: &Connection,
    header: &PullMessageRequestHeader,
    group: &SubscriptionGroupConfig,
) -> Result<Filter, Refusal> {
    let missing = |what: &str| {
        let remark = format!("the consumer's {what} not exist{SEE_FAQ}");
        Refusal::new(ResponseCode::SUBSCRIPTION_NOT_EXIST, remark)
    };
    let consumers = clients.consumers();
    if !consumers.is_online(&header.consumer_group) {
        return Err(missing("group info"));
    }
    if consumers.is_broadcasting(&header.consumer_group) && !group.consume_broadcast_enable {
        let remark = format!(
            "the consumer group[{}] can not consume by broadcast way",
            header.consumer_group
        );
        return Err(Refusal::new(ResponseCode::NO_PERMISSION, remark));
    }
    let subscription = consumers
        .subscription(&header.consumer_group, &header.topic)
        .ok_or_else(|| missing("subscription"))?;
    let (name, topic) = (&header.consumer_group, &header.topic);
    if subscription.data.sub_version < header.sub_version
        && !consumers.has_version(name, topic, connection.id(), header.sub_version)
    {
        let remark = "the consumer's subscription not latest";
        return Err(Refusal::new(ResponseCode::SUBSCRIPTION_NOT_LATEST, remark));
    }
    match &subscription.filter {
        Some(filter) => Ok(filter.clone()),
        // Parse the invalid expression again to obtain the error.
        None => {
            let data = &subscription.data;
            Filter::parse(Some(&data.expression_type), &data.sub_string)
        }
    }
}

/// Rejects SQL92 filters if `enablePropertyFilter` is off.
pub(crate) fn allowed(config: &BrokerConfig, filter: Filter) -> Result<Filter, Refusal> {
    match filter {
        Filter::Properties(_) if !config.property_filter => {
            Err(unsupported(SubscriptionData::SQL92))
        }
        filter => Ok(filter),
    }
}

/// Returns how long the pull may be held at the end of the queue, or `None` if it must return
/// immediately.
fn hold(config: &BrokerConfig, header: &PullMessageRequestHeader) -> Option<Duration> {
    if header.sys_flag & SUSPEND == 0 {
        return None;
    }
    let asked = if config.long_polling {
        u64::try_from(header.suspend_timeout_millis).unwrap_or(0)
    } else {
        config.short_polling_ms
    };
    Some(Duration::from_millis(asked.min(config.pull_suspend_ms_max)))
}

/// Maps the store's read status to a response code, as RocketMQ does.
fn code_of(result: &GetResult, from: QueueOffset) -> Result<ResponseCode, Refusal> {
    match result.status {
        GetStatus::Found => Ok(ResponseCode::SUCCESS),
        GetStatus::NoMatchedMessage | GetStatus::MessageWasRemoving => {
            Ok(ResponseCode::PULL_RETRY_IMMEDIATELY)
        }
        GetStatus::NoMatchedLogicQueue | GetStatus::NoMessageInQueue if from.0 == 0 => {
            Ok(ResponseCode::PULL_NOT_FOUND)
        }
        GetStatus::OffsetOverflowOne | GetStatus::OffsetFoundNull => {
            Ok(ResponseCode::PULL_NOT_FOUND)
        }
        GetStatus::NoMatchedLogicQueue
        | GetStatus::NoMessageInQueue
        | GetStatus::OffsetOverflowBadly
        | GetStatus::OffsetTooSmall => Ok(ResponseCode::PULL_OFFSET_MOVED),
        GetStatus::ReadFailed => {
            let remark = format!("failed to read the messages at offset {from} from the disk");
            Err(Refusal::new(ResponseCode::SYSTEM_ERROR, remark))
        }
    }
}

fn remark_of(status: GetStatus) -> &'static str {
    match status {
        GetStatus::Found => "FOUND",
        GetStatus::NoMatchedLogicQueue => "NO_MATCHED_LOGIC_QUEUE",
        GetStatus::NoMessageInQueue => "NO_MESSAGE_IN_QUEUE",
        GetStatus::OffsetTooSmall => "OFFSET_TOO_SMALL",
        GetStatus::OffsetOverflowOne => "OFFSET_OVERFLOW_ONE",
        GetStatus::OffsetOverflowBadly => "OFFSET_OVERFLOW_BADLY",
        GetStatus::NoMatchedMessage => "NO_MATCHED_MESSAGE",
        GetStatus::MessageWasRemoving => "MESSAGE_WAS_REMOVING",
        GetStatus::OffsetFoundNull => "OFFSET_FOUND_NULL",
        GetStatus::ReadFailed => "READ_FAILED",
    }
}

/// Builds the response, whose body references the log without copying. All four header fields are
/// always set, because the Java client dereferences them without a null check.
fn reply(
    request: &RemotingCommand,
    result: GetResult,
    code: ResponseCode,
    suggest_which_broker_id: i64,
) -> Reply {
    let header = PullMessageResponseHeader {
        suggest_which_broker_id,
        next_begin_offset: result.next_begin.0 as i64,
        min_offset: result.min_offset.0 as i64,
        max_offset: result.max_offset.0 as i64,
    };
    let command = RemotingCommand::response_to(request, code)
        .with_header(&header)
        .with_remark(remark_of(result.status));
    Reply::with_slices(command, result.messages)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code(status: GetStatus, from: u64) -> Option<ResponseCode> {
        let zero = QueueOffset(0);
        let result = GetResult {
            status,
            next_begin: zero,
            min_offset: zero,
            max_offset: zero,
            messages: Vec::new(),
            count: 0,
            bytes: 0,
        };
        code_of(&result, QueueOffset(from)).ok()
    }

    #[test]
    fn statuses_map_to_rocketmq_response_codes() {
        let cases = [
            (GetStatus::Found, 7, ResponseCode::SUCCESS),
            (GetStatus::NoMatchedMessage, 7, ResponseCode::PULL_RETRY_IMMEDIATELY),
            (GetStatus::MessageWasRemoving, 7, ResponseCode::PULL_RETRY_IMMEDIATELY),
            (GetStatus::NoMessageInQueue, 0, ResponseCode::PULL_NOT_FOUND),
            (GetStatus::NoMessageInQueue, 7, ResponseCode::PULL_OFFSET_MOVED),
            (GetStatus::NoMatchedLogicQueue, 0, ResponseCode::PULL_NOT_FOUND),
            (GetStatus::OffsetOverflowOne, 7, ResponseCode::PULL_NOT_FOUND),
            (GetStatus::OffsetFoundNull, 7, ResponseCode::PULL_NOT_FOUND),
            (GetStatus::OffsetOverflowBadly, 7, ResponseCode::PULL_OFFSET_MOVED),
            (GetStatus::OffsetTooSmall, 0, ResponseCode::PULL_OFFSET_MOVED),
        ];
        for (status, from, expected) in cases {
            assert_eq!(code(status, from), Some(expected), "{status:?} from {from}");
        }
    }

    #[test]
    fn failed_read_is_an_error() {
        assert_eq!(code(GetStatus::ReadFailed, 0), None);
    }
}

//! Validates pulls and reads their messages, with long polling.

use std::sync::Arc;
use std::time::Duration;

use ha::Ha;
use message::{QueueOffset, permission};
use protocol::ResponseCode;
use protocol::body::{ConsumeType, OnMismatch, SubscriptionGroupConfig, TopicConfig};
use protocol::header::PullMessageRequestHeader;
use remoting::Connection;
use runtime::Monotonic;
use runtime::sync::Mutex;
use state::UNKNOWN;
use store::{GetRequest, GetResult, GetStatus, OnLoss, QueueHandle};

use crate::base::counters::statistics::Statistics;
use crate::base::{BrokerConfig, Permit, Refusal};
use crate::services::admission::{DELIVERABLE_LEN_MAX, SEE_FAQ};
use crate::services::clients::subscribers::LastPull;
use crate::services::consume::mixed::{Mixed, Policy};
use crate::services::consume::positions::COMMIT_OFFSET;
use crate::services::consume::{Pulls, filtered_read};
use crate::services::queues::{
    CATCH_UP_WAIT_MAX, await_acknowledged, explain_failed_read, still_recovering,
};
use crate::services::quotas::read_tokens::ReadTokens;
use crate::services::subscription::{Filter, allowed};

/// The `sysFlag` bit that allows the request to be held until a message arrives.
const SUSPEND: i32 = 2;
/// The `sysFlag` bit that is set if the header carries the filter expression.
const SUBSCRIPTION: i32 = 4;
/// How long a slave delays the response that redirects a long poll to the master.
const REDIRECT_DELAY: Duration = Duration::from_millis(100);
/// Replaces [`REDIRECT_DELAY`] if the consumer can follow the redirection with its outdated route.
const DETOUR_DELAY: Duration = Duration::from_millis(10);
/// The time within which every client refreshes its routes and sends a heartbeat.
pub(crate) const CLIENT_REFRESH_MAX: Duration = Duration::from_secs(60);
/// How long a pull waits for its consumer's heartbeat, and the interval at which it checks.
const HEARTBEAT_WAIT_MAX: Duration = Duration::from_secs(2);
const HEARTBEAT_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Delays the redirection of a long poll. RocketMQ's clients retry without a backoff, and return to
/// this slave until their next route refresh.
pub(crate) async fn delay_redirect(
    pulls: &Pulls,
    connection: &Connection,
    header: &PullMessageRequestHeader,
    permit: &Permit,
) {
    if let Some(hold) = hold(&pulls.config(), header) {
        let _held = (permit.pause(), connection.suspend());
        let delay =
            if leader_id_in_route(pulls, header) == 0 { REDIRECT_DELAY } else { DETOUR_DELAY };
        pulls.clock.sleep(hold.min(delay)).await;
    }
}

/// Returns the broker ID under which the consumer's route lists the leader of this follower.
///
/// Consumers commit with a pull only if their route lists the broker as the leader. Such a route is
/// outdated, and still lists the current leader under its ID as a follower.
pub(crate) fn leader_id_in_route(pulls: &Pulls, header: &PullMessageRequestHeader) -> i64 {
    let leader = pulls.ha.as_ref().and_then(|ha| ha.election()?.leader_id());
    leader.filter(|_| header.sys_flag & COMMIT_OFFSET != 0).map_or(0, |id| id as i64)
}

/// Returns true if this follower serves the pull, because routes may still list it as the leader, or
/// because the `remark` shows that a gateway cannot reach the leader.
pub(crate) fn serves_for_leader(
    pulls: &Pulls,
    header: &PullMessageRequestHeader,
    remark: Option<&str>,
) -> bool {
    let Some(ha) = &pulls.ha else { return false };
    let (topic, group) = (&header.topic, &header.consumer_group);
    let is_fallback = remark == Some(protocol::route::GATEWAY_FALLBACK);
    ha.election().is_some_and(|election| is_fallback || election.was_deposed_within(CLIENT_REFRESH_MAX))
        && !ha.is_catching_up()
        && ha.defect().is_none()
        && knows_subscription(pulls, header)
        // Only the leader can end a reset.
        && pulls.state().offsets.pending_reset(topic, group, header.queue_id).is_none()
}

fn knows_subscription(pulls: &Pulls, header: &PullMessageRequestHeader) -> bool {
    header.sys_flag & SUBSCRIPTION != 0
        || pulls.clients.consumers().subscription(&header.consumer_group, &header.topic).is_some()
}

/// Holds a long poll briefly if this elected leader has `started` too recently to know the consumer.
/// Java 4 and Go clients send their heartbeat 1 s after a route refresh, but back off after an error.
pub(crate) async fn wait_for_heartbeat(
    pulls: &Pulls,
    connection: &Connection,
    header: &PullMessageRequestHeader,
    permit: &Permit,
    started: Monotonic,
) {
    let now = pulls.clock.monotonic();
    if now.since(started) > CLIENT_REFRESH_MAX || knows_subscription(pulls, header) {
        return;
    }
    let Some(hold) = hold(&pulls.config(), header) else { return };
    let _held = (permit.pause(), connection.suspend());
    while pulls.clock.monotonic().since(now) < hold.min(HEARTBEAT_WAIT_MAX)
        && pulls.sleep(HEARTBEAT_POLL_INTERVAL).await
        && !knows_subscription(pulls, header)
    {}
}

/// Records the duration of a store read. The statistic has a resolution of 1 ms, so most reads do
/// not take the lock.
pub(crate) fn record_read_time(statistics: &Mutex<Statistics>, took: Duration) {
    if took >= Duration::from_millis(1) {
        let mut statistics = statistics.lock();
        statistics.read_time_max = statistics.read_time_max.max(took);
    }
}

/// Returns true if this slave is connected to its master.
pub(crate) fn has_leader(ha: Option<&Ha>) -> bool {
    let status = ha.map(|ha| ha.status());
    status.and_then(|status| status.master).is_some_and(|(_, is_connected)| is_connected)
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
pub(crate) struct Pull {
    pub(crate) queue: QueueHandle,
    from: QueueOffset,
    /// In a mixed group, this filter also selects the foreign messages.
    filter: Filter,
    pub(crate) mixed: Option<Mixed>,
    count_max: u64,
    bytes_max: u64,
    /// The maximum time that the pull may be held.
    hold: Option<Duration>,
}

impl Pull {
    async fn read(&self, pulls: &Pulls, from: QueueOffset) -> Result<GetResult, Refusal> {
        let request = GetRequest {
            queue: &self.queue,
            from,
            count_max: self.count_max,
            bytes_max: self.bytes_max,
            filter: &|code| self.filter.matches_code(code),
        };
        // A consumer never returns to a skipped message, and the master may have a valid copy.
        let on_loss = if !pulls.is_leader() { OnLoss::Stop } else { OnLoss::Skip };
        filtered_read::read(pulls.history(), &request, &self.filter, on_loss).await
    }
}

/// Reads messages. At the end of the queue, waits for a matching message if the client allows long
/// polling. While the queue is being recovered after a restart, waits in any case, because its end
/// is not yet known. An offset is reported as too high only after the acknowledged messages are
/// visible, because the consumer would otherwise move back from a valid offset.
///
/// The request is validated again after each wait. Otherwise, if the group changed its subscription
/// during the wait, the old filter would skip messages that match the new one.
pub(crate) async fn read_or_wait(
    pulls: &Pulls,
    connection: &Connection,
    header: &PullMessageRequestHeader,
    pull: &mut Pull,
    permit: &Permit,
    tokens: &mut ReadTokens<'_>,
) -> Result<(GetResult, ResponseCode), Refusal> {
    let begun = pulls.clock.monotonic();
    let mut from = pull.from;
    let mut has_waited = false;
    let mut is_end_current = false;
    loop {
        // Check before reading, so that the response never reports a lower queue end than before
        // the restart.
        let hidden_to = (!pull.queue.is_caught_up()).then(|| pull.queue.known_end());
        let reading = if has_waited { pulls.clock.monotonic() } else { begun };
        let mut result = pull.read(pulls, from).await?;
        record_read_time(&pulls.statistics, pulls.clock.monotonic().since(reading));
        if let Some(end) = hidden_to.filter(|_| pulls.store.is_recovered_log_visible()) {
            result.max_offset = result.max_offset.max(end);
        }
        if result.status == GetStatus::MessageWasRemoving && result.next_begin == from {
            delay_redirect(pulls, connection, header, permit).await;
            return defer_to_leader(pulls.ha.as_ref(), result);
        }
        if result.status == GetStatus::OffsetTooSmall
            && !pulls.is_leader()
            && pulls.machine.lineage().position != UNKNOWN
            && pulls.hides_undeleted_messages()
        {
            // The leader may still have the messages that the consumer would skip.
            result.next_begin = from;
            delay_redirect(pulls, connection, header, permit).await;
            return defer_to_leader(pulls.ha.as_ref(), result);
        }
        // A leader without a quorum may have a successor with a longer log.
        let may_lag = || !pulls.is_leader() || pulls.lacks_majority().is_some();
        let code = if may_be_unreplicated(result.status) && may_lag() {
            result.next_begin = from;
            ResponseCode::PULL_NOT_FOUND
        } else {
            code_of(&result, from).map_err(|it| explain_failed_read(&pulls.store, it))?
        };
        if code == ResponseCode::PULL_OFFSET_MOVED
            && !is_end_current
            && result.max_offset < from.min(pull.queue.appended_end())
        {
            let held = (permit.pause(), connection.suspend());
            Box::pin(await_acknowledged(pulls, &pull.queue)).await?;
            drop(held);
            is_end_current = true;
            *pull = admit(pulls, connection, header).await?;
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
        let timeout = pulls.clock.sleep_until(begun + hold);
        tokens.release();
        // A held pull does not count against the in-flight limit.
        let held = (permit.pause(), connection.suspend());
        let woken = tokio::select! {
            biased;
            arrived = arrived => Some(arrived),
            () = pulls.draining.stopped() => None,
            _ = connection.closed() => None,
            () = timeout => None,
        };
        drop(held);
        let is_over = woken.transpose().map_err(|it| Refusal::unavailable(&*it.reason))?.is_none();
        let is_over = is_over || !tokens.reserve(connection, permit, begun + hold).await;
        if is_over && hidden_to.is_some() {
            return Err(still_recovering(&pull.queue));
        }
        has_waited = true;
        let now = admit(pulls, connection, header).await?;
        if now.filter != pull.filter {
            from = now.from;
        } else if is_over {
            return Ok((result, code));
        }
        *pull = now;
    }
}

/// Returns the response to a pull whose next message is corrupt on this slave. Without a master, it
/// is an error, so that the consumer backs off before it retries.
fn defer_to_leader(
    ha: Option<&Ha>,
    result: GetResult,
) -> Result<(GetResult, ResponseCode), Refusal> {
    if has_leader(ha) {
        return Ok((result, ResponseCode::PULL_RETRY_IMMEDIATELY));
    }
    let remark = format!(
        "failed to read the message at offset {}: it is deleted or corrupt on this slave and the \
         master is unavailable; start the master, or promote this slave to skip the message",
        result.next_begin
    );
    Err(Refusal::system(remark))
}

/// Validates the request in RocketMQ's order.
pub(crate) async fn admit(
    pulls: &Pulls,
    connection: &Connection,
    header: &PullMessageRequestHeader,
) -> Result<Pull, Refusal> {
    let no_permission = |remark: String| Refusal::new(ResponseCode::NO_PERMISSION, remark);
    if !permission::is_readable(pulls.config().permission) {
        let remark = format!("the broker[{}] pulling message is forbidden", pulls.name);
        return Err(no_permission(remark));
    }
    let group = pulls.tables.group_for_reading(&header.consumer_group).await?.ok_or_else(|| {
        let remark =
            format!("subscription group [{}] does not exist, {SEE_FAQ}", header.consumer_group);
        Refusal::new(ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST, remark)
    })?;
    if !group.consume_enable {
        let remark = format!("subscription group no permission, {}", header.consumer_group);
        return Err(no_permission(remark));
    }
    let topic = pulls.tables.topic(&header.topic).ok_or_else(|| {
        let remark = format!("topic[{}] not exist, apply first please!{SEE_FAQ}", header.topic);
        Refusal::new(ResponseCode::TOPIC_NOT_EXIST, remark)
    })?;
    if !permission::is_readable(topic.perm) {
        let remark = format!("the topic[{}] pulling message is forbidden", header.topic);
        return Err(no_permission(remark));
    }
    let queue_id = readable_queue(&topic, header)?;
    let filter = filter(pulls, connection, header, &group)?;
    let from = u64::try_from(header.queue_offset).unwrap_or(0);
    let last = LastPull { connection: connection.id(), offset: from, at: pulls.clock.monotonic() };
    let differs = pulls.clients.consumers().record_pull(
        &header.consumer_group,
        &header.topic,
        queue_id,
        last,
    );
    let mut mixed = None;
    if differs || pulls.filters.is_stored(&header.consumer_group, &header.topic) {
        let policy =
            || policy_of(pulls, &group, sender_of(pulls, connection, header), connection.id());
        mixed = Box::pin(pulls.filters.for_reader(&group, &header.topic, &filter, policy)).await?;
    }
    let config = pulls.config();
    let requested = |number: i32| u64::try_from(number).unwrap_or(0).max(1);
    let bytes_requested =
        header.max_msg_bytes.filter(|bytes| *bytes > 0).map_or(u64::MAX, requested);
    Ok(Pull {
        queue: pulls.store.queue(&header.topic, queue_id),
        from: QueueOffset(from),
        filter: mixed.as_ref().map_or(filter, Mixed::union),
        mixed,
        count_max: requested(header.max_msg_nums).min(u64::from(config.pull_count_max)),
        bytes_max: bytes_requested
            .min(u64::from(config.pull_bytes_max))
            .min(DELIVERABLE_LEN_MAX as u64),
        hold: hold(&config, header),
    })
}

/// Returns the connection of the heartbeats of a pull's sender, if it has sent any.
pub(crate) fn sender_of(
    pulls: &Pulls,
    connection: &Connection,
    header: &PullMessageRequestHeader,
) -> Option<u64> {
    let consumers = pulls.clients.consumers();
    let members = consumers.group(&header.consumer_group)?;
    members.identify(&header.topic, connection.id(), header.sub_version)
}

/// Returns the policy for a pull on `connection`, whose [sender](sender_of) is `member`.
pub(crate) fn policy_of(
    pulls: &Pulls,
    group: &SubscriptionGroupConfig,
    member: Option<u64>,
    connection: u64,
) -> Policy {
    let name = &group.group_name;
    let is_push = pulls.clients.consumers().group(name).and_then(|members| {
        Some(members.all().get(&member?)?.consume_type == ConsumeType::Passively)
    });
    // The next heartbeat identifies a consumer that has reconnected.
    if is_push.is_none() && pulls.filters.awaits_heartbeat(connection) {
        return Policy::Wait;
    }
    let is_concurrent = is_push == Some(true)
        && group.retry_queue_nums > 0
        && pulls.state().locks.of(name).next().is_none();
    match &pulls.tables.log {
        Some(_) if is_concurrent => Policy::Transfer,
        None if is_concurrent || has_leader(pulls.ha.as_ref()) => Policy::Wait,
        // The next leader records the skip.
        None if pulls.config().peers.is_some() => Policy::Wait,
        _ if OnMismatch::of(group) == OnMismatch::Wait => Policy::Wait,
        _ => Policy::Skip,
    }
}

fn readable_queue(topic: &TopicConfig, header: &PullMessageRequestHeader) -> Result<u32, Refusal> {
    let queue_id = u32::try_from(header.queue_id).ok().filter(|id| *id < topic.read_queue_nums);
    queue_id.ok_or_else(|| {
        let remark = format!(
            "queueId[{}] is illegal, topic:[{}] topicConfig.readQueueNums:[{}] consumer:[{}]",
            header.queue_id, header.topic, topic.read_queue_nums, header.consumer_group
        );
        Refusal::system(remark)
    })
}

/// Returns the pull's filter, from the request header or else from the consumer's heartbeat.
fn filter(
    pulls: &Pulls,
    connection: &Connection,
    header: &PullMessageRequestHeader,
    group: &Arc<SubscriptionGroupConfig>,
) -> Result<Filter, Refusal> {
    if header.sys_flag & SUBSCRIPTION != 0 {
        let expression = header.subscription.as_deref().unwrap_or("");
        let filter = Filter::parse(header.expression_type.as_deref(), expression)?;
        return allowed(&pulls.config(), filter);
    }
    allowed(&pulls.config(), subscribed(pulls, connection, header, group)?)
}

fn subscribed(
    pulls: &Pulls,
    connection: &Connection,
    header: &PullMessageRequestHeader,
    group: &SubscriptionGroupConfig,
) -> Result<Filter, Refusal> {
    let missing = |what: &str| {
        let remark = format!("the consumer's {what} not exist{SEE_FAQ}");
        Refusal::new(ResponseCode::SUBSCRIPTION_NOT_EXIST, remark)
    };
    let consumers = pulls.clients.consumers();
    if !group.consume_broadcast_enable
        && consumers.group(&header.consumer_group).is_some_and(|members| {
            members
                .all()
                .get(&connection.id())
                .map_or(members.broadcasting > 0, |member| member.is_broadcasting)
        })
    {
        let remark = format!(
            "the consumer group[{}] can not consume by broadcast way",
            header.consumer_group
        );
        return Err(Refusal::new(ResponseCode::NO_PERMISSION, remark));
    }
    let (name, topic) = (&header.consumer_group, &header.topic);
    let members = consumers.group(name).ok_or_else(|| missing("group info"))?;
    let subscribers = members.topics.get(topic).ok_or_else(|| missing("subscription"))?;
    let subscription = match &subscribers.variants[..] {
        [only] if !pulls.filters.is_stored(name, topic) => {
            subscribers.has_version_from(header.sub_version).then_some(&only.subscription)
        }
        _ => {
            let is_latest = |sender: &u64| {
                members.all()[sender].versions.get(topic) >= Some(&header.sub_version)
            };
            let sender = members.identify(topic, connection.id(), header.sub_version);
            sender.filter(is_latest).and_then(|sender| subscribers.on(sender))
        }
    };
    let Some(subscription) = subscription else {
        let remark = "the consumer's subscription not latest";
        return Err(Refusal::new(ResponseCode::SUBSCRIPTION_NOT_LATEST, remark));
    };
    match &subscription.filter {
        Some(filter) => Ok(filter.clone()),
        // Parse the invalid expression again to obtain the error.
        None => {
            let data = &subscription.data;
            Filter::parse(Some(&data.expression_type), &data.sub_string)
        }
    }
}

/// Returns how long the pull may be held at the end of the queue, or `None` if it must return
/// immediately.
pub(crate) fn hold(config: &BrokerConfig, header: &PullMessageRequestHeader) -> Option<Duration> {
    if header.sys_flag & SUSPEND == 0 {
        return None;
    }
    let requested = if config.long_polling {
        u64::try_from(header.suspend_timeout_millis).unwrap_or(0)
    } else {
        config.short_polling_ms
    };
    Some(Duration::from_millis(requested.min(config.pull_suspend_ms_max)))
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
            Err(Refusal::system(remark))
        }
    }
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

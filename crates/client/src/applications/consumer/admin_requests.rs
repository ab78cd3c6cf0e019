//! Handles the admin requests that brokers forward to a consumer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use message::record::View;
use message::{MessageQueue, QueueOffset};
use protocol::body::{
    ConsumeMessageDirectlyResult, ConsumerRunningInfo, GetConsumerStatusBody, OnMismatch,
    ProcessQueueInfo, ResetOffsetBody,
};
use protocol::header::{
    ConsumeMessageDirectlyRequestHeader, GetConsumerStatusRequestHeader, ResetOffsetRequestHeader,
};
use protocol::{RemotingCommand, RequestCode};
use runtime::Boxed;

use super::commit::commit;
use super::listener::{ConsumeStatus, Delivery};
use super::member::{AssignedQueue, Member};
use super::processed_retries::Source;
use crate::applications::registry::AdminHandler;

/// The consume type that RocketMQ reports for push consumers.
const CONSUME_PASSIVELY: &str = "CONSUME_PASSIVELY";

impl AdminHandler for Member {
    fn handle(self: Arc<Self>, request: RemotingCommand) -> Boxed<'static, Result<Bytes, String>> {
        Box::pin(async move {
            match request.request_code() {
                RequestCode::RESET_CONSUMER_CLIENT_OFFSET => reset(&self, &request),
                RequestCode::GET_CONSUMER_STATUS_FROM_CLIENT => status(&self, &request),
                RequestCode::GET_CONSUMER_RUNNING_INFO => Ok(running_info(&self)),
                RequestCode::CONSUME_MESSAGE_DIRECTLY => consume(&self, &request).await,
                code => Err(format!("consumers do not support the request {code}")),
            }
        })
    }
}

/// Resets the offsets of this consumer's queues and commits the new offsets immediately.
fn reset(member: &Arc<Member>, request: &RemotingCommand) -> Result<Bytes, String> {
    let header: ResetOffsetRequestHeader = request.header().map_err(|error| error.to_string())?;
    let body = ResetOffsetBody::decode(&request.body).map_err(|error| error.to_string())?;
    if message::topic::is_retry(&header.topic) {
        member.processed_retries.clear();
    }
    for assigned in member.owned() {
        let Some(to) = body.offset_table.get(&assigned.queue) else {
            continue;
        };
        let to = QueueOffset(u64::try_from(*to).unwrap_or(0));
        tracing::info!(group = %header.group, queue = %assigned.queue, %to, "resetting the offset");
        member.observer.begins(&assigned.queue, to);
        assigned.move_to(to);
        let (member, tasks) = (member.clone(), member.client.0.tasks.clone());
        tasks.detach("commit a reset", async move {
            commit(&member, &assigned).await;
        });
    }
    Ok(Bytes::new())
}

/// Returns this consumer's offset in each of its queues of the requested topic.
fn status(member: &Member, request: &RemotingCommand) -> Result<Bytes, String> {
    let header: GetConsumerStatusRequestHeader =
        request.header().map_err(|error| error.to_string())?;
    let owned = member.owned().into_iter().filter(|at| at.queue.topic == header.topic);
    let offset = |at: Arc<AssignedQueue>| {
        at.with(|progress| (at.queue.clone(), progress.ceiling().0 as i64))
    };
    let message_queue_table = owned.filter_map(offset).collect();
    Ok(GetConsumerStatusBody { message_queue_table, ..Default::default() }.encode())
}

/// Returns this consumer's configuration, subscriptions and per-queue progress.
fn running_info(member: &Member) -> Bytes {
    let property = |name: &str, value: String| (name.to_owned(), value);
    let concurrency = member.config.concurrency_max.to_string();
    let mut info = ConsumerRunningInfo {
        jstack: None,
        mq_table: member.owned().iter().filter_map(|at| queue_info(at)).collect(),
        properties: BTreeMap::from([
            property(ConsumerRunningInfo::PROP_CONSUME_TYPE, CONSUME_PASSIVELY.to_owned()),
            property(ConsumerRunningInfo::PROP_CONSUME_ORDERLY, member.config.orderly.to_string()),
            property(
                ConsumerRunningInfo::PROP_CONSUMER_START_TIMESTAMP,
                member.version.to_string(),
            ),
            property(ConsumerRunningInfo::PROP_THREADPOOL_CORE_SIZE, concurrency),
            property("limitsDirectCalls", true.to_string()),
        ]),
        status_table: BTreeMap::new(),
        subscription_set: member.subscriptions.iter().map(|at| at.data(member.version)).collect(),
    };
    let retry_limit =
        member.config.retries_max.map(|limit| i32::try_from(limit).unwrap_or(i32::MAX));
    info.properties
        .extend(retry_limit.map(|limit| property("maxReconsumeTimes", limit.to_string())));
    info.encode()
}

fn queue_info(assigned: &AssignedQueue) -> Option<(MessageQueue, ProcessQueueInfo)> {
    let info = assigned.with(|progress| ProcessQueueInfo {
        cached_msg_count: progress.count() as i32,
        cached_msg_min_offset: progress.ceiling().0 as i64,
        cached_msg_max_offset: progress.next().0 as i64 - 1,
        cached_msg_size_in_mi_b: (progress.bytes() >> 20) as i32,
        commit_offset: progress.ceiling().0 as i64,
        droped: assigned.dropped.is_stopped(),
        last_pull_timestamp: assigned.last_pull.load(Ordering::Relaxed) as i64,
        last_consume_timestamp: assigned.last_consume.load(Ordering::Relaxed) as i64,
        ..ProcessQueueInfo::default()
    })?;
    Some((assigned.queue.clone(), info))
}

/// Passes a single message directly to the listener, without affecting any offset.
async fn consume(member: &Member, request: &RemotingCommand) -> Result<Bytes, String> {
    let header: ConsumeMessageDirectlyRequestHeader =
        request.header().map_err(|error| error.to_string())?;
    let message = View::parse(&request.body).map_err(|error| error.to_string())?;
    let mut messages = vec![message.to_ext(&request.body)];
    crate::decompress::decompress(&mut messages);
    let broker = header.broker_name.unwrap_or_default();
    let (topic, id) = (messages[0].message.topic.clone(), messages[0].queue_id);
    let queue = MessageQueue::new(topic, broker, id);
    if let Some(origin) = messages[0].message.properties.get(message::property::RETRY_TOPIC)
        && message::topic::is_retry(&queue.topic)
    {
        messages[0].message.topic = origin.to_owned();
    }
    let failures = messages[0].reconsume_times;
    let clock = &member.client.0.clock;
    let began = clock.monotonic();
    let delivery = Delivery { queue, messages, failures };
    if let Some(field) = request.ext_fields.get(OnMismatch::RESET_FIELD)
        && let Ok(position) = field.parse::<u64>()
    {
        member.processed_retries.observe_reset(&delivery.queue, position);
    }
    // An operator can ask for the same message more than once.
    let status = match request.ext_fields.get(OnMismatch::DIRECT_FIELD) {
        Some(_) => {
            let _permit = member.permits.acquire().await.map_err(|error| error.to_string())?;
            member.call_once(&delivery, Source::Direct).await
        }
        None => member.listener.consume(&delivery).await,
    };
    let spent: Duration = clock.monotonic().since(began);
    let result = match status {
        ConsumeStatus::Success => ConsumeMessageDirectlyResult::CR_SUCCESS,
        _ => ConsumeMessageDirectlyResult::CR_LATER,
    };
    let result = ConsumeMessageDirectlyResult {
        auto_commit: true,
        consume_result: result.to_owned(),
        order: member.config.orderly,
        remark: None,
        spent_time_mills: spent.as_millis() as i64,
    };
    Ok(result.encode())
}

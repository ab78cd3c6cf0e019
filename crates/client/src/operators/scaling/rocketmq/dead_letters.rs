//! Copies the dead letters of a RocketMQ broker to the hotfire brokers.
//!
//! The position is an ordinary consumer offset at the source. It advances only after the import, so
//! an interruption can repeat one batch but loses no message.

use message::record::views;
use message::{group, permission};
use protocol::body::{MovedMessage, SubscriptionGroupConfig};
use protocol::header::{
    PullMessageRequestHeader, PullMessageResponseHeader, UpdateConsumerOffsetRequestHeader,
};
use protocol::{RemotingCommand, RequestCode, ResponseCode};

use super::backlog::Uncopied;
use super::broker::Broker;
use crate::error::ClientError;
use crate::operators::admin::Admin;
use crate::operators::scaling::error::ScalingError;
use crate::operators::scaling::inventory::Cluster;
use crate::operators::scaling::transfer::Transfer;
use crate::transport::{check_success, invalid_response};

/// The number of messages in a batch, which is RocketMQ's default limit for a pull.
const BATCH_COUNT_MAX: i32 = 32;
/// The bit of a pull's `sysFlag` that marks a request with its own subscription.
const HAS_SUBSCRIPTION: i32 = 4;

/// An offset in a queue of dead letters.
struct Position {
    topic: String,
    queue_id: u32,
    offset: u64,
}

/// The batch in flight. It is kept after an error, so that a retry repeats only the failed request.
#[derive(Default)]
pub(super) struct Copier {
    transfer: Transfer,
    /// The position after the batch.
    end: Option<Position>,
}

impl Copier {
    /// Copies one batch, and removes it from `uncopied`. Returns false if no message is left.
    pub(super) async fn copy_batch(
        &mut self,
        admin: &Admin,
        cluster: &Cluster,
        uncopied: &mut Uncopied,
    ) -> Result<bool, ScalingError> {
        let broker = Broker { admin, address: &cluster.subject.master.address };
        if self.end.is_none() {
            let Some(start) = starts(uncopied).next() else { return Ok(false) };
            let (batch, offset) = read(broker, cluster, &start).await?;
            self.transfer.load(admin, cluster, batch).await?;
            self.end = Some(Position { offset, ..start });
        }
        self.transfer.import(admin, cluster).await?;
        if let Some(end) = &self.end {
            commit(broker, end).await?;
            let queue = (end.topic.clone(), end.queue_id);
            if let Some(rest) = uncopied.remove(&queue).filter(|rest| end.offset < rest.end) {
                uncopied.insert(queue, end.offset..rest.end);
            }
        }
        self.end = None;
        Ok(true)
    }
}

/// Reads each queue and commits its current position, which fails if the account lacks a permission.
pub(super) async fn check_access(
    admin: &Admin,
    cluster: &Cluster,
    uncopied: &Uncopied,
) -> Result<(), ClientError> {
    let broker = Broker { admin, address: &cluster.subject.master.address };
    for start in Vec::from_iter(starts(uncopied)) {
        read(broker, cluster, &start).await?;
        commit(broker, &start).await?;
    }
    Ok(())
}

fn starts(uncopied: &Uncopied) -> impl Iterator<Item = Position> {
    uncopied.iter().map(|((topic, queue_id), offsets)| Position {
        topic: topic.clone(),
        queue_id: *queue_id,
        offset: offsets.start,
    })
}

/// Returns the batch at `start`, and the offset after that batch.
async fn read(
    broker: Broker<'_>,
    cluster: &Cluster,
    start: &Position,
) -> Result<(Vec<MovedMessage>, u64), ClientError> {
    let header = PullMessageRequestHeader {
        consumer_group: group::DECOMMISSION.to_owned(),
        topic: start.topic.clone(),
        queue_id: start.queue_id as i32,
        queue_offset: start.offset as i64,
        max_msg_nums: BATCH_COUNT_MAX,
        sys_flag: HAS_SUBSCRIPTION,
        subscription: Some("*".to_owned()),
        expression_type: Some("TAG".to_owned()),
        ..PullMessageRequestHeader::default()
    };
    let pull = || broker.exchange(RemotingCommand::request(RequestCode::PULL_MESSAGE, &header));
    let mut response = pull().await?;
    if response.response_code() == ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST {
        let group_name = group::DECOMMISSION.to_owned();
        let config = SubscriptionGroupConfig { group_name, ..Default::default() };
        broker.admin.put_group_at(broker.address, &config).await?;
        response = pull().await?;
    }
    // Older releases of RocketMQ 4 create dead-letter topics without the read permission.
    if response.response_code() == ResponseCode::NO_PERMISSION
        && let Some(config) = cluster.subject.topics.get(&start.topic)
        && config.perm & permission::READ == 0
    {
        broker.set_permissions(config, config.perm | permission::READ).await?;
        response = pull().await?;
    }
    let next = response.header::<PullMessageResponseHeader>().ok();
    let next = next.and_then(|header| u64::try_from(header.next_begin_offset).ok());
    let next = next.filter(|offset| *offset > start.offset);
    let skips = [ResponseCode::PULL_OFFSET_MOVED, ResponseCode::PULL_RETRY_IMMEDIATELY];
    if let Some(next) = next.filter(|_| skips.contains(&response.response_code())) {
        let Position { topic, offset, .. } = start;
        tracing::warn!("the messages {offset} to {} of {topic} have expired", next - 1);
        return Ok((Vec::new(), next));
    }
    let records = check_success(broker.address, response)?.body;
    let mut batch = Vec::new();
    for parsed in views(&records) {
        let message =
            parsed.and_then(|(_, record)| MovedMessage::new(0, &records.slice_ref(record)));
        batch.push(message.map_err(|error| invalid_response(broker.address, error))?);
    }
    match next {
        Some(next) if !batch.is_empty() => Ok((batch, next)),
        _ => Err(invalid_response(broker.address, "the pull has no messages or no next offset")),
    }
}

async fn commit(broker: Broker<'_>, position: &Position) -> Result<(), ClientError> {
    let header = UpdateConsumerOffsetRequestHeader {
        consumer_group: group::DECOMMISSION.to_owned(),
        topic: position.topic.clone(),
        queue_id: position.queue_id as i32,
        commit_offset: position.offset as i64,
        broker_name: None,
    };
    let request = RemotingCommand::request(RequestCode::UPDATE_CONSUMER_OFFSET, &header);
    broker.request(request).await.map(drop)
}

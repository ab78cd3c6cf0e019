//! The requests that consumers send to brokers: offset queries, commits, group membership and
//! pulls.

use std::time::Duration;

use bytes::Bytes;
use message::{MessageExt, MessageQueue, QueueOffset, record};
use protocol::body::{
    CheckClientRequestBody, GetConsumerListByGroupResponseBody, SubscriptionData,
};
use protocol::header::{
    GetConsumerListByGroupRequestHeader, GetMaxOffsetRequestHeader, GetMaxOffsetResponseHeader,
    GetMinOffsetRequestHeader, PullMessageRequestHeader, PullMessageResponseHeader,
    QueryConsumerOffsetRequestHeader, SearchOffsetRequestHeader, UpdateConsumerOffsetRequestHeader,
};
use protocol::{CommandHeader, RemotingCommand, RequestCode, ResponseCode};

use super::boundary::Boundary;
use crate::applications::subscription::Subscription;
use crate::client::Client;
use crate::decompress::{PULL_SIZE_MAX, decompress_up_to};
use crate::error::ClientError;
use crate::route::MASTER_ID;
use crate::transport::{check_success, invalid_response, is_redirect};

/// The parameters of a pull request.
pub(crate) struct PullRequest<'a> {
    pub(crate) group: &'a str,
    pub(crate) queue: &'a MessageQueue,
    pub(crate) from: QueueOffset,
    pub(crate) count_max: u32,
    /// The long-polling timeout. If zero, the broker responds immediately.
    pub(crate) hold: Duration,
    /// How long to wait for the response.
    pub(crate) timeout: Duration,
    /// The filter, or `None` to use the subscription registered by the heartbeat.
    pub(crate) subscription: Option<&'a Subscription>,
    /// The minimum subscription version that the broker must have.
    pub(crate) version: i64,
    /// The ID of the broker to pull from, as suggested by the previous response.
    pub(crate) broker_id: i64,
}

/// A broker's response to a pull, with any response code.
pub(crate) struct PullResponse {
    pub(crate) code: ResponseCode,
    pub(crate) remark: String,
    pub(crate) next_begin: QueueOffset,
    pub(crate) min: QueueOffset,
    pub(crate) max: QueueOffset,
    pub(crate) suggested_broker_id: i64,
    pub(crate) body: Bytes,
}

/// Bits of a pull request's `sysFlag`.
mod flag {
    pub(super) const SUSPEND: i32 = 2;
    pub(super) const SUBSCRIPTION: i32 = 4;
}

impl Client {
    /// Returns the address of the queue's master, or of a slave if the route has no master.
    pub(crate) async fn address_of(&self, queue: &MessageQueue) -> Result<String, ClientError> {
        self.reader_of(queue, MASTER_ID).await
    }

    async fn reader_of(&self, queue: &MessageQueue, id: i64) -> Result<String, ClientError> {
        let route = self.route_to_read(&queue.topic).await?;
        let address = route.reader(&queue.broker_name, id).map(str::to_owned);
        address.ok_or_else(|| ClientError::BrokerUnknown {
            broker_name: queue.broker_name.clone(),
            topic: queue.topic.clone(),
        })
    }

    /// Returns the queue's end offset, which is one past its newest message.
    pub(crate) async fn max_offset(
        &self,
        queue: &MessageQueue,
    ) -> Result<QueueOffset, ClientError> {
        let header = GetMaxOffsetRequestHeader {
            topic: queue.topic.clone(),
            queue_id: queue.queue_id as i32,
            broker_name: Some(queue.broker_name.clone()),
            ..GetMaxOffsetRequestHeader::default()
        };
        self.request_offset(queue, RequestCode::GET_MAX_OFFSET, &header).await
    }

    /// Returns the offset of the queue's oldest message.
    pub(crate) async fn min_offset(
        &self,
        queue: &MessageQueue,
    ) -> Result<QueueOffset, ClientError> {
        let header = GetMinOffsetRequestHeader {
            topic: queue.topic.clone(),
            queue_id: queue.queue_id as i32,
            broker_name: Some(queue.broker_name.clone()),
        };
        self.request_offset(queue, RequestCode::GET_MIN_OFFSET, &header).await
    }

    /// Returns the offset of the first message stored at or after `timestamp_ms`.
    pub(crate) async fn search_offset(
        &self,
        queue: &MessageQueue,
        timestamp_ms: u64,
    ) -> Result<QueueOffset, ClientError> {
        self.search_offset_by(queue, timestamp_ms, None).await
    }

    /// Looks up an offset by store time. RocketMQ 4.9 brokers support only the lower boundary.
    pub(crate) async fn search_offset_by(
        &self,
        queue: &MessageQueue,
        timestamp_ms: u64,
        boundary: Option<Boundary>,
    ) -> Result<QueueOffset, ClientError> {
        let header = SearchOffsetRequestHeader {
            boundary_type: boundary.map(|boundary| boundary.name().to_owned()),
            topic: queue.topic.clone(),
            queue_id: queue.queue_id as i32,
            timestamp: timestamp_ms as i64,
            broker_name: Some(queue.broker_name.clone()),
        };
        self.request_offset(queue, RequestCode::SEARCH_OFFSET_BY_TIMESTAMP, &header).await
    }

    /// Returns the group's committed offset, or `None` if the broker has no offset for it. Any
    /// other failure is an error, because treating it as "no offset" would skip or repeat messages.
    pub(crate) async fn committed(
        &self,
        group: &str,
        queue: &MessageQueue,
    ) -> Result<Option<QueueOffset>, ClientError> {
        self.start_offset(group, queue, false).await
    }

    /// Returns the group's committed offset, like [`Client::committed`]. Unless `exact` is set, the
    /// broker may return 0 for a recently created queue in which the group has no offset.
    pub(crate) async fn start_offset(
        &self,
        group: &str,
        queue: &MessageQueue,
        exact: bool,
    ) -> Result<Option<QueueOffset>, ClientError> {
        self.query_start(group, queue, exact, None).await
    }

    /// Like [`Client::start_offset`]. If the group is new to the topic, hotfire first commits the ends
    /// of the broker's first `count_at_end` queues.
    pub(crate) async fn query_start(
        &self,
        group: &str,
        queue: &MessageQueue,
        exact: bool,
        count_at_end: Option<u32>,
    ) -> Result<Option<QueueOffset>, ClientError> {
        let header = QueryConsumerOffsetRequestHeader {
            consumer_group: group.to_owned(),
            topic: queue.topic.clone(),
            queue_id: queue.queue_id as i32,
            broker_name: Some(queue.broker_name.clone()),
            set_zero_if_not_found: exact.then_some(false),
        };
        let mut request = RemotingCommand::request(RequestCode::QUERY_CONSUMER_OFFSET, &header);
        if let Some(count) = count_at_end {
            request
                .ext_fields
                .insert(QueryConsumerOffsetRequestHeader::START_AT_END, count.to_string());
        }
        match self.send_offset_request(queue, request).await {
            Ok(offset) => Ok(Some(offset)),
            Err(ClientError::Refused { code: ResponseCode::QUERY_NOT_FOUND, .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Commits the group's offset and waits for the response.
    pub(crate) async fn commit(
        &self,
        group: &str,
        queue: &MessageQueue,
        offset: QueueOffset,
    ) -> Result<(), ClientError> {
        let address = self.address_of(queue).await?;
        let commit = || self.0.transport.request(&address, commit_command(group, queue, offset));
        let key = [&address, group, &queue.topic].map(str::to_owned);
        let response = self.0.commits.run(key, commit).await?;
        if response.remark.as_deref() == Some(protocol::header::COMMIT_DISCARDED_REMARK) {
            let remark = "the offset was reset; pull the queue before committing".to_owned();
            let code = protocol::ResponseCode::PULL_OFFSET_MOVED;
            return Err(ClientError::Refused { address, code, remark });
        }
        Ok(())
    }

    /// Returns the client IDs of the group's consumers. Queries the topic's brokers in turn until a
    /// request succeeds.
    pub(crate) async fn members(
        &self,
        group: &str,
        topic: &str,
    ) -> Result<Vec<String>, ClientError> {
        let route = self.route_to_read(topic).await?;
        let header = GetConsumerListByGroupRequestHeader {
            consumer_group: group.to_owned(),
            ..GetConsumerListByGroupRequestHeader::default()
        };
        let mut last = ClientError::TopicUnknown { topic: topic.to_owned() };
        for address in route.addresses() {
            let code = RequestCode::GET_CONSUMER_LIST_BY_GROUP;
            let response =
                self.0.transport.request(address, RemotingCommand::request(code, &header)).await;
            match response {
                Ok(response) => {
                    let body = GetConsumerListByGroupResponseBody::decode(&response.body);
                    let body = body.map_err(|error| invalid_response(address, error))?;
                    return Ok(body.consumer_id_list);
                }
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Checks that every broker of the topic accepts the subscription's SQL92 condition. A consumer
    /// with an invalid condition would otherwise receive no messages.
    ///
    /// # Errors
    /// Returns [`ClientError::Refused`] if the condition is invalid or a broker has disabled SQL92
    /// filters. See also [`Client::route_to_read`].
    pub async fn check_subscription(
        &self,
        group: &str,
        subscription: &Subscription,
    ) -> Result<(), ClientError> {
        let body = CheckClientRequestBody {
            group: group.to_owned(),
            subscription_data: subscription.data(0),
            ..CheckClientRequestBody::default()
        };
        let command = RemotingCommand::request_without_header(RequestCode::CHECK_CLIENT_CONFIG)
            .with_body(body.encode());
        let route = self.route_to_read(&subscription.topic).await?;
        for address in route.broker_names().filter_map(|name| route.reader(name, MASTER_ID)) {
            self.0.transport.request(address, command.clone()).await?;
        }
        Ok(())
    }

    /// Sends a pull request. Any response that has a valid pull header is returned as `Ok`,
    /// regardless of its code.
    pub(crate) async fn pull(
        &self,
        request: &PullRequest<'_>,
    ) -> Result<PullResponse, ClientError> {
        let address = self.reader_of(request.queue, request.broker_id).await?;
        let response =
            self.0.transport.pull(&address, pull_header(request), request.timeout).await?;
        let code = response.response_code();
        let offset = |value: i64| QueueOffset(value.max(0) as u64);
        match response.header::<PullMessageResponseHeader>() {
            Ok(header) if is_redirect(code, &header, request.from.0) => {
                self.request_route_refresh();
                let remark = response.remark.unwrap_or_default();
                Err(ClientError::Refused { address, code, remark })
            }
            Ok(header) => Ok(PullResponse {
                code,
                remark: response.remark.unwrap_or_default(),
                next_begin: offset(header.next_begin_offset),
                min: offset(header.min_offset),
                max: offset(header.max_offset),
                suggested_broker_id: header.suggest_which_broker_id,
                body: response.body,
            }),
            // Error responses have no offset fields.
            Err(error) => {
                check_success(&address, response)?;
                Err(invalid_response(&address, error))
            }
        }
    }

    async fn request_offset(
        &self,
        queue: &MessageQueue,
        code: RequestCode,
        header: &impl CommandHeader,
    ) -> Result<QueueOffset, ClientError> {
        self.send_offset_request(queue, RemotingCommand::request(code, header)).await
    }

    async fn send_offset_request(
        &self,
        queue: &MessageQueue,
        request: RemotingCommand,
    ) -> Result<QueueOffset, ClientError> {
        let address = self.address_of(queue).await?;
        let response = self.0.transport.request(&address, request).await?;
        // All offset responses have the same single field, so one header type decodes them all.
        let header = response.header::<GetMaxOffsetResponseHeader>();
        let header = header.map_err(|error| invalid_response(&address, error))?;
        let offset = u64::try_from(header.offset);
        offset.map(QueueOffset).map_err(|_| invalid_response(&address, "the offset is negative"))
    }
}

impl PullResponse {
    /// Decodes the messages in the response without decompressing them.
    pub(crate) fn stored_messages(
        &self,
        queue: &MessageQueue,
    ) -> Result<Vec<MessageExt>, ClientError> {
        record::decode_all(self.body.clone()).map_err(|error| {
            invalid_response(
                &queue.broker_name,
                format!("failed to decode the messages of {queue}: {error}"),
            )
        })
    }

    /// Decodes and decompresses the messages in the response. Discards the messages beyond
    /// [`PULL_SIZE_MAX`], and moves `next_begin` back to the first discarded message.
    pub(crate) fn messages(
        &mut self,
        queue: &MessageQueue,
    ) -> Result<Vec<MessageExt>, ClientError> {
        let mut messages = self.stored_messages(queue)?;
        let count = decompress_up_to(&mut messages, PULL_SIZE_MAX);
        if let Some(discarded) = messages.get(count) {
            self.next_begin = discarded.queue_offset;
        }
        messages.truncate(count);
        Ok(messages)
    }
}

fn commit_command(group: &str, queue: &MessageQueue, offset: QueueOffset) -> RemotingCommand {
    let header = UpdateConsumerOffsetRequestHeader {
        consumer_group: group.to_owned(),
        topic: queue.topic.clone(),
        queue_id: queue.queue_id as i32,
        commit_offset: offset.0 as i64,
        broker_name: Some(queue.broker_name.clone()),
    };
    RemotingCommand::request(RequestCode::UPDATE_CONSUMER_OFFSET, &header)
}

fn pull_header(request: &PullRequest<'_>) -> PullMessageRequestHeader {
    let suspend = if request.hold.is_zero() { 0 } else { flag::SUSPEND };
    let subscription = if request.subscription.is_some() { flag::SUBSCRIPTION } else { 0 };
    let condition = request.subscription.and_then(|it| it.condition.clone());
    let expression_type = if condition.is_some() { SubscriptionData::SQL92 } else { "TAG" };
    PullMessageRequestHeader {
        consumer_group: request.group.to_owned(),
        topic: request.queue.topic.clone(),
        queue_id: request.queue.queue_id as i32,
        queue_offset: request.from.0 as i64,
        max_msg_nums: request.count_max as i32,
        sys_flag: suspend | subscription,
        commit_offset: 0,
        suspend_timeout_millis: request.hold.as_millis() as i64,
        subscription: condition.or_else(|| request.subscription.map(|it| it.tags.clone())),
        sub_version: request.version,
        expression_type: Some(expression_type.to_owned()),
        broker_name: Some(request.queue.broker_name.clone()),
        ..PullMessageRequestHeader::default()
    }
}

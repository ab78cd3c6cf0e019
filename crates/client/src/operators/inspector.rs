//! Read-only queries to one broker, for tools that inspect stored messages and connected clients.

use message::{MessageExt, MessageQueue, PhysicalOffset, record};
use protocol::body::{
    BodyError, ConsumerRunningInfo, PopHistory, PopLagList, QueryConsumeQueueResponseBody,
    RetryCounts, TopicStatsTable,
};
use protocol::header::{
    GetConsumerRunningInfoRequestHeader, GetPopHistoryRequestHeader, GetPopLagRequestHeader,
    GetSubscriptionGroupConfigRequestHeader, PullMessageRequestHeader, PullMessageResponseHeader,
    QueryConsumeQueueRequestHeader, SearchOffsetRequestHeader, SearchOffsetResponseHeader,
    ViewMessageRequestHeader,
};
use protocol::{CommandHeader, RemotingCommand, RequestCode, ResponseCode};

use crate::client::Client;
use crate::error::ClientError;
use crate::operators::query::KeyQuery;
use crate::transport::{invalid_response, is_redirect};

/// The bit of a pull's `sysFlag` that marks a request with its own subscription.
const HAS_SUBSCRIPTION: i32 = 4;
/// The maximum number of positions at which the record sizes of a topic are sampled.
const SIZE_SAMPLES: i64 = 16;
/// The maximum number of consecutive records in each sample.
const SIZE_SAMPLE_LEN: i64 = 64;

/// Read-only queries to the broker at one address.
///
/// The queries use no route, so they also reach new topics and internal topics that the name
/// servers do not list. Message bodies are returned as stored; see [`body_prefix`](crate::body_prefix).
#[derive(Clone)]
pub struct Inspector {
    client: Client,
    address: String,
}

impl Client {
    /// Returns an inspector for the broker at `address`, which shares this client's connections.
    pub fn inspect(&self, address: &str) -> Inspector {
        Inspector { client: self.clone(), address: address.to_owned() }
    }
}

impl Inspector {
    /// Reads up to `count_max` messages at offset `from` as consumer group `group`, without
    /// committing an offset. Returns the messages and the offset for the next read.
    ///
    /// # Errors
    /// Returns an error if the broker does not respond, rejects the request, or returns a malformed
    /// response.
    pub async fn read(
        &self,
        group: &str,
        queue: &MessageQueue,
        from: u64,
        count_max: u32,
    ) -> Result<(Vec<MessageExt>, u64), ClientError> {
        let header = PullMessageRequestHeader {
            consumer_group: group.to_owned(),
            topic: queue.topic.clone(),
            queue_id: queue.queue_id as i32,
            queue_offset: signed(from),
            max_msg_nums: i32::try_from(count_max).unwrap_or(i32::MAX),
            sys_flag: HAS_SUBSCRIPTION,
            subscription: Some("*".to_owned()),
            expression_type: Some("TAG".to_owned()),
            broker_name: Some(queue.broker_name.clone()),
            ..PullMessageRequestHeader::default()
        };
        let timeout = std::time::Duration::from_secs(10);
        let transport = &self.client.0.transport;
        let response = transport.pull(&self.address, header, timeout).await?;
        let code = response.response_code();
        let has_offsets = [
            ResponseCode::SUCCESS,
            ResponseCode::PULL_NOT_FOUND,
            ResponseCode::PULL_RETRY_IMMEDIATELY,
            ResponseCode::PULL_OFFSET_MOVED,
        ];
        match response.header::<PullMessageResponseHeader>() {
            Ok(header) if has_offsets.contains(&code) && !is_redirect(code, &header, from) => {
                Ok((self.messages(response)?, header.next_begin_offset.max(0).unsigned_abs()))
            }
            Err(error) if code == ResponseCode::SUCCESS => {
                Err(invalid_response(&self.address, error))
            }
            _ => {
                let remark = response.remark.unwrap_or_default();
                Err(ClientError::Refused { address: self.address.clone(), code, remark })
            }
        }
    }

    /// Returns the offset of the queue's first message that was stored at or after `time_ms`.
    ///
    /// # Errors
    /// See [`Inspector::read`].
    pub async fn offset_at(&self, queue: &MessageQueue, time_ms: u64) -> Result<u64, ClientError> {
        let header = SearchOffsetRequestHeader {
            topic: queue.topic.clone(),
            queue_id: queue.queue_id as i32,
            timestamp: signed(time_ms),
            ..SearchOffsetRequestHeader::default()
        };
        let response = self.request(RequestCode::SEARCH_OFFSET_BY_TIMESTAMP, &header).await?;
        let header = response.header::<SearchOffsetResponseHeader>();
        let header = header.map_err(|error| invalid_response(&self.address, error))?;
        Ok(header.offset.max(0).unsigned_abs())
    }

    /// Estimates the bytes that the messages in `queues` occupy in this broker's CommitLog, from
    /// evenly spaced queue entries. Returns `None` if all sampled messages have expired.
    ///
    /// # Errors
    /// See [`Inspector::read`].
    pub async fn estimate_bytes(
        &self,
        queues: &TopicStatsTable,
    ) -> Result<Option<u64>, ClientError> {
        let lengths = queues.offset_table.values().map(|it| (it.max_offset - it.min_offset).max(0));
        let total: i64 = lengths.sum();
        if total == 0 {
            return Ok(Some(0));
        }
        let stride = (total - 1) / SIZE_SAMPLES + 1;
        let (mut skipped, mut sizes) = (0, Vec::new());
        for (queue, range) in &queues.offset_table {
            let mut index = range.min_offset + skipped;
            while index < range.max_offset {
                let header = QueryConsumeQueueRequestHeader {
                    topic: queue.topic.clone(),
                    queue_id: queue.queue_id as i32,
                    index,
                    count: stride.min(SIZE_SAMPLE_LEN) as i32,
                    ..Default::default()
                };
                let response = self.request(RequestCode::QUERY_CONSUME_QUEUE, &header).await?;
                let body = QueryConsumeQueueResponseBody::decode(&response.body);
                let entries =
                    body.map_err(|error| invalid_response(&self.address, error))?.queue_data;
                sizes.extend(entries.iter().flatten().map(|it| f64::from(it.physic_size)));
                index += stride;
            }
            skipped = index - range.max_offset;
        }
        let mean = (!sizes.is_empty()).then(|| sizes.iter().sum::<f64>() / sizes.len() as f64);
        Ok(mean.map(|mean| (mean * total as f64).round() as u64))
    }

    /// Returns the newest messages that match `query`, oldest first.
    ///
    /// # Errors
    /// See [`Inspector::read`].
    pub async fn find(&self, query: &KeyQuery) -> Result<Vec<MessageExt>, ClientError> {
        self.find_records(query, false, None).await
    }

    /// Returns the matches of `query`. A query of a staging topic by destination omits the records that
    /// the account may not read, and the records for another `destination`. RocketMQ and hotfire 0.3 omit
    /// nothing, and deny that query unless the account may read the whole staging topic.
    pub(crate) async fn find_records(
        &self,
        query: &KeyQuery,
        is_by_destination: bool,
        destination: Option<&str>,
    ) -> Result<Vec<MessageExt>, ClientError> {
        let response = self
            .client
            .request_key_pages(&self.address, query, is_by_destination, destination)
            .await?;
        let mut found = response.map_or(Ok(Vec::new()), |response| self.messages(response))?;
        // A RocketMQ broker also returns messages whose key has the same hash.
        found.retain(|MessageExt { message, .. }| {
            let mut keys = message.keys().unwrap_or_default().split(' ');
            message.topic == query.topic
                && (message.unique_key() == Some(&query.key) || keys.any(|key| key == query.key))
        });
        found.sort_by_key(|message| message.physical_offset);
        Ok(found)
    }

    /// Returns the message at a physical offset, or `None` if no message starts there.
    ///
    /// # Errors
    /// See [`Inspector::read`].
    pub async fn message(&self, offset: PhysicalOffset) -> Result<Option<MessageExt>, ClientError> {
        let header = ViewMessageRequestHeader { offset: signed(offset.0), ..Default::default() };
        match self.request(RequestCode::VIEW_MESSAGE_BY_ID, &header).await {
            // RocketMQ has no dedicated response code for an invalid offset.
            Err(ClientError::Refused { code: ResponseCode::SYSTEM_ERROR, remark, .. })
                if remark.starts_with("can not find message by the offset") =>
            {
                Ok(None)
            }
            response => Ok(self.messages(response?)?.pop()),
        }
    }

    /// Returns true if the broker has the consumer group. A consumer's permissions are sufficient.
    ///
    /// # Errors
    /// See [`Inspector::read`].
    pub async fn has_group(&self, group: &str) -> Result<bool, ClientError> {
        let header = GetSubscriptionGroupConfigRequestHeader { group: group.to_owned() };
        match self.request(RequestCode::GET_SUBSCRIPTIONGROUP_CONFIG, &header).await {
            Err(ClientError::Refused {
                code: ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST, ..
            }) => Ok(false),
            response => response.map(|_| true),
        }
    }

    /// Returns the queues that one consumer of `group` currently owns. The broker relays the query
    /// to that consumer.
    ///
    /// # Errors
    /// See [`Inspector::read`]. Also returns an error if the consumer does not respond.
    pub async fn assigned_queues(
        &self,
        group: &str,
        client_id: &str,
    ) -> Result<Vec<MessageQueue>, ClientError> {
        let header = GetConsumerRunningInfoRequestHeader {
            consumer_group: group.to_owned(),
            client_id: client_id.to_owned(),
            jstack_enable: false,
        };
        let response = self.request(RequestCode::GET_CONSUMER_RUNNING_INFO, &header).await?;
        let info = ConsumerRunningInfo::decode(&response.body);
        let queues = info.map_err(|error| invalid_response(&self.address, error))?.mq_table;
        Ok(queues.into_iter().filter(|(_, state)| !state.droped).map(|(queue, _)| queue).collect())
    }

    /// Returns the lag of `group`, or of all groups, by delivery state and consumer. Returns `None`
    /// if the broker does not support the query. [`PopLags`](crate::PopLags) sums several brokers.
    ///
    /// # Errors
    /// See [`Inspector::read`].
    pub async fn pop_lag(&self, group: Option<&str>) -> Result<Option<PopLagList>, ClientError> {
        let mut header = GetPopLagRequestHeader::default();
        header.consumer_group = group.map(str::to_owned);
        self.query_extension(RequestCode::GET_POP_LAG, &header, PopLagList::decode).await
    }

    /// Returns the numbers of failed messages that await a retry, for `group` or for all groups. They
    /// are unknown on RocketMQ and on older versions.
    ///
    /// # Errors
    /// See [`Inspector::read`].
    pub async fn retry_counts(&self, group: Option<&str>) -> Result<RetryCounts, ClientError> {
        let (code, field, value) = match group {
            Some(group) => (RequestCode::GET_CONSUME_STATS, "consumerGroup", group),
            // A broker without the counts then computes only the lag in ordered topics.
            None => (RequestCode::GET_BROKER_CONSUME_STATS, "isOrder", "true"),
        };
        let mut request = RemotingCommand::request_without_header(code);
        request.ext_fields.insert(field, value);
        request.ext_fields.insert(RetryCounts::FIELD, "true");
        let response = self.client.0.transport.request(&self.address, request).await?;
        if response.ext_fields.get(RetryCounts::FIELD).is_none() {
            return Ok(RetryCounts::default());
        }
        RetryCounts::decode(&response.body).map_err(|error| invalid_response(&self.address, error))
    }

    /// Returns the state of a stored message in a POP group, and its recent deliveries. Returns
    /// `None` if the broker does not support the query.
    ///
    /// # Errors
    /// See [`Inspector::read`].
    pub async fn pop_history(
        &self,
        group: &str,
        stored: &MessageExt,
    ) -> Result<Option<PopHistory>, ClientError> {
        let mut header = GetPopHistoryRequestHeader::default();
        (header.consumer_group, header.topic) = (group.to_owned(), stored.message.topic.clone());
        (header.queue_id, header.offset) = (stored.queue_id as i32, signed(stored.queue_offset.0));
        self.query_extension(RequestCode::GET_POP_HISTORY, &header, PopHistory::decode).await
    }

    /// Sends a query that RocketMQ and older brokers do not support.
    async fn query_extension<T>(
        &self,
        code: RequestCode,
        header: &impl CommandHeader,
        decode: fn(&[u8]) -> Result<T, BodyError>,
    ) -> Result<Option<T>, ClientError> {
        match self.request(code, header).await {
            Err(ClientError::Refused {
                code: ResponseCode::REQUEST_CODE_NOT_SUPPORTED, ..
            }) => Ok(None),
            // A broker with ACL reserves unknown requests for administrators.
            Err(error) if error.is_denied() => Ok(None),
            response => decode(&response?.body)
                .map(Some)
                .map_err(|error| invalid_response(&self.address, error)),
        }
    }

    async fn request(
        &self,
        code: RequestCode,
        header: &impl CommandHeader,
    ) -> Result<RemotingCommand, ClientError> {
        let command = RemotingCommand::request(code, header);
        self.client.0.transport.request(&self.address, command).await
    }

    fn messages(&self, response: RemotingCommand) -> Result<Vec<MessageExt>, ClientError> {
        record::decode_all(response.body).map_err(|error| invalid_response(&self.address, error))
    }
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

//! Sends a window to the target topic, with one batch in flight per queue.

use bytes::BytesMut;
use message::MessageQueue;
use message::batch::BatchItem;
use protocol::header::SendMessageRequestHeader;
use protocol::{RemotingCommand, RequestCode, ResponseCode};

use super::outgoing::Outgoing;
use super::requests::{Backoff, TIMEOUT, concurrently};
use crate::client::Client;
use crate::error::ClientError;
use crate::route::Route;
use crate::transport::check_success;

const PRODUCER_GROUP: &str = "hotfire-copy";
const BATCH_LEN_MAX: usize = 256;
const BATCH_BYTES_MAX: usize = 256 << 10;
/// The maximum number of times that a batch is stored without its flush or its replication. Each such
/// attempt can leave a duplicate.
const UNCONFIRMED_MAX: u32 = 3;

/// The first message of a window that the target has not acknowledged.
pub(super) struct Unacknowledged {
    /// The index in the window.
    pub(super) index: usize,
    pub(super) error: ClientError,
}

/// The target topic. Its queues are fixed for the whole copy, so that an outage moves no key.
pub(super) struct Target {
    pub(super) client: Client,
    pub(super) topic: String,
    /// The queues under the real names of their brokers.
    pub(super) queues: Vec<MessageQueue>,
    /// The index into `queues` for each writable queue of the route, which producers select from.
    pub(super) destinations: Vec<usize>,
}

impl Target {
    pub(super) fn new(client: &Client, topic: &str, route: &Route) -> Self {
        let resolve = |queue: &MessageQueue| {
            MessageQueue::new(topic, route.real_name(&queue.broker_name), queue.queue_id)
        };
        let resolved: Vec<MessageQueue> = route.publish.iter().map(resolve).collect();
        let mut queues = resolved.clone();
        queues.sort();
        queues.dedup();
        let destinations =
            resolved.iter().map(|queue| queues.partition_point(|other| other < queue)).collect();
        Self { client: client.clone(), topic: topic.to_owned(), queues, destinations }
    }

    /// Sends `messages`. After a failure, all messages before the reported one are acknowledged.
    pub(super) async fn send(&self, messages: &[Outgoing]) -> Result<(), Unacknowledged> {
        let mut by_queue = vec![Vec::new(); self.queues.len()];
        for (index, message) in messages.iter().enumerate() {
            by_queue[self.destinations[message.destination]].push(index);
        }
        let mut sends = Vec::new();
        for (queue, indexes) in self.queues.iter().zip(&by_queue) {
            if !indexes.is_empty() {
                sends.push(self.send_in_order(queue, messages, indexes));
            }
        }
        let failures = concurrently(sends).await.into_iter().filter_map(Result::err);
        failures.min_by_key(|failure| failure.index).map_or(Ok(()), Err)
    }

    /// Sends the `messages` at the indexes `pending` to `queue`.
    async fn send_in_order(
        &self,
        queue: &MessageQueue,
        messages: &[Outgoing],
        mut pending: &[usize],
    ) -> Result<(), Unacknowledged> {
        let mut len_max = BATCH_LEN_MAX;
        let mut backoff = Backoff::default();
        let mut unconfirmed = 0;
        while let Some(&index) = pending.first() {
            let batch = next_batch(messages, pending, len_max);
            let Err(error) = self.attempt(queue, &batch).await else {
                pending = &pending[batch.len()..];
                backoff = Backoff::default();
                unconfirmed = 0;
                continue;
            };
            if let ClientError::Refused { code, .. } = error {
                // Smaller batches isolate a rejected message. They also satisfy a lower size limit,
                // which RocketMQ reports as a system error, and a proxy that requires single FIFO
                // messages.
                let is_illegal = code == ResponseCode::MESSAGE_ILLEGAL;
                if batch.len() > 1 && (is_illegal || code == ResponseCode::SYSTEM_ERROR) {
                    len_max = batch.len() / 2;
                    if is_illegal {
                        continue;
                    }
                }
                unconfirmed += u32::from(code.is_stored());
            }
            if unconfirmed == UNCONFIRMED_MAX {
                return Err(Unacknowledged { index, error });
            }
            let waited = backoff.wait(&self.client, error).await;
            waited.map_err(|error| Unacknowledged { index, error })?;
        }
        Ok(())
    }

    /// Sends one request. Succeeds only if the broker confirms its flush and replication guarantee.
    async fn attempt(&self, queue: &MessageQueue, batch: &[&Outgoing]) -> Result<(), ClientError> {
        let route = self.client.route_to_read(&self.topic).await?;
        let address =
            route.writer(&queue.broker_name).ok_or_else(|| ClientError::BrokerUnknown {
                broker_name: queue.broker_name.clone(),
                topic: self.topic.clone(),
            })?;
        let request = send_request(queue, batch, self.client.0.clock.now_ms());
        let response = self.client.0.transport.request_unchecked(address, request, TIMEOUT).await?;
        check_success(address, response).map(drop)
    }
}

/// Returns the first of the `pending` messages, and those that can share its request.
fn next_batch<'a>(
    messages: &'a [Outgoing],
    pending: &[usize],
    len_max: usize,
) -> Vec<&'a Outgoing> {
    let first = &messages[pending[0]];
    let mut bytes = first.size();
    let mut batch = vec![first];
    for index in pending.iter().take(len_max).skip(1) {
        let message = &messages[*index];
        bytes += message.size();
        // A request has one compression type, and RocketMQ ignores the priorities in a batch.
        let is_compatible = message.compression == first.compression
            && !message.has_priority
            && !first.has_priority;
        if !is_compatible || bytes > BATCH_BYTES_MAX {
            break;
        }
        batch.push(message);
    }
    batch
}

fn send_request(queue: &MessageQueue, batch: &[&Outgoing], now_ms: u64) -> RemotingCommand {
    let mut header = SendMessageRequestHeader {
        producer_group: PRODUCER_GROUP.to_owned(),
        topic: queue.topic.clone(),
        // With itself as its template, a deleted target is not created again.
        default_topic: queue.topic.clone(),
        default_topic_queue_nums: 1,
        queue_id: queue.queue_id as i32,
        sys_flag: batch[0].compression as i32,
        born_timestamp: now_ms as i64,
        broker_name: Some(queue.broker_name.clone()),
        ..SendMessageRequestHeader::default()
    };
    if let [only] = batch {
        header.flag = only.flag;
        header.properties = String::from_utf8_lossy(&only.properties).into_owned();
        let request = RemotingCommand::request(RequestCode::SEND_MESSAGE_V2, &header);
        return request.with_body(only.body.clone());
    }
    header.batch = true;
    let items = batch.iter().map(|message| BatchItem {
        flag: message.flag,
        body: &message.body,
        properties: &message.properties,
    });
    let mut body = BytesMut::with_capacity(items.clone().map(|item| item.encoded_len()).sum());
    items.for_each(|item| item.encode(&mut body));
    RemotingCommand::request(RequestCode::SEND_BATCH_MESSAGE, &header).with_body(body.freeze())
}

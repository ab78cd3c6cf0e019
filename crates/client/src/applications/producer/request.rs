//! Request-reply messaging. A producer sends a request message, a consumer replies, and the broker
//! pushes the reply over the producer's connection.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use message::{Message, MessageExt, MessageQueue, property, topic};
use tokio::sync::oneshot;

use super::{Payload, Producer, SendResult};
use crate::applications::replies::Replies;
use crate::client::Client;
use crate::error::{RequestError, SendError};

/// The `MSG_TYPE` property value that marks a reply in RocketMQ.
pub(super) const REPLY: &str = "reply";

/// A guard that unregisters a pending request when the call completes or is cancelled.
struct PendingReplyGuard {
    replies: Arc<Replies>,
    id: String,
}

impl Drop for PendingReplyGuard {
    fn drop(&mut self) {
        self.replies.waiting().remove(&self.id);
    }
}

impl Producer {
    /// Sends a request message and waits for a consumer to respond with [`Producer::reply`].
    /// `timeout` covers both the send and the wait.
    ///
    /// # Errors
    /// Returns [`RequestError::Send`] if the send fails, or [`RequestError::NoReply`] if the
    /// timeout expires. After a timeout, the request may or may not have been consumed.
    pub async fn request(
        &self,
        mut message: Message,
        timeout: Duration,
    ) -> Result<MessageExt, RequestError> {
        let client = &self.0.sender.client;
        let id = client.unique_id();
        let topic = message.topic.clone();
        message.properties.set(property::CORRELATION_ID, id.as_str());
        message.properties.set(property::REPLY_TO_CLIENT, client.id());
        message.properties.set(property::TTL, timeout.as_millis().to_string());
        let (sender, reply) = oneshot::channel();
        let replies = client.0.replies.clone();
        replies.waiting().insert(id.clone(), sender);
        let _expected = PendingReplyGuard { replies, id };
        let exchange = async {
            let queues_max = self.0.sender.config.default_topic_queue_nums;
            let route = client.route_to_send(&topic, queues_max).await;
            // Register first, because a broker pushes replies only to registered producers.
            client.register_with(&*route.map_err(SendError::from)?).await;
            self.send(message).await?;
            reply.await.map_err(|_| RequestError::NoReply { topic: topic.clone(), timeout })
        };
        match client.0.clock.timeout(timeout, exchange).await {
            Ok(done) => done,
            Err(_) => Err(RequestError::NoReply { topic: topic.clone(), timeout }),
        }
    }

    /// Replies to a request that was sent with [`Producer::request`] or with the equivalent API of
    /// another RocketMQ client.
    ///
    /// # Errors
    /// See [`Producer::send`]. Also returns an error if the message is not a request or the broker
    /// cannot deliver the reply to the requester.
    pub async fn reply(
        &self,
        request: &MessageExt,
        body: impl Into<Bytes>,
    ) -> Result<SendResult, SendError> {
        let properties = &request.message.properties;
        let Some(cluster) = properties.get(property::CLUSTER) else {
            let reason =
                "the request has no CLUSTER property; reply to a consumed message".to_owned();
            return Err(SendError::Message { reason });
        };
        let mut reply = Message::new(topic::reply(cluster), body);
        reply.properties.set(property::MSG_TYPE, REPLY);
        for name in [property::CORRELATION_ID, property::REPLY_TO_CLIENT, property::TTL] {
            let Some(value) = properties.get(name) else {
                let reason = format!("cannot reply to a message without the {name} property");
                return Err(SendError::Message { reason });
            };
            reply.properties.set(name, value);
        }
        // Prefer the broker that stored the request, because other brokers may not know the
        // requester.
        match queue_of(&self.0.sender.client, &reply.topic, request).await {
            Some(queue) => {
                let mut payload = Payload::single(reply);
                let deadline = self.prepare(&mut payload)?;
                self.send_with_same_queue_retries(&queue, deadline, &mut payload).await
            }
            None => self.send(reply).await,
        }
    }
}

/// Returns a writable queue of `topic` on a broker that knows the sender of `request`.
async fn queue_of(client: &Client, topic: &str, request: &MessageExt) -> Option<MessageQueue> {
    let route = client.route_to_send(topic, 1).await.ok()?;
    let address = request.store_host.to_string();
    let here = |name: &str| route.master(name) == Some(address.as_str());
    if let Some(queue) = route.publish.iter().find(|queue| here(&queue.broker_name)) {
        return Some(queue.clone());
    }
    // A route with host names contains no store host. The sender is registered with every broker of
    // the request's topic.
    let known = client.route_to_read(&request.message.topic).await.ok()?;
    let is_known = |name: &str| known.master(name).is_some();
    route.publish.iter().find(|queue| is_known(&queue.broker_name)).cloned()
}

impl Payload {
    /// Returns true if the message is a reply to a request.
    pub(super) fn is_reply(&self) -> bool {
        self.messages[0].properties.get(property::MSG_TYPE) == Some(REPLY)
    }
}

//! The producer: round-robin queue selection, avoidance of failed brokers, and retries.

pub(crate) mod payload;
mod request;
mod result;
mod select;
mod send_all;
mod sender;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, MutexGuard};

use message::{Message, MessageQueue};
use protocol::ResponseCode;
use runtime::Monotonic;

use crate::applications::attempt::{Attempt, AttemptOutcome, is_retriable_code};
use crate::applications::fault::{Faults, slowness_pause};
use crate::client::Client;
use crate::config::ProducerConfig;
use crate::error::{ClientError, SendError};
use crate::group;
use crate::route::Route;
use payload::Payload;
pub use result::{SendResult, SendStatus};
use runtime::sync::Mutex;
pub(crate) use select::by_hash;
pub use send_all::SendAllError;
use sender::{AttemptResult, AttemptTarget, Sender};

/// A client that publishes messages to topics.
///
/// Create it with [`Client::producer`]. The producer is thread-safe and cheap to clone; clones
/// refer to the same instance.
///
/// Failed sends are retried according to the [`ProducerConfig`]. If an attempt gets no response, a
/// retry can store the message twice. Call [`Producer::shutdown`] to unregister from the brokers.
#[derive(Clone)]
pub struct Producer(Arc<Shared>);

struct Shared {
    sender: Sender,
    /// The round-robin counter for queue selection.
    turn: AtomicUsize,
    faults: Mutex<Faults>,
}

impl Producer {
    /// Starts a producer in the producer group `group`.
    ///
    /// # Errors
    /// Returns [`ClientError::Group`] if the group name is invalid.
    pub fn start(
        client: &Client,
        group: &str,
        config: ProducerConfig,
    ) -> Result<Self, ClientError> {
        group::validate(group)?;
        client.0.registry.add_producer(group);
        client.request_heartbeat();
        Ok(Self::new(client, group, config, true))
    }

    /// Creates a producer for the client's internal messages. It is not registered in heartbeats.
    pub(crate) fn unregistered(client: &Client, group: &str, config: ProducerConfig) -> Self {
        Self::new(client, group, config, false)
    }

    fn new(client: &Client, group: &str, config: ProducerConfig, is_traced: bool) -> Self {
        // Start at a random queue, so that producers started together spread their load.
        let turn = AtomicUsize::new(client.0.rng.below(1 << 16) as usize);
        let sender = Sender { client: client.clone(), group: group.to_owned(), config, is_traced };
        Self(Arc::new(Shared { sender, turn, faults: Mutex::default() }))
    }

    /// Sends a message to the next queue of its topic in round-robin order, and waits for the
    /// broker's acknowledgement.
    ///
    /// After a retriable failure, the message is retried on another broker if possible, up to
    /// [`ProducerConfig::retries_max`] times. All attempts share [`ProducerConfig::send_timeout`].
    /// If a quota rejects the message, the retry follows the delay that the broker suggests.
    /// The retries end once access control has denied the message on every broker.
    ///
    /// # Errors
    /// Returns [`SendError::Rejected`] if the message is definitely not stored, and
    /// [`SendError::Unknown`] if it may be stored. The other variants mean that no attempt was
    /// made.
    pub async fn send(&self, message: Message) -> Result<SendResult, SendError> {
        self.send_payload(Payload::single(message)).await
    }

    /// Sends a message to a group's retry topic with the given failure count and limit.
    pub(crate) async fn send_retry(
        &self,
        message: Message,
        failures: u32,
        failures_max: Option<u32>,
    ) -> Result<SendResult, SendError> {
        self.send_payload(Payload::retry(message, failures, failures_max)).await
    }

    /// Sends a message to `queue`, without retries.
    ///
    /// # Errors
    /// See [`Producer::send`].
    pub async fn send_to(
        &self,
        queue: &MessageQueue,
        message: Message,
    ) -> Result<SendResult, SendError> {
        self.send_payload_to(queue, Payload::single(message)).await
    }

    /// Sends messages of one topic to `queue` as a single batch, without retries.
    ///
    /// # Errors
    /// See [`Producer::send`].
    pub async fn send_batch_to(
        &self,
        queue: &MessageQueue,
        messages: Vec<Message>,
    ) -> Result<SendResult, SendError> {
        self.send_payload_to(queue, Payload::batch(messages)).await
    }

    async fn send_payload_to(
        &self,
        queue: &MessageQueue,
        mut payload: Payload,
    ) -> Result<SendResult, SendError> {
        let deadline = self.prepare(&mut payload)?;
        let route = self.route(&payload, deadline).await?;
        match self.attempt(&target(0, queue, &route, deadline), &mut payload).await {
            AttemptResult::Stored(result) => {
                Ok(SendResult { attempts: vec![result.1], ..result.0 })
            }
            AttemptResult::Failed(attempt) | AttemptResult::Throttled(attempt, _) => {
                Err(combine_failures(vec![attempt]))
            }
        }
    }

    /// Sends messages of one topic as a single batch. They are stored at consecutive offsets in one
    /// queue. A batch cannot contain delayed messages.
    ///
    /// # Errors
    /// See [`Producer::send`].
    pub async fn send_batch(&self, messages: Vec<Message>) -> Result<SendResult, SendError> {
        self.send_payload(Payload::batch(messages)).await
    }

    /// Sends a message without waiting for an acknowledgement, so there is no guarantee that it is
    /// stored. Returns the destination queue.
    ///
    /// # Errors
    /// Returns [`SendError::Rejected`] if the request could not be sent. The other variants mean
    /// that no attempt was made.
    pub async fn send_oneway(&self, message: Message) -> Result<MessageQueue, SendError> {
        let mut payload = Payload::single(message);
        let deadline = self.prepare(&mut payload)?;
        let route = self.route(&payload, deadline).await?;
        let turn = self.0.turn.fetch_add(1, Ordering::Relaxed);
        let queue = self.choose(&route, turn, None, payload.topic())?;
        match self.0.sender.oneway(&target(0, &queue, &route, deadline), &mut payload).await {
            Ok(()) => {
                let broker_name = route.real_name(&queue.broker_name);
                Ok(MessageQueue::new(queue.topic.as_str(), broker_name, queue.queue_id))
            }
            Err(attempt) => Err(combine_failures(vec![attempt])),
        }
    }

    /// Returns the topic's writable queues, sorted.
    ///
    /// # Errors
    /// See [`Client::route_to_send`].
    pub async fn queues(&self, topic: &str) -> Result<Vec<MessageQueue>, ClientError> {
        let sender = &self.0.sender;
        let queues_max = sender.config.default_topic_queue_nums;
        Ok(sender.client.route_to_send(topic, queues_max).await?.publish.clone())
    }

    /// Deregisters this producer. If it is the client's last producer in its group, the group is
    /// unregistered from the brokers.
    pub async fn shutdown(&self) {
        let Sender { client, group, .. } = &self.0.sender;
        if client.0.registry.remove_producer(group) {
            client.unregister(Some(group), None).await;
        }
    }

    async fn send_payload(&self, mut payload: Payload) -> Result<SendResult, SendError> {
        let deadline = self.prepare(&mut payload)?;
        let sender = &self.0.sender;
        let mut turn = self.0.turn.fetch_add(1, Ordering::Relaxed);
        let mut attempts: Vec<Attempt> = Vec::new();
        for number in 0..=sender.config.retries_max {
            if number > 0 && sender.client.0.clock.monotonic() >= deadline {
                break;
            }
            // Look up the route for every attempt, because a refresh may have corrected it.
            let route = match self.route(&payload, deadline).await {
                Ok(route) => route,
                Err(error) if attempts.is_empty() => return Err(error),
                Err(_) => break,
            };
            let failed = attempts.last().map(|attempt| attempt.queue.broker_name.as_str());
            let queue = self.choose(&route, turn, failed, payload.topic())?;
            match self.attempt(&target(number, &queue, &route, deadline), &mut payload).await {
                AttemptResult::Stored((result, attempt)) => {
                    attempts.push(attempt);
                    return Ok(SendResult { attempts, ..result });
                }
                AttemptResult::Throttled(attempt, delay) => {
                    attempts.push(attempt);
                    if !sender.wait_for_quota(number, delay, deadline).await {
                        break;
                    }
                }
                AttemptResult::Failed(attempt) => {
                    let again = is_retriable(&attempt.outcome);
                    attempts.push(attempt);
                    if !again || route.publish.iter().all(|queue| has_denied(queue, &attempts)) {
                        break;
                    }
                }
            }
            turn = turn.wrapping_add(1);
        }
        Err(combine_failures(attempts))
    }

    /// Validates the payload and sets its default properties. Returns the deadline for all
    /// attempts.
    fn prepare(&self, payload: &mut Payload) -> Result<Monotonic, SendError> {
        let Sender { client, config, .. } = &self.0.sender;
        payload.check(config)?;
        payload.stamp(|| client.unique_id());
        Ok(client.0.clock.monotonic() + config.send_timeout)
    }

    async fn route(&self, payload: &Payload, deadline: Monotonic) -> Result<Arc<Route>, SendError> {
        let Sender { client, config, .. } = &self.0.sender;
        let route = client.route_to_send(payload.topic(), config.default_topic_queue_nums);
        match client.0.clock.timeout_at(deadline, route).await {
            Ok(route) => Ok(route?),
            Err(_) => Err(ClientError::RouteTimeout { topic: payload.topic().to_owned() }.into()),
        }
    }

    fn choose(
        &self,
        route: &Route,
        turn: usize,
        just_failed: Option<&str>,
        topic: &str,
    ) -> Result<MessageQueue, SendError> {
        let now = self.0.sender.client.0.clock.monotonic();
        let queue = self.faults().choose(&route.publish, turn, just_failed, now).cloned();
        queue.ok_or_else(|| ClientError::TopicUnknown { topic: topic.to_owned() }.into())
    }

    /// Makes one attempt and updates the broker's avoidance state from the result.
    async fn attempt(&self, target: &AttemptTarget<'_>, payload: &mut Payload) -> AttemptResult {
        let (sender, queue) = (&self.0.sender, target.queue);
        let clock = &sender.client.0.clock;
        let started = clock.monotonic();
        let tried = sender.attempt(target, payload).await;
        match &tried {
            AttemptResult::Stored(_) => {
                let now = clock.monotonic();
                match slowness_pause(now.since(started)) {
                    Some(pause) if sender.config.avoid_slow => {
                        self.faults().failed(&queue.broker_name, now, pause);
                    }
                    _ => self.faults().succeeded(&queue.broker_name),
                }
            }
            AttemptResult::Failed(attempt) if is_retriable(&attempt.outcome) => {
                let now = sender.client.0.clock.monotonic();
                self.faults().failed(&queue.broker_name, now, sender.config.avoid_pause);
                sender.client.request_route_refresh();
            }
            AttemptResult::Failed(_) | AttemptResult::Throttled(..) => {}
        }
        tried
    }

    fn faults(&self) -> MutexGuard<'_, Faults> {
        self.0.faults.lock()
    }
}

fn target<'a>(
    number: u32,
    queue: &'a MessageQueue,
    route: &'a Route,
    deadline: Monotonic,
) -> AttemptTarget<'a> {
    let name = &queue.broker_name;
    AttemptTarget {
        number,
        queue,
        address: route.writer(name),
        stored_by: route.real_name(name),
        deadline,
    }
}

/// Returns true if a retry may succeed after this outcome.
fn is_retriable(outcome: &AttemptOutcome) -> bool {
    match outcome {
        AttemptOutcome::Answered { code, .. } => is_retriable_code(*code),
        AttemptOutcome::NotSent { .. } | AttemptOutcome::Unknown { .. } => true,
    }
}

/// Returns true if the ACL of the broker of `queue` has denied an attempt. Another broker may have
/// different accounts, but the write names (`NAME#N`) of one broker share them.
fn has_denied(queue: &MessageQueue, attempts: &[Attempt]) -> bool {
    let broker = queue.broker_name.split('#').next();
    attempts.iter().any(|attempt| match &attempt.outcome {
        AttemptOutcome::Answered { code, remark: Some(remark) } => {
            ClientError::is_denial(*code, remark)
                && attempt.queue.broker_name.split('#').next() == broker
        }
        _ => false,
    })
}

/// Combines failed attempts into one error. If any attempt's outcome is unknown, the result is
/// [`SendError::Unknown`].
fn combine_failures(attempts: Vec<Attempt>) -> SendError {
    let unknown = attempts.iter().rev().find_map(|attempt| match &attempt.outcome {
        AttemptOutcome::Unknown { reason } => Some(reason.clone()),
        _ => None,
    });
    if let Some(reason) = unknown {
        return SendError::Unknown { reason, attempts };
    }
    let response = attempts.iter().rev().find_map(|attempt| match &attempt.outcome {
        AttemptOutcome::Answered { code, remark } => Some((*code, remark.clone())),
        _ => None,
    });
    let (code, remark) = response.unwrap_or_else(|| {
        let reason = attempts.last().map(|attempt| match &attempt.outcome {
            AttemptOutcome::NotSent { reason } => reason.clone(),
            _ => String::new(),
        });
        (ResponseCode::SYSTEM_ERROR, reason)
    });
    SendError::Rejected { code, remark: remark.unwrap_or_default(), attempts }
}

//! Pop consumption: messages are leased for an invisible time and acknowledged individually.

use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use message::{MessageExt, MessageQueue, record, topic};
use protocol::header::{
    AckMessageRequestHeader, ChangeInvisibleTimeRequestHeader, ChangeInvisibleTimeResponseHeader,
    NotificationRequestHeader, NotificationResponseHeader, PopMessageRequestHeader,
    PopMessageResponseHeader,
};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use runtime::Boxed;

use crate::applications::subscription::Subscription;
use crate::client::Client;
use crate::decompress::{RESULT_SIZE_MAX, decompress_up_to};
use crate::error::ClientError;
use crate::group;
use crate::route::Route;
use crate::transport::{check_success, invalid_response};

/// The backoff after a pop has failed on one of several brokers. A replaced master rejects pops but
/// still reports its messages, so long polling alone would spin.
const BACKOFF_AFTER_FAILURE: Duration = Duration::from_millis(100);

/// Options for [`PopConsumer::pop`].
#[derive(Clone, Debug)]
pub struct PopOptions {
    /// The maximum number of messages to return. Brokers return at most 32, which is the default.
    pub count_max: u32,
    /// The invisible time, during which popped messages are hidden from other consumers. Messages
    /// that are not acknowledged within this time are redelivered. Defaults to 60 s.
    pub lasts: Duration,
    /// The long-polling timeout: how long to wait if no message is available. Zero returns
    /// immediately. Defaults to 15 s.
    pub hold: Duration,
    /// How long to wait for a response, in addition to `hold`. Defaults to 3 s.
    pub timeout: Duration,
    /// Whether a new group starts at the earliest stored message. If false (the default), it
    /// receives only new messages.
    pub from_first: bool,
    /// Whether to preserve order by returning no further messages from a queue while an earlier
    /// message is in flight. Defaults to false.
    pub orderly: bool,
}

impl Default for PopOptions {
    fn default() -> Self {
        Self {
            count_max: 32,
            lasts: Duration::from_secs(60),
            hold: Duration::from_secs(15),
            timeout: Duration::from_secs(3),
            from_first: false,
            orderly: false,
        }
    }
}

/// A message returned by [`PopConsumer::pop`]. It is hidden from the group's other consumers until
/// its invisible time expires.
#[derive(Clone, Debug)]
pub struct Popped {
    /// The message. Its `reconsume_times` is the number of times it was popped before.
    pub message: MessageExt,
    /// The queue that the message was popped from.
    pub queue: MessageQueue,
    /// The topic in which the message is stored. RocketMQ brokers redeliver from a retry topic.
    stored_in: String,
    /// The receipt handle that identifies this delivery to the broker.
    handle: String,
}

/// A consumer that receives messages for a limited invisible time and acknowledges each one
/// individually.
///
/// The brokers distribute messages instead of assigning queues to consumers. A group can therefore
/// have more consumers than queues, and a slow message does not block other messages.
///
/// Requires hotfire or RocketMQ 5 brokers. RocketMQ 4 brokers respond with
/// `REQUEST_CODE_NOT_SUPPORTED`.
#[derive(Clone)]
pub struct PopConsumer {
    client: Client,
    group: String,
}

impl PopConsumer {
    /// Creates a pop consumer in the consumer group `group`.
    ///
    /// # Errors
    /// Returns [`ClientError::Group`] if the group name is invalid.
    pub fn new(client: &Client, group: &str) -> Result<Self, ClientError> {
        group::validate(group)?;
        Ok(Self { client: client.clone(), group: group.to_owned() })
    }

    /// Receives messages that are not currently leased to another consumer. Returns an empty list
    /// if no message arrives within [`PopOptions::hold`].
    ///
    /// If the future is dropped, messages that the broker has already returned are redelivered only
    /// after their invisible time expires.
    ///
    /// # Errors
    /// Returns an error if the topic has no route, a broker's ACL denies the request, or the
    /// request fails on every broker.
    pub async fn pop(
        &self,
        wanted: &Subscription,
        options: &PopOptions,
    ) -> Result<Vec<Popped>, ClientError> {
        let clock = &self.client.0.clock;
        let route = self.client.route_to_read(&wanted.topic).await?;
        let mut brokers: Vec<&str> = route.subscribe.iter().map(|it| &*it.broker_name).collect();
        brokers.dedup();
        if let [broker] = brokers[..] {
            return self.pop_from(&route, broker, wanted, options, options.hold).await;
        }
        // Start at a random broker, so that the brokers at the end of the list are not starved.
        let first = self.client.0.rng.below(brokers.len().max(1) as u64) as usize;
        brokers.rotate_left(first);
        let deadline = clock.monotonic() + options.hold;
        loop {
            let (mut responded, mut last) = (false, None);
            for broker in &brokers {
                match self.pop_from(&route, broker, wanted, options, Duration::ZERO).await {
                    Ok(popped) if !popped.is_empty() => return Ok(popped),
                    Ok(_) => responded = true,
                    Err(error) if error.is_denied() => return Err(error),
                    Err(error) => last = Some(error),
                }
            }
            if let Some(error) = last {
                if !responded {
                    return Err(error);
                }
                clock.sleep_until(deadline.min(clock.monotonic() + BACKOFF_AFTER_FAILURE)).await;
            }
            let left = deadline.since(clock.monotonic());
            if left.is_zero()
                || !self.wait_for_messages(&route, &brokers, wanted, options, left).await
            {
                return Ok(Vec::new());
            }
        }
    }

    /// Acknowledges a message, so that it is not redelivered to the group.
    ///
    /// On a hotfire broker, a successful acknowledgement is as durable as a sent message, and
    /// repeating it succeeds. A RocketMQ broker also returns `Ok` for an acknowledgement that
    /// arrives too late to have an effect.
    ///
    /// # Errors
    /// Returns an error if the message has been redelivered since this pop, or if the broker rejects
    /// the request or does not respond. The message may then be redelivered.
    pub async fn acknowledge(&self, popped: &Popped) -> Result<(), ClientError> {
        let header = AckMessageRequestHeader {
            consumer_group: self.group.clone(),
            topic: popped.stored_in.clone(),
            queue_id: popped.queue.queue_id as i32,
            extra_info: popped.handle.clone(),
            offset: popped.message.queue_offset.0 as i64,
        };
        let address = self.client.address_of(&popped.queue).await?;
        let command = RemotingCommand::request(RequestCode::ACK_MESSAGE, &header);
        self.client.0.transport.request(&address, command).await.map(drop)
    }

    /// Sets the message's invisible time to `lasts` from now. Zero makes the message available for
    /// redelivery immediately.
    ///
    /// # Errors
    /// Returns an error if the message has already been redelivered, or if the broker rejects the
    /// request or does not respond.
    pub async fn keep_for(&self, popped: &mut Popped, lasts: Duration) -> Result<(), ClientError> {
        let (queue, offset) = (&popped.queue, popped.message.queue_offset);
        let header = ChangeInvisibleTimeRequestHeader {
            consumer_group: self.group.clone(),
            topic: popped.stored_in.clone(),
            queue_id: queue.queue_id as i32,
            extra_info: popped.handle.clone(),
            offset: offset.0 as i64,
            invisible_time: lasts.as_millis() as i64,
        };
        let address = self.client.address_of(queue).await?;
        let code = RequestCode::CHANGE_MESSAGE_INVISIBLETIME;
        let response =
            self.client.0.transport.request(&address, RemotingCommand::request(code, &header));
        let response = response.await?.header::<ChangeInvisibleTimeResponseHeader>();
        let response = response.map_err(|error| invalid_response(&address, error))?;
        let times = (response.pop_time, response.invisible_time, response.revive_qid);
        popped.handle = handle(times, &popped.stored_in, queue, (offset.0, offset.0));
        Ok(())
    }

    async fn pop_from(
        &self,
        route: &Route,
        broker: &str,
        wanted: &Subscription,
        options: &PopOptions,
        hold: Duration,
    ) -> Result<Vec<Popped>, ClientError> {
        let address = address(route, broker, &wanted.topic)?;
        let expression = wanted.data(0);
        let header = PopMessageRequestHeader {
            consumer_group: self.group.clone(),
            topic: wanted.topic.clone(),
            queue_id: -1,
            max_msg_nums: options.count_max.clamp(1, 32) as i32,
            invisible_time: options.lasts.as_millis() as i64,
            poll_time: hold.as_millis() as i64,
            born_time: self.client.0.clock.now_ms() as i64,
            init_mode: if options.from_first { 0 } else { 1 },
            exp_type: Some(expression.expression_type),
            exp: Some(expression.sub_string),
            order: options.orderly,
            attempt_id: None,
        };
        let command = RemotingCommand::request(RequestCode::POP_MESSAGE, &header);
        let timeout = hold + options.timeout;
        let response = self.client.0.transport.request_unchecked(address, command, timeout).await?;
        let nothing = [
            ResponseCode::POLLING_TIMEOUT,
            ResponseCode::POLLING_FULL,
            ResponseCode::PULL_NOT_FOUND,
        ];
        if nothing.contains(&response.response_code()) {
            return Ok(Vec::new());
        }
        let response = check_success(address, response)?;
        let popped = read(&response, broker, &wanted.topic);
        let popped = popped.map_err(|reason| invalid_response(address, reason))?;
        let filter = wanted.wanted();
        let (popped, collisions): (Vec<_>, Vec<_>) =
            popped.into_iter().partition(|it| filter.wants(it.message.message.tags()));
        // Brokers filter by tag hash. Acknowledge messages whose tag only collides with a
        // subscribed tag, or they would be redelivered forever.
        for collision in collisions {
            if let Err(error) = self.acknowledge(&collision).await {
                tracing::debug!(%error, "failed to acknowledge a filtered message; it will be redelivered");
            }
        }
        Ok(popped)
    }

    /// Long-polls all `brokers` with `NOTIFICATION` requests. Returns true if any broker reports a
    /// message within `left`.
    async fn wait_for_messages(
        &self,
        route: &Route,
        brokers: &[&str],
        wanted: &Subscription,
        options: &PopOptions,
        left: Duration,
    ) -> bool {
        let header = NotificationRequestHeader {
            consumer_group: self.group.clone(),
            topic: wanted.topic.clone(),
            queue_id: -1,
            poll_time: left.as_millis() as i64,
            born_time: self.client.0.clock.now_ms() as i64,
            order: options.orderly,
            attempt_id: None,
        };
        let command = RemotingCommand::request(RequestCode::NOTIFICATION, &header);
        let long_poll = |address: String| {
            let (client, command) = (self.client.clone(), command.clone());
            let timeout = left + options.timeout;
            async move {
                let response =
                    client.0.transport.request_unchecked(&address, command, timeout).await.ok()?;
                response
                    .header::<NotificationResponseHeader>()
                    .ok()
                    .map(|response| response.has_msg)
            }
        };
        let addresses = brokers.iter().filter_map(|broker| address(route, broker, "").ok());
        let mut pending: Vec<Boxed<'_, Option<bool>>> =
            addresses.map(|address| Box::pin(long_poll(address.to_owned())) as _).collect();
        std::future::poll_fn(|context| {
            let mut has_message = false;
            pending.retain_mut(|pending| match Pin::new(pending).poll(context) {
                Poll::Ready(response) => {
                    has_message |= response == Some(true);
                    false
                }
                Poll::Pending => true,
            });
            let is_over = has_message || pending.is_empty();
            if is_over { Poll::Ready(has_message) } else { Poll::Pending }
        })
        .await
    }
}

fn address<'a>(route: &'a Route, broker: &str, topic: &str) -> Result<&'a str, ClientError> {
    route.master(broker).ok_or_else(|| ClientError::BrokerUnknown {
        broker_name: broker.to_owned(),
        topic: topic.to_owned(),
    })
}

/// Decodes the messages in a pop response and builds a receipt handle for each.
fn read(response: &RemotingCommand, broker: &str, topic: &str) -> Result<Vec<Popped>, String> {
    let header: PopMessageResponseHeader = response.header().map_err(|error| error.to_string())?;
    let mut messages = record::decode_all(response.body.clone()).map_err(|it| it.to_string())?;
    // The broker redelivers the discarded messages after their invisible time.
    let count = decompress_up_to(&mut messages, RESULT_SIZE_MAX);
    messages.truncate(count);
    let times = (header.pop_time, header.invisible_time, header.revive_qid);
    let firsts = header.start_offset_info.unwrap_or_default();
    let popped = messages.into_iter().map(|mut message| {
        let stored_in = std::mem::replace(&mut message.message.topic, topic.to_owned());
        let queue = MessageQueue::new(topic, broker, message.queue_id);
        let offset = message.queue_offset.0;
        let first = first_of(&firsts, kind(&stored_in), queue.queue_id).unwrap_or(offset);
        let handle = handle(times, &stored_in, &queue, (first, offset));
        Popped { message, queue, stored_in, handle }
    });
    Ok(popped.collect())
}

/// Returns the topic type used in receipt handles: 1 for a retry topic, and 0 otherwise.
fn kind(stored_in: &str) -> u32 {
    u32::from(topic::is_retry(stored_in))
}

/// Returns a queue's start offset from `startOffsetInfo`, which consists of `KIND QUEUE OFFSET`
/// entries separated by `;`.
fn first_of(firsts: &str, kind: u32, queue_id: u32) -> Option<u64> {
    firsts.split(';').find_map(|line| {
        let mut numbers = line.split(' ').map(str::parse::<u64>);
        let mut next = || numbers.next()?.ok();
        let is_it = next()? == u64::from(kind) && next()? == u64::from(queue_id);
        next().filter(|_| is_it)
    })
}

/// Formats a receipt handle: `START_OFFSET POP_TIME INVISIBLE_TIME REVIVE_QUEUE KIND BROKER QUEUE
/// OFFSET`.
fn handle(
    (popped_ms, lasts_ms, place): (i64, i64, i32),
    stored_in: &str,
    queue: &MessageQueue,
    (first, offset): (u64, u64),
) -> String {
    let (kind, broker, id) = (kind(stored_in), &queue.broker_name, queue.queue_id);
    format!("{first} {popped_ms} {lasts_ms} {place} {kind} {broker} {id} {offset}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handle_contains_the_start_offset_of_its_queue() {
        let firsts = "0 1 7;1 1 3;0 2 9";
        assert_eq!(first_of(firsts, 0, 2), Some(9));
        assert_eq!(first_of(firsts, 1, 1), Some(3));
        assert_eq!(first_of(firsts, 1, 2), None);
        assert_eq!(first_of("", 0, 0), None);
        let queue = MessageQueue::new("T", "broker-a", 2);
        let made = handle((17, 60_000, 0), "T", &queue, (9, 11));
        assert_eq!(made, "9 17 60000 0 0 broker-a 2 11");
        assert!(handle((17, 60_000, 0), "%RETRY%g_T", &queue, (9, 11)).contains(" 0 1 broker-a"));
    }
}

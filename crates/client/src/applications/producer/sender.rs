//! Performs a single send attempt to one queue.

use std::time::Duration;

use message::{MessageQueue, QueueOffset, property};
use protocol::body::Quota;
use protocol::header::SendMessageResponseHeader;
use protocol::{RemotingCommand, ResponseCode};
use runtime::Monotonic;

use super::payload::{Payload, RequestMetadata};
use super::result::{SendResult, SendStatus};
use crate::applications::attempt::{Attempt, AttemptOutcome, Stored};
use crate::applications::trace::{self, Call, StoredAt, Trace};
use crate::client::Client;
use crate::config::ProducerConfig;
use crate::error::ClientError;

/// The time that a retry allows for sending and storing a large message.
const STORE_TIME: Duration = Duration::from_millis(500);

/// The state shared by all send attempts of a producer.
pub(crate) struct Sender {
    pub(crate) client: Client,
    pub(crate) group: String,
    pub(crate) config: ProducerConfig,
    /// Whether this producer's messages are traced when the client has tracing enabled.
    pub(crate) is_traced: bool,
}

/// The destination and deadline of one attempt.
pub(crate) struct AttemptTarget<'a> {
    /// The attempt number, starting at 0.
    pub(crate) number: u32,
    /// The destination queue.
    pub(crate) queue: &'a MessageQueue,
    /// The address of the queue's master, or `None` if the route has no master.
    pub(crate) address: Option<&'a str>,
    /// The name of the broker that stores the message. It differs from the queue's broker name if
    /// that is a write name (see `Route::real_name`).
    pub(crate) stored_by: &'a str,
    /// The deadline for the response.
    pub(crate) deadline: Monotonic,
}

/// The result of one attempt.
pub(crate) enum AttemptResult {
    /// The message was stored. The caller must still fill in `SendResult::attempts`.
    Stored((SendResult, Attempt)),
    /// The message was not stored, or the outcome is unknown.
    Failed(Attempt),
    /// A quota rejected the message.
    Throttled(Attempt, QuotaDelay),
}

/// The waits that a broker expects for the retry of a send.
#[derive(Clone, Copy)]
pub(crate) struct QuotaDelay {
    /// The time until the quota admits the retry.
    retry_after: Duration,
    /// The time for which the broker then holds the response. Older brokers do not report it.
    hold: Option<Duration>,
}

impl Sender {
    /// Sends the payload and waits for the response until the deadline.
    pub(crate) async fn attempt(
        &self,
        target: &AttemptTarget<'_>,
        payload: &mut Payload,
    ) -> AttemptResult {
        self.starting(target, payload);
        let mut retry_after = None;
        let (outcome, stored) = match target.address {
            None => (not_sent(no_address(target.queue)), None),
            Some(address) => self.send_request(address, target, payload, &mut retry_after).await,
        };
        let attempt = self.ended(target, outcome, stored.as_ref().map(|at| &at.1), payload);
        match (stored, retry_after) {
            (Some((status, at)), _) => {
                AttemptResult::Stored((result(status, at, payload), attempt))
            }
            (None, Some(delay)) => AttemptResult::Throttled(attempt, delay),
            (None, None) => AttemptResult::Failed(attempt),
        }
    }

    /// Waits for `delay` after attempt `number` was throttled. Returns false immediately if no retry
    /// remains, or if the broker could hold the retry beyond the deadline, because the outcome would
    /// then be unknown.
    pub(crate) async fn wait_for_quota(
        &self,
        number: u32,
        delay: QuotaDelay,
        deadline: Monotonic,
    ) -> bool {
        let clock = &self.client.0.clock;
        let retry_at = clock.monotonic() + delay.retry_after;
        // The retry may also be rejected again.
        let hold = delay.hold.unwrap_or(Quota::REJECTION_HOLD);
        let needed = hold.clamp(Quota::REJECTION_HOLD, Quota::HOLD_MAX) + STORE_TIME;
        let may_retry = number < self.config.retries_max && retry_at + needed < deadline;
        if may_retry {
            clock.sleep_until(retry_at).await;
        }
        may_retry
    }

    /// Sends the payload as a one-way request. Returns an error only if the request was definitely
    /// not sent.
    pub(crate) async fn oneway(
        &self,
        target: &AttemptTarget<'_>,
        payload: &mut Payload,
    ) -> Result<(), Attempt> {
        self.starting(target, payload);
        let remoting = &self.client.0.transport.remoting;
        let command = payload.request(target.queue, &self.stamp()).into_oneway();
        let outcome = match target.address {
            None => not_sent(no_address(target.queue)),
            Some(address) => {
                let sent = remoting.oneway(address, command);
                match self.client.0.clock.timeout_at(target.deadline, sent).await {
                    Ok(Err(error)) if !error.is_unknown() => not_sent(error),
                    Ok(Err(error)) => unknown(error),
                    Ok(Ok(())) => unknown("sent oneway"),
                    Err(elapsed) => unknown(elapsed),
                }
            }
        };
        let attempt = self.ended(target, outcome, None, payload);
        match attempt.outcome {
            AttemptOutcome::NotSent { .. } => Err(attempt),
            _ => Ok(()),
        }
    }

    fn starting(&self, target: &AttemptTarget<'_>, payload: &mut Payload) {
        if let Some(hook) = &self.config.hook {
            hook.starting(target.number, target.queue, &mut payload.messages);
        }
    }

    fn ended(
        &self,
        target: &AttemptTarget<'_>,
        outcome: AttemptOutcome,
        stored: Option<&Stored>,
        payload: &Payload,
    ) -> Attempt {
        let attempt = Attempt { number: target.number, queue: target.queue.clone(), outcome };
        if let Some(hook) = &self.config.hook {
            hook.ended(&attempt, stored, &payload.messages);
        }
        attempt
    }

    fn stamp(&self) -> RequestMetadata<'_> {
        RequestMetadata {
            group: &self.group,
            default_topic_queue_nums: self.config.default_topic_queue_nums,
            born_timestamp: self.client.0.clock.now_ms(),
            compression: self.config.compression.map(|it| (it, self.config.compress_from)),
        }
    }

    async fn send_request(
        &self,
        address: &str,
        target: &AttemptTarget<'_>,
        payload: &Payload,
        retry_after: &mut Option<QuotaDelay>,
    ) -> (AttemptOutcome, Option<(SendStatus, Stored)>) {
        let shared = &self.client.0;
        let (began, began_ms) = (shared.clock.monotonic(), shared.clock.now_ms());
        let timeout = target.deadline.since(began);
        let command = payload.request(target.queue, &self.stamp());
        let response = match shared.transport.remoting.request(address, command, timeout).await {
            Ok(response) => response,
            Err(error) if error.is_unknown() => return (unknown(error), None),
            Err(error) => return (not_sent(error), None),
        };
        let (code, remark) = (response.response_code(), response.remark.clone());
        let responded = AttemptOutcome::Answered { code, remark };
        if code == ResponseCode::FLOW_CONTROL {
            let time = |field: &str| {
                let ms = response.ext_fields.get(field);
                ms.and_then(|ms| ms.parse().ok()).map(Duration::from_millis)
            };
            let hold = time(Quota::RETRY_HOLD_FIELD);
            *retry_after =
                time(Quota::RETRY_AFTER_FIELD).map(|retry_after| QuotaDelay { retry_after, hold });
        }
        let Some(status) = SendStatus::of(code) else {
            return (responded, None);
        };
        match read(&response, target) {
            Ok(stored) => {
                if let Some(traces) = shared.traces.as_ref().filter(|_| self.is_traced) {
                    let call = Call { group: &self.group, host: &traces.host, began_ms };
                    let took = shared.clock.monotonic().since(began);
                    let trace = traced(&call, address, &response, &stored, payload, took, status);
                    trace.into_iter().for_each(|trace| traces.add(trace));
                }
                (responded, Some((status, stored)))
            }
            // The response reports success but has no valid location, so treat the outcome as
            // unknown.
            Err(reason) => (unknown(reason), None),
        }
    }
}

/// Builds the trace for stored messages. Returns `None` if the broker has tracing disabled.
fn traced(
    call: &Call<'_>,
    address: &str,
    response: &RemotingCommand,
    stored: &Stored,
    payload: &Payload,
    took: Duration,
    status: SendStatus,
) -> Option<Trace> {
    if response.ext_fields.get(property::TRACE_ON) == Some("false") {
        return None;
    }
    let at = StoredAt {
        region: response.ext_fields.get(property::MSG_REGION).unwrap_or_default(),
        address,
        offset_message_ids: &stored.offset_message_id,
    };
    Some(trace::sent(call, &payload.messages, &at, took, status == SendStatus::Ok))
}

fn read(response: &RemotingCommand, target: &AttemptTarget<'_>) -> Result<Stored, String> {
    let header =
        response.header::<SendMessageResponseHeader>().map_err(|error| error.to_string())?;
    let offset =
        u64::try_from(header.queue_offset).map_err(|_| "the offset is negative".to_owned())?;
    let queue_id =
        u32::try_from(header.queue_id).map_err(|_| "the queue ID is negative".to_owned())?;
    Ok(Stored {
        queue: MessageQueue::new(target.queue.topic.as_str(), target.stored_by, queue_id),
        queue_offset: QueueOffset(offset),
        offset_message_id: header.msg_id,
    })
}

fn result(status: SendStatus, stored: Stored, payload: &Payload) -> SendResult {
    SendResult {
        status,
        queue: stored.queue,
        queue_offset: stored.queue_offset,
        message_id: payload.unique_ids(),
        offset_message_id: stored.offset_message_id,
        attempts: Vec::new(),
    }
}

fn no_address(queue: &MessageQueue) -> ClientError {
    ClientError::BrokerUnknown {
        broker_name: queue.broker_name.clone(),
        topic: queue.topic.clone(),
    }
}

fn not_sent(reason: impl ToString) -> AttemptOutcome {
    AttemptOutcome::NotSent { reason: reason.to_string() }
}

fn unknown(reason: impl ToString) -> AttemptOutcome {
    AttemptOutcome::Unknown { reason: reason.to_string() }
}

//! Buffers message traces and sends them to the trace topic in batches.
//!
//! Tracing is best effort and never blocks messaging. Traces are dropped if sending fails or the
//! buffer is full.

use std::sync::MutexGuard;
use std::time::Duration;

use message::Message;
use runtime::Clock;
use runtime::sync::Mutex;
use tokio::sync::Notify;

use crate::applications::producer::payload::{Payload, RequestMetadata};
use crate::applications::trace::Trace;
use crate::error::ClientError;
use crate::route_cache::RouteCache;
use crate::transport::Transport;

/// The producer group that RocketMQ uses for traces.
const GROUP: &str = "_INNER_TRACE_PRODUCER";
/// How long traces are buffered before they are sent.
const LINGER: Duration = Duration::from_millis(500);
/// The maximum number of attempts per trace message. A busy broker can reject some attempts.
const TRIES_MAX: u32 = 3;
/// The maximum number of buffered traces.
const BUFFERED_MAX: usize = 10_000;
/// The body size, in bytes, at which a new trace message is started.
const TEXT_MAX: usize = 100_000;
/// The maximum total size, in bytes, of a trace message's keys. Properties are limited to 32,767
/// bytes.
const KEYS_MAX: usize = 16_000;

/// The trace buffer of one client.
pub(crate) struct TraceBuffer {
    topic: String,
    /// The client address recorded in traces.
    pub(crate) host: String,
    waiting: Mutex<Vec<Trace>>,
    arrived: Notify,
    /// The round-robin counter for queue selection. The lock also serializes flushes.
    sending: tokio::sync::Mutex<usize>,
}

impl TraceBuffer {
    /// Creates a buffer that writes to `topic` and records `host` as the client address.
    pub(crate) fn new(topic: String, host: String) -> Self {
        let (waiting, arrived, sending) = Default::default();
        Self { topic, host, waiting, arrived, sending }
    }

    /// Buffers a trace, or drops it if the buffer is full.
    pub(crate) fn add(&self, trace: Trace) {
        let mut waiting = self.waiting();
        if waiting.len() < BUFFERED_MAX {
            waiting.push(trace);
            self.arrived.notify_one();
        } else {
            tracing::debug!("dropping a trace because the buffer is full");
        }
    }

    /// Flushes the buffer in a loop as traces arrive. Never returns.
    pub(crate) async fn run(
        &self,
        clock: &Clock,
        transport: &Transport,
        routes: &RouteCache,
        id: impl Fn() -> String,
    ) {
        loop {
            self.arrived.notified().await;
            clock.sleep(LINGER).await;
            self.flush(clock, transport, routes, &id).await;
        }
    }

    /// Sends all buffered traces.
    pub(crate) async fn flush(
        &self,
        clock: &Clock,
        transport: &Transport,
        routes: &RouteCache,
        id: impl Fn() -> String,
    ) {
        let mut turn = self.sending.lock().await;
        let traces = std::mem::take(&mut *self.waiting());
        for message in messages(&self.topic, traces) {
            *turn = turn.wrapping_add(1);
            let mut tries = 1;
            while let Err(error) = send(&message, *turn, clock, transport, routes, &id).await {
                if tries == TRIES_MAX {
                    tracing::debug!(%error, "failed to send traces; dropping them");
                    return;
                }
                tries += 1;
                clock.sleep(LINGER).await;
            }
        }
    }

    fn waiting(&self) -> MutexGuard<'_, Vec<Trace>> {
        self.waiting.lock()
    }
}

/// Packs traces into messages for the trace topic.
fn messages(topic: &str, traces: Vec<Trace>) -> Vec<Message> {
    let mut messages = Vec::new();
    let (mut text, mut keys) = (String::new(), String::new());
    let mut traces = traces.into_iter().peekable();
    while let Some(trace) = traces.next() {
        text += &trace.text;
        for key in trace.keys {
            // Skip keys that do not fit. The record is still sent, but is not indexed by that key.
            if keys.len() + key.len() < KEYS_MAX && !keys.split(' ').any(|known| known == key) {
                if !keys.is_empty() {
                    keys.push(' ');
                }
                keys += &key;
            }
        }
        if traces.peek().is_none() || text.len() >= TEXT_MAX || keys.len() >= KEYS_MAX / 2 {
            let message = Message::new(topic, std::mem::take(&mut text));
            messages.push(message.with_keys(std::mem::take(&mut keys)));
        }
    }
    messages
}

async fn send(
    message: &Message,
    turn: usize,
    clock: &Clock,
    transport: &Transport,
    routes: &RouteCache,
    id: impl Fn() -> String,
) -> Result<(), ClientError> {
    let mut payload = Payload::single(message.clone());
    payload.stamp(id);
    let route = routes.to_send(transport, payload.topic(), 4).await?;
    let unknown = || ClientError::TopicUnknown { topic: payload.topic().to_owned() };
    let queue = &route.publish[turn % route.publish.len().max(1)..];
    let queue = queue.first().ok_or_else(unknown)?;
    let address = route.writer(&queue.broker_name).ok_or_else(unknown)?;
    let stamp = RequestMetadata {
        group: GROUP,
        default_topic_queue_nums: 4,
        born_timestamp: clock.now_ms(),
        compression: None,
    };
    transport.request(address, payload.request(queue, &stamp)).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trace(text: &str, keys: &[&str]) -> Trace {
        Trace { text: text.to_owned(), keys: keys.iter().map(|key| (*key).to_owned()).collect() }
    }

    #[test]
    fn records_share_a_message_up_to_the_size_limit() {
        let traces = vec![trace("a", &["1", "x"]), trace("b", &["1", "2"])];
        let [message] = &messages("T", traces)[..] else { panic!("one message") };
        assert_eq!((&message.body[..], message.keys()), (&b"ab"[..], Some("1 x 2")));
        let long = "l".repeat(TEXT_MAX);
        let traces = vec![trace(&long, &["1"]), trace("b", &["2"])];
        assert_eq!(messages("T", traces).len(), 2);
        assert!(messages("T", Vec::new()).is_empty());
    }

    #[test]
    fn keys_stay_within_the_properties_limit() {
        let long = "k".repeat(KEYS_MAX * 2);
        let traces = (0..2_000).map(|number| trace("a", &[&number.to_string(), &long])).collect();
        let messages = messages("T", traces);
        assert!(messages.iter().all(|message| message.properties.check().is_ok()));
        assert_eq!(messages.iter().map(|message| message.body.len()).sum::<usize>(), 2_000);
    }
}

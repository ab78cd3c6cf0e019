//! A producer that resends each message until it is acknowledged, and resends some messages after
//! that. It tests brokers that set `duplicateSendWindow`. All sends of a message are recorded as
//! one attempt, so the invariants require the message to be stored only once.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use hotfire_client::{Producer, ProducerConfig, SendStatus};
use invariants::history::{Kind, Outcome, Placed, What};
use invariants::identity::Identity;
use message::{Message, property};
use runtime::sync::{Either, race};
use runtime::{Boxed, Rng};
use serde::{Deserialize, Serialize};

use crate::smaller::{Number, Planned};
use crate::stage::{Stage, Workload};

/// The maximum number of times that one message is sent.
const SENDS_MAX: u32 = 8;

/// The plan of the resending producer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// The producer's number, unique within the run.
    pub number: u32,
    /// The topic to send to.
    pub topic: String,
    /// The delay before each send, in ms.
    pub pause_ms: u64,
    /// The number of distinct messages to send.
    pub messages: u64,
}

/// Draws a plan for traffic that lasts `lasts_ms`.
pub fn plan(rng: &Rng, number: u32, topic: &str, lasts_ms: u64) -> Plan {
    let pause_ms = 200 + rng.below(800);
    Plan { number, topic: topic.to_owned(), pause_ms, messages: lasts_ms / pause_ms }
}

impl Planned for Plan {
    fn workload(&self) -> Arc<dyn Workload> {
        Arc::new(Resend { plan: self.clone(), next: Arc::default() })
    }

    fn topics(&self) -> &[String] {
        std::slice::from_ref(&self.topic)
    }

    fn operations(&self) -> usize {
        self.messages as usize
    }

    fn remove_operations(&mut self, should_remove: &mut dyn FnMut() -> bool) {
        self.messages = (0..self.messages).filter(|_| !should_remove()).count() as u64;
    }

    fn retain_topics(&mut self, _kept: &[bool]) {}

    fn retain_clients(&mut self, keep: &dyn Fn(&str) -> bool) {
        if !keep(&format!("producer-{}", self.number)) {
            self.messages = 0;
        }
    }

    fn numbers(&mut self) -> Vec<Number<'_>> {
        vec![Number::new(&mut self.pause_ms, 1)]
    }
}

struct Resend {
    plan: Plan,
    /// The number of the next message. A restarted producer continues after the last message that
    /// it began.
    next: Arc<AtomicU32>,
}

impl Workload for Resend {
    fn clients(&self) -> Vec<String> {
        vec![format!("producer-{}", self.plan.number)]
    }

    fn drive(&self, _client: usize, stage: Stage) -> Boxed<'static, ()> {
        let (plan, next) = (self.plan.clone(), self.next.clone());
        Box::pin(async move {
            let client = stage.client(format!("producer-{}.{}", plan.number, stage.incarnation));
            let producer = Producer::start(&client, "producers", ProducerConfig::default());
            let producer = producer.expect("a valid name");
            while !stage.quiet.is_stopped()
                && u64::from(next.load(Ordering::Relaxed)) < plan.messages
            {
                send(&stage, &producer, &plan, next.fetch_add(1, Ordering::Relaxed)).await;
            }
            producer.shutdown().await;
            client.shutdown().await;
        })
    }

    fn groups(&self) -> Vec<(String, Vec<String>)> {
        Vec::new()
    }

    fn topics(&self) -> Vec<String> {
        vec![self.plan.topic.clone()]
    }
}

/// Sends message `op`. For odd-numbered messages, the first acknowledgement is treated as lost. Every
/// fourth message is sent again before the original can be durable.
async fn send(stage: &Stage, producer: &Producer, plan: &Plan, op: u32) {
    let id = Identity::new(plan.number, op, 0);
    let mut message = id.stamp(Message::new(plan.topic.clone(), "once"));
    message.properties.set(property::UNIQ_KEY, format!("{:016X}{op:016X}", plan.number));
    message.properties.set(property::WAIT, "true");
    stage.recorder.record(What::send_started(&message, Kind::Plain));
    let (mut outcome, mut is_lost) = (Outcome::Unknown, op % 2 == 1);
    for _ in 0..SENDS_MAX {
        let pause = stage.runtime.clock.sleep(Duration::from_millis(plan.pause_ms));
        let Either::Right(()) = race(stage.quiet.stopped(), pause).await else { break };
        let duplicate = async {
            if op % 4 != 2 {
                std::future::pending::<()>().await;
            }
            stage.runtime.clock.sleep(Duration::from_micros(u64::from(op % 32) * 50)).await;
            producer.send(message.clone()).await
        };
        let (Either::Left(first) | Either::Right(first)) =
            race(producer.send(message.clone()), duplicate).await;
        let Ok(sent) = first else { continue };
        if sent.status == SendStatus::Ok && !std::mem::take(&mut is_lost) {
            let (queue, offset) = (sent.queue, sent.queue_offset);
            outcome =
                Outcome::Ok(Placed { queue, offset, offset_message_id: sent.offset_message_id });
            break;
        }
    }
    stage.recorder.record(What::SendEnded { id, outcome });
}

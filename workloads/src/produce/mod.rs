//! The producer workload: messages of many sizes, with or without tags, sometimes sent as batches
//! or oneway.

mod fit;
mod plan;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use hotfire_client::{Client, Producer, ProducerConfig};
use invariants::identity::Identity;
use message::Message;
use runtime::sync::{Either, race};
use runtime::{Boxed, sometimes};

use crate::attempts::Attempts;
use crate::smaller::{
    Number, Operation, Planned, TopicOperation, remove_ops, remove_topic_ops, retain,
};
use crate::stage::{Stage, Workload};
pub use plan::{Knobs, MessagePlan, Op, OpKind, Plan, ProducerPlan, TAGS, plan};

/// The probes of this workload that at least one run must reach.
pub const GOALS: [&str; 8] = [
    "a message of a fitting size was sent",
    "a batch was sent",
    "a message went oneway",
    "a message above a kilobyte was sent",
    "a send was tried again",
    "a send was refused",
    "a send ended unknown",
    "a send was stored with less than the promise",
];

/// A workload that runs the producers of a [`Plan`].
pub struct Produce {
    plan: Arc<Plan>,
    /// The index of each producer's next operation. A restarted producer continues after the last
    /// operation that it began, because an identity must never be sent twice.
    next: Arc<Vec<AtomicUsize>>,
}

impl Produce {
    /// Creates the workload, positioned at the start of `plan`.
    pub fn new(plan: Plan) -> Self {
        let next = plan.producers.iter().map(|_| AtomicUsize::new(0)).collect();
        Self { plan: Arc::new(plan), next: Arc::new(next) }
    }

    /// Returns the plan that the workload runs.
    pub fn plan(&self) -> &Plan {
        &self.plan
    }
}

impl Operation for Op {
    fn pause_ms(&mut self) -> &mut u64 {
        &mut self.pause_ms
    }
}

impl TopicOperation for Op {
    fn topic(&mut self) -> &mut usize {
        &mut self.topic
    }
}

impl Planned for Plan {
    fn workload(&self) -> Arc<dyn Workload> {
        Arc::new(Produce::new(self.clone()))
    }

    fn topics(&self) -> &[String] {
        &self.topics
    }

    fn operations(&self) -> usize {
        self.producers.iter().map(|each| each.ops.len()).sum()
    }

    fn remove_operations(&mut self, should_remove: &mut dyn FnMut() -> bool) {
        self.producers.iter_mut().for_each(|each| remove_ops(&mut each.ops, |_| should_remove()));
    }

    fn retain_topics(&mut self, kept: &[bool]) {
        self.producers.iter_mut().for_each(|each| remove_topic_ops(&mut each.ops, kept));
        retain(&mut self.topics, kept);
    }

    fn retain_clients(&mut self, keep: &dyn Fn(&str) -> bool) {
        self.producers.retain(|producer| keep(&producer.name()));
    }

    fn numbers(&mut self) -> Vec<Number<'_>> {
        let ops = self.producers.iter_mut().flat_map(|producer| &mut producer.ops);
        let mut numbers = Vec::new();
        for op in ops {
            numbers.push(Number::new(&mut op.pause_ms, 0));
            // Forcing the checksum to 0 needs a body of at least four bytes.
            numbers.extend(op.messages.iter_mut().map(|message| Number::new(&mut message.len, 4)));
        }
        numbers
    }
}

impl Workload for Produce {
    fn clients(&self) -> Vec<String> {
        self.plan.producers.iter().map(ProducerPlan::name).collect()
    }

    fn drive(&self, client: usize, stage: Stage) -> Boxed<'static, ()> {
        let (plan, next) = (self.plan.clone(), self.next.clone());
        Box::pin(async move {
            let mine = &plan.producers[client];
            let name = format!("producer-{}.{}", mine.number, stage.incarnation);
            let client_of_node = stage.client(name);
            produce(&stage, &client_of_node, mine, (&plan.topics, &next[client])).await;
            client_of_node.shutdown().await;
        })
    }

    fn groups(&self) -> Vec<(String, Vec<String>)> {
        Vec::new()
    }

    fn topics(&self) -> Vec<String> {
        self.plan.topics.clone()
    }
}

async fn produce(
    stage: &Stage,
    client: &Client,
    mine: &ProducerPlan,
    (topics, next): (&[String], &AtomicUsize),
) {
    let config = ProducerConfig {
        send_timeout: Duration::from_millis(mine.send_timeout_ms),
        retries_max: mine.retries_max,
        hook: Some(Arc::new(Attempts::new(stage.recorder.clone()))),
        ..ProducerConfig::default()
    };
    let producer = Producer::start(client, "producers", config).expect("the name is valid");
    while let Some(op) = mine.ops.get(next.load(Ordering::Relaxed)) {
        let pause = stage.runtime.clock.sleep(Duration::from_millis(op.pause_ms));
        if let Either::Left(()) = race(stage.quiet.stopped(), pause).await {
            break;
        }
        next.fetch_add(1, Ordering::Relaxed);
        send(&producer, mine.number, op, &topics[op.topic]).await;
    }
    producer.shutdown().await;
}

/// Sends an [`OpKind::Fit`] operation to one of the topic's queues.
async fn send_fitting(producer: &Producer, number: u32, op: &Op, (topic, delta): (&str, i64)) {
    let Ok(queues) = producer.queues(topic).await else { return };
    let Some(queue) = queues.get(op.first as usize % queues.len().max(1)) else { return };
    let make = |at: usize, len: Option<u64>| {
        let plan = &op.messages[at];
        let plan = MessagePlan { len: len.unwrap_or(plan.len), ..plan.clone() };
        let identity = Identity::new(number, op.first + at as u32, 0);
        plan.message(topic, identity)
    };
    sometimes!("a message of a fitting size was sent");
    fit::send(producer, queue, delta, make).await;
}

/// Executes one planned send. The producer's hook records the outcome of each attempt.
async fn send(producer: &Producer, number: u32, op: &Op, topic: &str) {
    if let OpKind::Fit(delta) = op.kind {
        return send_fitting(producer, number, op, (topic, delta)).await;
    }
    let mut messages: Vec<Message> = (op.first..)
        .zip(&op.messages)
        .map(|(first, plan)| plan.message(topic, Identity::new(number, first, 0)))
        .collect();
    sometimes!("a message above a kilobyte was sent", messages.iter().any(|m| m.body.len() > 1024));
    match (op.kind, messages.pop()) {
        (OpKind::Batch, last) => {
            messages.extend(last);
            sometimes!("a batch was sent");
            let _ = producer.send_batch(messages).await;
        }
        (OpKind::Send, Some(message)) => {
            let _ = producer.send(message).await;
        }
        (OpKind::Oneway, Some(message)) => {
            sometimes!("a message went oneway");
            let _ = producer.send_oneway(message).await;
        }
        (OpKind::Fit(_), _) | (_, None) => {}
    }
}

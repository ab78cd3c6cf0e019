//! Producers of delayed messages, with delivery times that range from the past to years ahead.

mod plan;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use hotfire_client::{Client, DelayedQuery, Producer, ProducerConfig, SendResult};
use invariants::history::What;
use invariants::identity::Identity;
use runtime::sync::{Either, race};
use runtime::{Boxed, sometimes};

use crate::attempts::Attempts;
use crate::cluster::ADMIN_ACCOUNT;
use crate::smaller::{Number, Planned, remove_ops, remove_topic_ops, retain};
use crate::stage::{Stage, Workload};
pub use plan::{Knobs, Op, Plan, ProducerPlan, When, plan};

/// The probes of this workload that at least one run must reach.
pub const GOALS: [&str; 4] = [
    "a delayed message was taken",
    "a delayed message was taken back",
    "a message whose time was over was taken",
    "a delay beyond the limit was refused",
];

/// A delay in ms beyond which every broker rejects the message.
const FAR_MS: i64 = 12 * 365 * 24 * 3_600_000;

/// A workload that runs the delayed-message producers of a [`Plan`].
pub struct Delay {
    plan: Arc<Plan>,
    /// The index of each producer's next message. A restarted producer continues after the last
    /// send that it began.
    next: Arc<Vec<AtomicUsize>>,
}

impl Delay {
    /// Creates the workload, positioned at the start of `plan`.
    pub fn new(plan: Plan) -> Self {
        let next = plan.producers.iter().map(|_| AtomicUsize::new(0)).collect();
        Self { plan: Arc::new(plan), next: Arc::new(next) }
    }
}

impl Planned for Plan {
    fn workload(&self) -> Arc<dyn Workload> {
        Arc::new(Delay::new(self.clone()))
    }

    fn topics(&self) -> &[String] {
        &self.topics
    }

    fn operations(&self) -> usize {
        self.producers.iter().map(|producer| producer.ops.len()).sum()
    }

    fn remove_operations(&mut self, should_remove: &mut dyn FnMut() -> bool) {
        self.producers
            .iter_mut()
            .for_each(|producer| remove_ops(&mut producer.ops, |_| should_remove()));
    }

    fn retain_topics(&mut self, kept: &[bool]) {
        self.producers.iter_mut().for_each(|producer| remove_topic_ops(&mut producer.ops, kept));
        retain(&mut self.topics, kept);
    }

    fn retain_clients(&mut self, keep: &dyn Fn(&str) -> bool) {
        self.producers.retain(|producer| keep(&producer.name()));
    }

    fn numbers(&mut self) -> Vec<Number<'_>> {
        let ops = self.producers.iter_mut().flat_map(|producer| &mut producer.ops);
        ops.flat_map(|op| [Number::new(&mut op.pause_ms, 0), Number::new(&mut op.len, 1)]).collect()
    }
}

impl Workload for Delay {
    fn clients(&self) -> Vec<String> {
        self.plan.producers.iter().map(ProducerPlan::name).collect()
    }

    fn drive(&self, client: usize, stage: Stage) -> Boxed<'static, ()> {
        let (plan, next) = (self.plan.clone(), self.next.clone());
        Box::pin(async move {
            let mine = &plan.producers[client];
            let name = format!("producer-{}.{}", mine.number, stage.incarnation);
            let client_of_node = stage.client(name);
            let hook = Some(Arc::new(Attempts::new(stage.recorder.clone())) as _);
            let config = ProducerConfig { hook, ..ProducerConfig::default() };
            let producer =
                Producer::start(&client_of_node, "delayers", config).expect("a valid name");
            let clients = (&client_of_node, &producer);
            run_plan(&stage, clients, mine, (&plan.topics, &next[client])).await;
            producer.shutdown().await;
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

async fn run_plan(
    stage: &Stage,
    (client, producer): (&Client, &Producer),
    mine: &ProducerPlan,
    (topics, next): (&[String], &AtomicUsize),
) {
    let clock = &stage.runtime.clock;
    while let Some(op) = mine.ops.get(next.load(Ordering::Relaxed)) {
        let pause = clock.sleep(Duration::from_millis(op.pause_ms));
        if let Either::Left(()) = race(stage.quiet.stopped(), pause).await {
            break;
        }
        let number = next.fetch_add(1, Ordering::Relaxed) as u32;
        let id = Identity::new(mine.number, number, 0);
        let sent = producer.send(op.message(&topics[op.topic], id, clock.now_ms())).await;
        let taken = sent.is_ok();
        if let (Ok(sent), Some(after_ms)) = (sent, op.recalled_after_ms) {
            race(stage.quiet.stopped(), clock.sleep(Duration::from_millis(after_ms))).await;
            recall(stage, client, id, &sent).await;
        }
        let (is_over, is_far, is_high) = match op.when {
            When::Now => continue,
            When::Level(level) => (false, false, level > 18),
            When::Seconds(s) => (s < 0, s > FAR_MS / 1_000, false),
            When::Millis(ms) | When::At(ms) => (ms < 0, ms > FAR_MS, false),
        };
        sometimes!("a delayed message was taken", taken && !is_over);
        sometimes!("a message whose time was over was taken", taken && is_over);
        sometimes!("a delay beyond the limit was refused", !taken && is_far);
        sometimes!("a delay level above the highest was taken", taken && is_high);
    }
}

/// Recalls a delayed message if it has not been delivered yet.
async fn recall(stage: &Stage, client: &Client, id: Identity, sent: &SendResult) {
    // Skip retried sends, because an earlier attempt may be pending under the same message id.
    if sent.attempts.len() != 1 {
        return;
    }
    let query =
        DelayedQuery { id: Some(sent.message_id.clone()), count_max: 1, ..DelayedQuery::default() };
    // The producer's account may recall a delayed message, but may not list it.
    let admin = stage.credentials.clone().map(|mut credentials| {
        credentials.access_key = ADMIN_ACCOUNT.to_owned();
        Stage { credentials: Some(credentials), ..stage.clone() }.client(format!("cli-{}", id.op))
    });
    let lists = admin.as_ref().unwrap_or(client).delayed(&query).await;
    if let Some(admin) = admin {
        admin.shutdown().await;
    }
    let Ok(lists) = lists else { return };
    let mut waiting = lists.into_iter().flat_map(|(_, list)| list.messages);
    // A pending retry of a delivered message has the same id, but another topic.
    let Some(waiting) = waiting.find(|it| it.topic == sent.queue.topic) else { return };
    stage.recorder.record(What::Recalled { id, is_ok: false });
    let is_ok = client.recall(&waiting.recall_handle).await.is_ok();
    sometimes!("a delayed message was taken back", is_ok);
    if is_ok {
        stage.recorder.record(What::Recalled { id, is_ok });
    }
}

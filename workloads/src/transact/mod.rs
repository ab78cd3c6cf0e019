//! Producers of transactional messages. Local transactions commit, roll back, run slowly, are
//! abandoned, or resolve only after transaction checks. Some also get competing commits or
//! rollbacks.

mod listener;
mod plan;
mod table;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use hotfire_client::{ProducerConfig, TransactionProducer, TransactionState};
use invariants::history::What;
use invariants::identity::Identity;
use runtime::sync::{Either, race};
use runtime::{Boxed, sometimes};

use crate::smaller::{Number, Planned, remove_ops, remove_topic_ops, retain};
use crate::stage::{Stage, Workload};
use listener::Listener;
pub use plan::{End, Knobs, Op, Other, Plan, ProducerPlan, plan};
use table::{HalfMessageHook, TransactionTable};

/// The probes of this workload that at least one run must reach.
pub const GOALS: [&str; 7] = [
    "a half message was committed",
    "a half message was rolled back",
    "a half message was decided before",
    "a producer was asked about its own half message",
    "a producer was asked about another's half message",
    "a producer was asked again and knew",
    "a producer forgot about its half message",
];

/// How long a producer waits before it abandons a local transaction that never completes.
const ABANDON_AFTER: Duration = Duration::from_secs(5);

/// A workload that runs the transactional producer group of a [`Plan`].
pub struct Transact {
    plan: Arc<Plan>,
    /// The index of each producer's next message. A restarted producer continues after the last
    /// send that it began.
    next: Arc<Vec<AtomicUsize>>,
    transactions: Arc<TransactionTable>,
}

impl Transact {
    /// Creates the workload, positioned at the start of `plan`.
    pub fn new(plan: Plan) -> Self {
        let next = plan.producers.iter().map(|_| AtomicUsize::new(0)).collect();
        Self { plan: Arc::new(plan), next: Arc::new(next), transactions: Arc::default() }
    }
}

impl Planned for Plan {
    fn workload(&self) -> Arc<dyn Workload> {
        Arc::new(Transact::new(self.clone()))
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
        let gone: Vec<u32> =
            self.members.iter().copied().filter(|number| !keep(&self.member(*number))).collect();
        self.members.retain(|number| !gone.contains(number));
    }

    fn numbers(&mut self) -> Vec<Number<'_>> {
        self.producers.iter_mut().flat_map(numbers).collect()
    }
}

fn numbers(producer: &mut ProducerPlan) -> Vec<Number<'_>> {
    let mut numbers = vec![Number::new(&mut producer.lingers_ms, 0)];
    for Op { pause_ms, len, takes_ms, others, .. } in &mut producer.ops {
        numbers.extend([Number::new(pause_ms, 0), Number::new(len, 1), Number::new(takes_ms, 0)]);
        numbers.extend(others.iter_mut().map(|other| Number::new(&mut other.after_ms, 0)));
    }
    numbers
}

impl Workload for Transact {
    fn clients(&self) -> Vec<String> {
        let members = self.plan.members.iter().map(|number| self.plan.member(*number));
        self.plan.producers.iter().map(ProducerPlan::name).chain(members).collect()
    }

    fn drive(&self, client: usize, stage: Stage) -> Boxed<'static, ()> {
        let (plan, next, transactions) =
            (self.plan.clone(), self.next.clone(), self.transactions.clone());
        let name = format!("{}.{}", self.clients()[client], stage.incarnation);
        Box::pin(async move {
            let start = |instance_name: String| stage.client(instance_name);
            let (own, other) = (start(name.clone()), start(format!("{name}.other")));
            let hook = HalfMessageHook::new(&stage.recorder, &transactions);
            let config = ProducerConfig { hook: Some(Arc::new(hook)), ..ProducerConfig::default() };
            let clients = [own.clone(), other.clone()];
            let listener =
                Listener::new(&stage, name.clone(), clients, (plan.clone(), transactions));
            let producer =
                TransactionProducer::start(&own, &plan.group, config, Arc::new(listener));
            let producer = producer.expect("the name is valid and new to the client");
            match plan.producers.get(client) {
                Some(mine) => {
                    run_plan(&stage, &producer, mine, (&plan.topics, &next[client])).await;
                    stage.quiet.stopped().await;
                    stage.runtime.clock.sleep(Duration::from_millis(mine.lingers_ms)).await;
                }
                None => {
                    stage.recorder.record(What::Answers { producer: name });
                    stage.leave.stopped().await;
                }
            }
            producer.shutdown().await;
            own.shutdown().await;
            other.shutdown().await;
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
    producer: &TransactionProducer,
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
        let sending = producer.send(op.message(&topics[op.topic], id));
        let sent = if op.end == End::Abandoned {
            match race(sending, clock.sleep(ABANDON_AFTER)).await {
                Either::Left(sent) => sent,
                Either::Right(()) => {
                    sometimes!("a producer forgot about its half message");
                    continue;
                }
            }
        } else {
            sending.await
        };
        let Ok(result) = sent else { continue };
        if result.is_confirmed {
            let attempt = result.half.attempts.last().map_or(0, |attempt| attempt.number);
            let (id, commits) =
                (Identity { attempt, ..id }, result.state == TransactionState::Commit);
            sometimes!("a half message was committed", commits);
            sometimes!("a half message was rolled back", !commits);
            stage.recorder.record(What::Decided { id, commits, is_first: true });
        }
    }
}

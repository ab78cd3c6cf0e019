//! The push consumer workload: groups whose consumers join and leave, a reader that pulls outside
//! any group, and an operator that resets group offsets.

mod plan;
mod reset;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use hotfire_client::{Client, ConsumeFrom, GroupObserver, PullConsumer, PushConfig, PushConsumer};
use invariants::history::What;
use invariants::identity::Identity;
use message::{MessageExt, MessageQueue, QueueOffset, topic};
use runtime::sync::{Mutex, Stop, race};
use runtime::{Boxed, Clock, sometimes};

use crate::listener::Listener;
use crate::reader;
use crate::recorder::Recorder;
use crate::smaller::{Number, Planned, remove_ops, retain};
use crate::stage::{Stage, Workload};
pub use plan::{GroupPlan, Knobs, MemberPlan, Plan, plan};
pub use reset::{MovePlan, OperatorPlan, Where};

/// The maximum time that a broadcast consumer gets to catch up before its final shutdown.
const CATCH_UP_MAX: Duration = Duration::from_secs(60);
/// The interval between progress checks while a broadcast consumer catches up.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The probes of this workload that at least one run must reach.
pub const GOALS: [&str; 8] = [
    "a client was a member of two groups",
    "an operator moved a group that consumed",
    "a message was handed over again",
    "a message was handed over for the last time",
    "a member left and came back",
    "a member of a broadcast went on where it was",
    "a reader found messages",
    "a reader's offset was not in the queue",
];

/// A workload that runs the consumers of a [`Plan`].
pub struct Consume {
    plan: Arc<Plan>,
    /// Whether a subscription has been recorded, indexed by client. A clustering group uses the
    /// flag of its first client; each broadcast consumer uses its own.
    subscribed: Arc<Vec<AtomicBool>>,
    /// The index of the operator's next offset reset.
    next_move: Arc<AtomicUsize>,
}

impl Consume {
    /// Creates the workload, positioned at the start of `plan`.
    pub fn new(plan: Plan) -> Self {
        let members = plan.groups.iter().flat_map(|group| &group.members);
        let subscribed = members.map(|_| AtomicBool::new(false)).collect();
        let (plan, subscribed) = (Arc::new(plan), Arc::new(subscribed));
        Self { plan, subscribed, next_move: Arc::default() }
    }

    /// Returns the plan that the workload runs.
    pub fn plan(&self) -> &Plan {
        &self.plan
    }

    /// Returns the group index and consumer index of each consumer client. The reader and the
    /// operator, if planned, are numbered after these clients.
    fn members(&self) -> Vec<(usize, usize)> {
        let groups = self.plan.groups.iter().enumerate();
        groups.flat_map(|(at, group)| (0..group.members.len()).map(move |of| (at, of))).collect()
    }
}

impl Planned for Plan {
    fn workload(&self) -> Arc<dyn Workload> {
        Arc::new(Consume::new(self.clone()))
    }

    fn topics(&self) -> &[String] {
        &self.topics
    }

    fn operations(&self) -> usize {
        let members = self.groups.iter().flat_map(|group| &group.members);
        let moves = self.operator.iter().map(|operator| operator.moves.len());
        members.map(|member| member.stays.len()).chain(moves).sum()
    }

    fn remove_operations(&mut self, should_remove: &mut dyn FnMut() -> bool) {
        members(&mut self.groups).for_each(|member| member.stays.retain(|_| !should_remove()));
        self.operator
            .iter_mut()
            .for_each(|operator| remove_ops(&mut operator.moves, |_| should_remove()));
    }

    fn retain_topics(&mut self, kept: &[bool]) {
        retain(&mut self.topics, kept);
    }

    fn retain_clients(&mut self, keep: &dyn Fn(&str) -> bool) {
        for group in &mut self.groups {
            let name = group.group.clone();
            group.members.retain(|member| keep(&member.name(&name)));
        }
        // Drop empty groups, because no message can be delivered to them.
        self.groups.retain(|group| !group.members.is_empty());
        self.reader = self.reader.take().filter(|reader| keep(&reader.name));
        self.operator = self.operator.take().filter(|operator| keep(&operator.name));
    }

    fn numbers(&mut self) -> Vec<Number<'_>> {
        let mut numbers = Vec::new();
        for member in members(&mut self.groups) {
            numbers.push(Number::new(&mut member.joins_after_ms, 0));
            numbers.push(Number::new(&mut member.concurrency_max, 1));
            numbers.push(Number::new(&mut member.behaviour.fails_per_thousand, 0));
            numbers.push(Number::new(&mut member.behaviour.takes_ms_max, 0));
            for (stays_ms, away_ms) in &mut member.stays {
                numbers.extend([Number::new(stays_ms, 1), Number::new(away_ms, 1)]);
            }
        }
        if let Some(reader) = &mut self.reader {
            numbers.push(Number::new(&mut reader.hold_ms_max, 0));
            numbers.push(Number::new(&mut reader.jumps_per_thousand, 0));
        }
        let moves = self.operator.iter_mut().flat_map(|operator| &mut operator.moves);
        numbers.extend(moves.map(|one| Number::new(&mut one.pause_ms, 0)));
        numbers
    }
}

fn members(groups: &mut [GroupPlan]) -> impl Iterator<Item = &mut MemberPlan> {
    groups.iter_mut().flat_map(|group| &mut group.members)
}

impl Workload for Consume {
    fn clients(&self) -> Vec<String> {
        let name = |(at, of): (usize, usize)| {
            let group = &self.plan.groups[at];
            group.members[of].name(&group.group)
        };
        let mut names: Vec<String> = self.members().into_iter().map(name).collect();
        names.extend(self.plan.reader.iter().map(|reader| reader.name.clone()));
        names.extend(self.plan.operator.iter().map(|operator| operator.name.clone()));
        names
    }

    fn drive(&self, client: usize, stage: Stage) -> Boxed<'static, ()> {
        let (plan, subscribed) = (self.plan.clone(), self.subscribed.clone());
        match self.members().get(client).copied() {
            Some((at, of)) => Box::pin(async move {
                let group = &plan.groups[at];
                // The group starts at the first offset of each queue, so it must receive every
                // message from now on.
                let noted = if group.broadcast { client } else { client - of };
                if !group.late && !subscribed[noted].swap(true, Ordering::Relaxed) {
                    for (name, topic) in
                        group.names().flat_map(|name| plan.topics.iter().map(move |at| (name, at)))
                    {
                        stage.recorder.record(What::Subscribed {
                            group: group.history_name(name, &group.members[of]),
                            topic: topic.clone(),
                            tags: group.tags.clone(),
                        });
                    }
                }
                run_consumer(&stage, &plan.topics, group, of).await;
            }),
            None => {
                let (is_reader, next) = (client == self.members().len(), self.next_move.clone());
                Box::pin(async move {
                    match (&plan.reader, &plan.operator) {
                        (Some(reader), _) if is_reader => {
                            reader::read(&stage, reader, &plan.topics).await;
                        }
                        (_, Some(operator)) => reset::operate(&stage, operator, &next).await,
                        _ => unreachable!("every client index refers to a planned client"),
                    }
                })
            }
        }
    }

    fn groups(&self) -> Vec<(String, Vec<String>)> {
        let mut all = Vec::new();
        // Brokers do not track the offsets of broadcast consumers, so `catch_up` waits for those
        // instead.
        for group in self.plan.groups.iter().filter(|group| !group.broadcast) {
            for name in group.names() {
                let retries = group.sends_back().then(|| topic::retry(name));
                let topics = self.plan.topics.iter().cloned().chain(retries).collect();
                all.push((name.clone(), topics));
            }
        }
        all
    }

    fn topics(&self) -> Vec<String> {
        Vec::new()
    }
}

/// Runs one consumer. It repeatedly leaves the group gracefully and rejoins until sending stops,
/// and then stays until all groups have drained.
async fn run_consumer(stage: &Stage, topics: &[String], group: &GroupPlan, of: usize) {
    let (plan, clock) = (&group.members[of], &stage.runtime.clock);
    // A consumer that restarts after a kill skips the initial join delay.
    if stage.incarnation == 0 {
        pause(clock, plan.joins_after_ms, &stage.quiet).await;
    }
    for (life, (stays_ms, away_ms)) in plan.stays.iter().enumerate() {
        if stage.quiet.is_stopped() {
            break;
        }
        let staying = pause(clock, *stays_ms, &stage.quiet);
        member(stage, topics, group, (of, life), staying).await;
        pause(clock, *away_ms, &stage.quiet).await;
        sometimes!("a member left and came back");
    }
    let staying = stage.leave.stopped();
    member(stage, topics, group, (of, plan.stays.len()), staying).await;
}

async fn pause(clock: &Clock, ms: u64, quiet: &Stop) {
    race(quiet.stopped(), clock.sleep(Duration::from_millis(ms))).await;
}

/// Consumes until `staying` completes, then shuts down gracefully.
async fn member(
    stage: &Stage,
    topics: &[String],
    group: &GroupPlan,
    (of, life): (usize, usize),
    staying: impl Future<Output = ()>,
) {
    let plan = &group.members[of];
    let number = plan.number;
    let name = format!("{}-member-{number}.{}.{life}", group.group, stage.incarnation);
    // A broadcast consumer stores its offsets under its client name, so that name must be stable
    // across restarts.
    let client = stage.client(match group.broadcast {
        true => plan.name(&group.group),
        false => name.clone(),
    });
    let watcher = |of: &String| {
        Arc::new(RecordingObserver {
            recorder: stage.recorder.clone(),
            group: group.history_name(of, plan),
            consumer: name.clone(),
            written: group.broadcast.then(Mutex::default),
        })
    };
    let watchers: Vec<Arc<RecordingObserver>> = group.names().map(watcher).collect();
    let join = |(of, watcher): (&String, &Arc<RecordingObserver>)| {
        if group.late {
            stage.recorder.record(What::JoinedLate {
                group: watcher.group.clone(),
                consumer: name.clone(),
                tags: group.wants(plan),
            });
        }
        let config = PushConfig {
            from: if group.late { ConsumeFrom::Last } else { ConsumeFrom::First },
            from_is_exact: group.late,
            concurrency_max: plan.concurrency_max as usize,
            hand_back: group.sends_back(),
            orderly: group.orderly,
            broadcast: group.broadcast,
            observer: Some(watcher.clone()),
            ..PushConfig::new(of.clone())
        };
        let wants = topics.iter().map(|topic| group.subscription(topic, plan)).collect();
        let listener = Listener::new(stage, &watcher.group, &name, &plan.behaviour);
        let listener = listener.in_order(group.orderly);
        let consumer = PushConsumer::start(&client, config, wants, Arc::new(listener));
        consumer.expect("the name is valid and new to the client")
    };
    let consumers: Vec<PushConsumer> = group.names().zip(&watchers).map(join).collect();
    sometimes!("a client was a member of two groups", consumers.len() > 1);
    staying.await;
    if group.broadcast && stage.leave.is_stopped() {
        // The consumers' cached routes can lack a broker that has just restarted.
        let observer = stage.client(format!("{name}-catching-up"));
        let catching_up = catch_up(&stage.runtime.clock, &observer, topics, &watchers);
        // On timeout, the invariants report the messages that the consumer has not received.
        let _ = stage.runtime.clock.timeout(CATCH_UP_MAX, catching_up).await;
        observer.shutdown().await;
    }
    for consumer in consumers {
        consumer.shutdown().await;
    }
    client.shutdown().await;
}

/// Waits until the broadcast consumers have persisted the end offset of every queue.
async fn catch_up(
    clock: &Clock,
    client: &Client,
    topics: &[String],
    watchers: &[Arc<RecordingObserver>],
) {
    let puller = PullConsumer::new(client, "catching-up").expect("the name is valid");
    for topic in topics {
        for queue in puller.queues(topic).await.unwrap_or_default() {
            while let Ok(max) = puller.max_offset(&queue).await
                && watchers.iter().any(|watcher| !watcher.has_written(&queue, max))
            {
                clock.sleep(POLL_INTERVAL).await;
            }
        }
    }
}

/// Records the queue assignments, start offsets and offset commits of one consumer.
struct RecordingObserver {
    recorder: Recorder,
    group: String,
    consumer: String,
    /// The offsets that a broadcast consumer has persisted locally. `None` in clustering mode.
    written: Option<Mutex<BTreeMap<MessageQueue, QueueOffset>>>,
}

impl RecordingObserver {
    fn has_written(&self, queue: &MessageQueue, max: QueueOffset) -> bool {
        let Some(written) = &self.written else { return true };
        let written = written.lock();
        max == QueueOffset(0) || written.get(queue).is_some_and(|offset| *offset >= max)
    }
}

impl GroupObserver for RecordingObserver {
    fn rebalanced(&self, queues: &[MessageQueue]) {
        let (group, consumer) = (self.group.clone(), self.consumer.clone());
        self.recorder.record(What::Rebalanced { group, consumer, queues: queues.to_vec() });
    }

    fn begins(&self, queue: &MessageQueue, to: QueueOffset) {
        let (group, consumer) = (self.group.clone(), self.consumer.clone());
        let goes_on = self.written.is_some() && to > QueueOffset(0);
        sometimes!("a member of a broadcast went on where it was", goes_on);
        self.recorder.record(What::Rewound { group, consumer, queue: queue.clone(), to });
    }

    fn handed_back(&self, queue: &MessageQueue, message: &MessageExt) {
        let Some(id) = Identity::of(&message.message) else { return };
        let (group, queue, offset) = (self.group.clone(), queue.clone(), message.queue_offset);
        self.recorder.record(What::HandedBack { group, queue, offset, id });
    }

    fn committed(&self, queue: &MessageQueue, offset: QueueOffset) {
        let (group, queue) = (self.group.clone(), queue.clone());
        let Some(written) = &self.written else {
            return self.recorder.record(What::Committed { group, queue, offset });
        };
        written.lock().insert(queue.clone(), offset);
        self.recorder.record(What::WrittenDown { group, queue, offset });
    }
}

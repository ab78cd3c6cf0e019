//! Clients that send messages with keys and query them by key, both during the run and after all
//! groups have drained.
//!
//! Some keys have colliding hashes: strings with equal Java hash codes, and several whose hash is
//! `i32::MIN`, which has no absolute value.
//!
//! Each user draws from its own random stream. Each operation draws its delay, topic, type and key,
//! in that order.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use hotfire_client::{Client, KeyQuery, Producer, ProducerConfig};
use invariants::history::{Queried, Seen, What};
use invariants::identity::Identity;
use message::{Message, PhysicalOffset, java_hash};
use runtime::sync::{Either, Mutex, race};
use runtime::{Boxed, Rng, sometimes};
use serde::{Deserialize, Serialize};

use crate::attempts::Attempts;
use crate::scenario::Span;
use crate::smaller::{
    Number, Operation, Planned, TopicOperation, remove_ops, remove_topic_ops, retain,
};
use crate::stage::{Stage, Workload};

/// The probes of this workload that at least one run must reach.
pub const GOALS: [&str; 2] = ["a key found several messages", "keys of one hash were asked for"];

/// The maximum number of keys that a user queries at the end of the run, newest first.
const LAST_KEYS_MAX: usize = 60;
/// The maximum number of messages that one query returns.
const COUNT_MAX: u32 = 32;

/// The parameters from which a plan is drawn.
#[derive(Clone, Debug)]
pub struct Knobs {
    /// The number of the first user. Message identities must be unique within a run.
    pub first: u32,
    /// The number of users.
    pub users: Span,
    /// The number of sends and queries that each user performs.
    pub operations: Span,
    /// The topics to send to.
    pub topics: Vec<String>,
    /// The approximate duration of the traffic.
    pub lasts_ms: u64,
}

/// One planned send or query by key.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Op {
    /// The delay before the operation.
    pub pause_ms: u64,
    /// An index into the plan's topics.
    pub topic: usize,
    /// True to send a message with the key, false to query the key.
    pub sends: bool,
    /// The message key.
    pub key: String,
}

/// The plan of one client that sends and queries messages by key.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct User {
    /// The producer number that appears in the user's message identities.
    pub number: u32,
    /// The operations, in execution order.
    pub ops: Vec<Op>,
}

impl User {
    /// Returns the name of the user's node.
    pub fn name(&self) -> String {
        format!("user-{}", self.number)
    }
}

/// The planned users of one workload.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// The topics to send to.
    pub topics: Vec<String>,
    /// The plan of each user.
    pub users: Vec<User>,
}

/// Draws a plan from `rng` within the limits of `knobs`.
pub fn plan(rng: &Rng, knobs: &Knobs) -> Plan {
    let count = knobs.users.draw(rng) as u32;
    let user = |number: u32| {
        let rng = rng.stream(&format!("user/{number}"));
        let count = knobs.operations.draw(&rng);
        let mean_ms = knobs.lasts_ms / count.max(1);
        User { number, ops: (0..count).map(|_| plan_op(&rng, mean_ms, &knobs.topics)).collect() }
    };
    let users = (knobs.first..knobs.first + count).map(user).collect();
    Plan { topics: knobs.topics.clone(), users }
}

fn plan_op(rng: &Rng, mean_ms: u64, topics: &[String]) -> Op {
    let pause_ms = if rng.chance(0.4) { rng.below(5) } else { rng.below(3 * mean_ms + 1) };
    let topic = rng.below(topics.len() as u64) as usize;
    let sends = rng.chance(0.7);
    let of_one_hash = ["Aa", "BB", "AaAa", "BBBB", "AaBB"];
    let key = match rng.below(4) {
        0 => of_one_hash[rng.below(5) as usize].to_owned(),
        1 => word(&format!("{}#", topics[topic]), i32::MIN, rng.below(6)),
        _ => format!("order-{}", rng.below(40)),
    };
    Op { pause_ms, topic, sends, key }
}

/// Returns the `nth` suffix (0 to 5) for which `prefix` plus the suffix has the Java hash code
/// `hash`. The suffix is a seven-digit number in base 31, because Java hashes a string as a base-31
/// number.
fn word(prefix: &str, hash: i32, nth: u64) -> String {
    const DIGITS: u32 = 7;
    let zeros = java_hash(&format!("{prefix}{}", "0".repeat(DIGITS as usize)));
    let mut rest = u64::from(hash.wrapping_sub(zeros).cast_unsigned()) + (nth << 32);
    let mut digits: Vec<u8> = Vec::new();
    for _ in 0..DIGITS {
        digits.push(b'0' + (rest % 31) as u8);
        rest /= 31;
    }
    digits.reverse();
    String::from_utf8(digits).expect("the digits are ASCII characters")
}

/// The keys that a user can query: topic index, key, and whether it is a unique key.
type Keys = Mutex<Vec<(usize, String, bool)>>;

/// A workload that runs the users of a [`Plan`].
pub struct Lookup {
    plan: Arc<Plan>,
    /// The index of each user's next operation. A restarted user continues after the last operation
    /// that it began.
    next: Arc<Vec<AtomicUsize>>,
    /// The keys that each user has sent.
    keys: Arc<Vec<Keys>>,
}

impl Lookup {
    /// Creates the workload, positioned at the start of `plan`.
    pub fn new(plan: Plan) -> Self {
        let next = plan.users.iter().map(|_| AtomicUsize::new(0)).collect();
        let keys = plan.users.iter().map(|_| Mutex::default()).collect();
        Self { plan: Arc::new(plan), next: Arc::new(next), keys: Arc::new(keys) }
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
        Arc::new(Lookup::new(self.clone()))
    }

    fn topics(&self) -> &[String] {
        &self.topics
    }

    fn operations(&self) -> usize {
        self.users.iter().map(|user| user.ops.len()).sum()
    }

    fn remove_operations(&mut self, should_remove: &mut dyn FnMut() -> bool) {
        self.users.iter_mut().for_each(|user| remove_ops(&mut user.ops, |_| should_remove()));
    }

    fn retain_topics(&mut self, kept: &[bool]) {
        self.users.iter_mut().for_each(|user| remove_topic_ops(&mut user.ops, kept));
        retain(&mut self.topics, kept);
    }

    fn retain_clients(&mut self, keep: &dyn Fn(&str) -> bool) {
        self.users.retain(|user| keep(&user.name()));
    }

    fn numbers(&mut self) -> Vec<Number<'_>> {
        let ops = self.users.iter_mut().flat_map(|user| &mut user.ops);
        ops.map(|op| Number::new(&mut op.pause_ms, 0)).collect()
    }
}

impl Workload for Lookup {
    fn clients(&self) -> Vec<String> {
        self.plan.users.iter().map(User::name).collect()
    }

    fn drive(&self, client: usize, stage: Stage) -> Boxed<'static, ()> {
        let (plan, next, keys) = (self.plan.clone(), self.next.clone(), self.keys.clone());
        Box::pin(async move {
            let user = &plan.users[client];
            let name = format!("user-{}.{}", user.number, stage.incarnation);
            let client_of_node = stage.client(name);
            let hook = Some(Arc::new(Attempts::new(stage.recorder.clone())) as _);
            let config = ProducerConfig { hook, ..ProducerConfig::default() };
            let producer = Producer::start(&client_of_node, "users", config).expect("a valid name");
            let at_work = Session {
                stage: &stage,
                client: &client_of_node,
                producer: &producer,
                topics: &plan.topics,
                keys: &keys[client],
            };
            at_work.run_plan(user, &next[client]).await;
            stage.leave.stopped().await;
            at_work.query_all_keys().await;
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

struct Session<'a> {
    stage: &'a Stage,
    client: &'a Client,
    producer: &'a Producer,
    topics: &'a [String],
    keys: &'a Keys,
}

impl Session<'_> {
    async fn run_plan(&self, user: &User, next: &AtomicUsize) {
        while let Some(op) = user.ops.get(next.load(Ordering::Relaxed)) {
            let pause = self.stage.runtime.clock.sleep(Duration::from_millis(op.pause_ms));
            if let Either::Left(()) = race(self.stage.quiet.stopped(), pause).await {
                break;
            }
            let number = next.fetch_add(1, Ordering::Relaxed) as u32;
            if op.sends {
                self.send(op, Identity::new(user.number, number, 0)).await;
            } else {
                self.ask(op.topic, &op.key, false).await;
            }
        }
    }

    async fn send(&self, op: &Op, id: Identity) {
        let all = [&op.key, "all"].join(" ");
        let message = id.stamp(Message::new(&self.topics[op.topic], "kept").with_keys(&all));
        // Remember the key before sending, because the message may be stored even if the response
        // is lost.
        self.remember(op.topic, op.key.clone(), false);
        if let Ok(sent) = self.producer.send(message).await {
            self.remember(op.topic, sent.message_id, true);
        }
    }

    fn remember(&self, topic: usize, key: String, is_unique: bool) {
        let mut keys = self.keys.lock();
        let known = (topic, key, is_unique);
        if !keys.contains(&known) {
            keys.push(known);
        }
    }

    async fn query_all_keys(&self) {
        let keys = self.keys.lock().clone();
        for (topic, key, is_unique) in keys.iter().rev().take(LAST_KEYS_MAX) {
            self.ask(*topic, key, *is_unique).await;
        }
    }

    /// Queries `key` on every broker that hosts the topic and records each response.
    async fn ask(&self, topic: usize, key: &str, is_unique: bool) {
        let topic = &self.topics[topic];
        let Ok(queues) = self.producer.queues(topic).await else { return };
        let mut names: Vec<String> = queues.into_iter().map(|queue| queue.broker_name).collect();
        // A write name (`NAME#1`) is an alias of `NAME` and returns the same messages.
        names.retain(|name| !name.contains('#'));
        names.dedup();
        let query = KeyQuery {
            topic: topic.clone(),
            key: key.to_owned(),
            is_unique,
            count_max: COUNT_MAX,
            // The Java client derives the start from the ID, so a producer's clock can put the start
            // after the store time. The broker must find the message regardless.
            begin_ms: if is_unique { self.stage.runtime.clock.now_ms() + 86_400_000 } else { 0 },
            end_ms: i64::MAX as u64,
        };
        for broker_name in names {
            let started_ms = self.stage.recorder.now_ms();
            // Ignore a failed query. Later queries go to this broker again.
            let asked = self.client.query_message_at(&broker_name, &query).await;
            let Ok(answer) = asked else { continue };
            sometimes!("a key found several messages", answer.messages.len() > 1);
            sometimes!("keys of one hash were asked for", key == "Aa" || key == "BB");
            let (topic, key, count_max) = (topic.clone(), key.to_owned(), COUNT_MAX as usize);
            let seen = answer.messages.iter().map(|at| Seen::new(&broker_name, at)).collect();
            let strangers = answer.strangers;
            self.stage.recorder.record(What::Queried(Queried {
                started_ms,
                broker_name,
                topic,
                key,
                count_max,
                seen,
                strangers,
                indexed_to: (!answer.messages.is_empty())
                    .then_some(PhysicalOffset(answer.index_physical)),
            }));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn generated_suffixes_have_the_same_hash() {
        let words: BTreeSet<String> = (0..6).map(|nth| word("Topic#", i32::MIN, nth)).collect();
        assert_eq!(words.len(), 6);
        for word in words {
            assert_eq!(java_hash(&format!("Topic#{word}")), i32::MIN, "{word}");
            assert!(!word.contains(' '));
        }
        assert_eq!(java_hash("Aa"), java_hash("BB"));
    }

    #[test]
    fn plan_is_deterministic_and_round_trips_through_toml() {
        let (users, operations) = (Span { low: 1, high: 3 }, Span { low: 10, high: 20 });
        let topics = vec!["A".to_owned(), "B".to_owned()];
        let knobs = Knobs { first: 7, users, operations, topics, lasts_ms: 60_000 };
        let drawn = plan(&Rng::from_seed([1; 32]), &knobs);
        assert_eq!(drawn, plan(&Rng::from_seed([1; 32]), &knobs));
        assert_ne!(drawn, plan(&Rng::from_seed([2; 32]), &knobs));
        let text = toml::to_string(&drawn).expect("a plan is plain data");
        assert_eq!(toml::from_str::<Plan>(&text).expect("a serialized plan parses"), drawn);
    }
}

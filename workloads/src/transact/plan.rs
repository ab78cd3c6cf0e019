//! The plan of the transactional-message workload.
//!
//! The numbers of sending and non-sending producers are drawn first. Each sending producer then
//! draws from its own random stream. Each message draws its delay, topic, tag, length, local
//! transaction and competing decisions, in that order.

use invariants::identity::Identity;
use message::{Message, property};
use runtime::Rng;
use serde::{Deserialize, Serialize};

use crate::body;
use crate::produce::TAGS;
use crate::scenario::Span;
use crate::smaller::{Operation, TopicOperation};

/// The parameters from which a plan is drawn.
#[derive(Clone, Debug)]
pub struct Knobs {
    /// The number of the first producer. Message identities must be unique within a run.
    pub first: u32,
    /// The number of sending producers.
    pub producers: Span,
    /// The number of messages that each producer sends.
    pub messages: Span,
    /// The number of additional producers in the group that only respond to transaction checks.
    pub members: Span,
    /// The topics to send to.
    pub topics: Vec<String>,
    /// The approximate duration of the traffic.
    pub lasts_ms: u64,
}

/// The plan of one transactional producer group.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// The topics to send to.
    pub topics: Vec<String>,
    /// The name of the producer group.
    pub group: String,
    /// The numbers of the producers that send nothing and only respond to transaction checks.
    pub members: Vec<u32>,
    /// The plans of the sending producers.
    pub producers: Vec<ProducerPlan>,
}

impl Plan {
    /// Returns the node name of a non-sending producer. In each group, one of these producers stays
    /// alive until the end of the run.
    pub(super) fn member(&self, number: u32) -> String {
        format!("{}-member-{number}", self.group)
    }

    /// Returns the planned operation that `id` belongs to.
    pub(super) fn op(&self, id: Identity) -> Option<&Op> {
        let producer = self.producers.iter().find(|producer| producer.number == id.producer)?;
        producer.ops.get(id.op as usize)
    }
}

/// The plan of one transactional producer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ProducerPlan {
    /// The producer number that appears in message identities.
    pub number: u32,
    /// How long the producer stays connected after sending stops, to receive checks for its pending
    /// transactions.
    pub lingers_ms: u64,
    /// The messages, in send order.
    pub ops: Vec<Op>,
}

impl ProducerPlan {
    /// Returns the name of the producer's node.
    pub fn name(&self) -> String {
        format!("producer-{}", self.number)
    }
}

/// One planned message and its local transaction.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Op {
    /// The delay before the send.
    pub pause_ms: u64,
    /// An index into the plan's topics.
    pub topic: usize,
    /// The message tag.
    pub tag: Option<String>,
    /// The body length in bytes.
    pub len: u64,
    /// The seed from which the body is generated.
    pub fill: u64,
    /// The duration of the local transaction.
    pub takes_ms: u64,
    /// `CHECK_IMMUNITY_TIME_IN_SECONDS`, if the message has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub immunity_s: Option<u64>,
    /// The delivery delay after the commit, or `None` for immediate delivery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay_ms: Option<u64>,
    /// The outcome of the local transaction.
    pub end: End,
    /// The competing commits and rollbacks to send for this message.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub others: Vec<Other>,
}

/// The planned outcome of a local transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum End {
    /// The transaction commits.
    Commit,
    /// The transaction rolls back.
    RollBack,
    /// The outcome is unknown until this many transaction checks have arrived. Then the transaction
    /// commits.
    CommitAtCheck(u32),
    /// The outcome is unknown until this many transaction checks have arrived. Then the transaction
    /// rolls back.
    RollBackAtCheck(u32),
    /// The outcome stays unknown forever.
    Never,
    /// The producer abandons the transaction while it is still running.
    Abandoned,
}

/// A commit or rollback that competes with the producer's own decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Other {
    /// The delay after the local transaction ends. With 0, both decisions are sent at the same
    /// time.
    pub after_ms: u64,
    /// True for a commit, false for a rollback.
    pub commits: bool,
    /// Whether the request uses a different connection than the producer's.
    pub elsewhere: bool,
}

impl Op {
    /// Builds the message and stamps it with `id`.
    pub(super) fn message(&self, topic: &str, id: Identity) -> Message {
        let mut message = id.stamp(Message::new(topic, body::of(self.len, self.fill)));
        if let Some(tag) = &self.tag {
            message = message.with_tags(tag);
        }
        if let Some(seconds) = self.immunity_s {
            message = message
                .with_property(property::CHECK_IMMUNITY_TIME_IN_SECONDS, seconds.to_string());
        }
        match self.delay_ms {
            Some(ms) => message.with_property(property::TIMER_DELAY_MS, ms.to_string()),
            None => message,
        }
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

/// Draws a plan from `rng` within the limits of `knobs`.
pub fn plan(rng: &Rng, knobs: &Knobs) -> Plan {
    let first = knobs.first;
    let count = knobs.producers.draw(rng) as u32;
    let members = (0..knobs.members.draw(rng) as u32).collect();
    let producer = |number: u32| {
        let rng = rng.stream(&format!("producer/{number}"));
        let messages = knobs.messages.draw(&rng);
        let mean_ms = knobs.lasts_ms / messages.max(1);
        let ops = (0..messages).map(|_| plan_op(&rng, mean_ms, knobs)).collect();
        let lingers_ms = if rng.chance(0.5) { rng.below(240_000) } else { 0 };
        ProducerPlan { number, ops, lingers_ms }
    };
    let producers = (first..first + count).map(producer).collect();
    Plan { topics: knobs.topics.clone(), group: format!("transactors-{first}"), members, producers }
}

fn plan_op(rng: &Rng, mean_ms: u64, knobs: &Knobs) -> Op {
    // Half of the messages are sent in bursts, so that several are stored in the same millisecond.
    let pause_ms = if rng.chance(0.5) { rng.below(5) } else { rng.below(4 * mean_ms + 1) };
    let topic = rng.below(knobs.topics.len() as u64) as usize;
    let tag = rng.chance(0.7).then(|| TAGS[rng.below(TAGS.len() as u64) as usize].to_owned());
    let len = 1 + if rng.chance(0.9) { rng.below(200) } else { rng.below(6_000) };
    let fill = rng.next_u64();
    // Some local transactions outlast the broker's delay before the first transaction check.
    let scale = [1, 100, 9_000][rng.below(3) as usize];
    let takes_ms = rng.below(scale);
    let immunity_s = rng.chance(0.2).then(|| rng.below(12));
    let delay_ms = rng.chance(0.1).then(|| rng.below(10_000));
    let end = plan_end(rng);
    let others = if rng.chance(0.3) { 1 + rng.below(2) } else { 0 };
    let mut others: Vec<Other> = (0..others).map(|_| plan_other(rng)).collect();
    // A repetition that arrives before the first decision is durable must wait for that decision.
    if matches!(end, End::Commit | End::RollBack) && rng.chance(0.4) {
        let (after_ms, commits) = (rng.below(3), end == End::Commit);
        others.push(Other { after_ms, commits, elsewhere: rng.chance(0.7) });
    }
    Op { pause_ms, topic, tag, len, fill, takes_ms, immunity_s, delay_ms, end, others }
}

fn plan_end(rng: &Rng) -> End {
    let checks = |rng: &Rng| 1 + rng.below([1, 4, 16][rng.below(3) as usize]) as u32;
    match rng.below(100) {
        0..45 => End::Commit,
        45..65 => End::RollBack,
        65..77 => End::CommitAtCheck(checks(rng)),
        77..85 => End::RollBackAtCheck(checks(rng)),
        85..92 => End::Never,
        _ => End::Abandoned,
    }
}

fn plan_other(rng: &Rng) -> Other {
    let scale = [1, 50, 20_000][rng.below(3) as usize];
    Other { after_ms: rng.below(scale), commits: rng.chance(0.5), elsewhere: rng.chance(0.5) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drawn(seed: u8) -> Plan {
        let (producers, members) = (Span { low: 1, high: 3 }, Span { low: 1, high: 2 });
        let (messages, topics) = (Span { low: 100, high: 200 }, vec!["A".into(), "B".into()]);
        let knobs = Knobs { first: 7, producers, messages, members, topics, lasts_ms: 60_000 };
        plan(&Rng::from_seed([seed; 32]), &knobs)
    }

    #[test]
    fn plan_is_deterministic_and_round_trips_through_toml() {
        assert_eq!(drawn(1), drawn(1));
        assert_ne!(drawn(1), drawn(2));
        let text = toml::to_string(&drawn(1)).expect("a plan is plain data");
        assert_eq!(toml::from_str::<Plan>(&text).expect("a serialized plan parses"), drawn(1));
    }

    #[test]
    fn message_carries_its_check_immunity_and_delay() {
        let mut op = drawn(1).producers[0].ops[0].clone();
        (op.immunity_s, op.delay_ms) = (Some(7), Some(9));
        let message = op.message("t", Identity::new(7, 0, 0));
        let property = |name| message.properties.get(name).and_then(|text| text.parse().ok());
        assert_eq!(property("CHECK_IMMUNITY_TIME_IN_SECONDS"), op.immunity_s);
        assert_eq!(property("TIMER_DELAY_MS"), op.delay_ms);
    }
}

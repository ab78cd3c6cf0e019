//! The plan of the producer workload.
//!
//! Each producer draws from its own random stream, starting with its timeout and retry limit. Each
//! operation then draws its delay, kind and topic, and each message's body, tag, keys and flag.

use invariants::identity::Identity;
use message::{Message, property};
use runtime::Rng;
use serde::{Deserialize, Serialize};

use crate::body;
use crate::scenario::Span;

/// The tags that messages can have. The last two have the same hash.
pub const TAGS: [&str; 4] = ["TagA", "TagB", "Aa", "BB"];

/// The number of messages in a batch.
const BATCH: Span = Span { low: 2, high: 10 };

/// The parameters from which a plan is drawn.
#[derive(Clone, Debug)]
pub struct Knobs {
    /// The number of the first producer. Message identities must be unique within a run.
    pub first: u32,
    /// The number of producers.
    pub producers: Span,
    /// The number of messages that each producer sends.
    pub messages: Span,
    /// The body length in bytes.
    pub body: Span,
    /// The topics to send to.
    pub topics: Vec<String>,
    /// The approximate duration of the traffic.
    pub lasts_ms: u64,
    /// Whether some messages exercise edge cases; see [`OpKind::Fit`] and [`MessagePlan`].
    pub odd: bool,
}

/// The planned producers of one workload.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// The topics to send to.
    pub topics: Vec<String>,
    /// The plan of each producer.
    pub producers: Vec<ProducerPlan>,
}

/// The plan of one producer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ProducerPlan {
    /// The producer number that appears in message identities.
    pub number: u32,
    /// The timeout of one send, including all its attempts.
    pub send_timeout_ms: u64,
    /// The maximum number of retries after the first attempt.
    pub retries_max: u32,
    /// The sends, in execution order.
    pub ops: Vec<Op>,
}

/// One planned send call.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Op {
    /// The delay before the send.
    pub pause_ms: u64,
    /// The send method.
    pub kind: OpKind,
    /// An index into the plan's topics.
    pub topic: usize,
    /// The identity number of the first message. The other messages are numbered consecutively.
    pub first: u32,
    /// The messages to send: a single message, or all messages of a batch.
    pub messages: Vec<MessagePlan>,
}

/// The method with which messages are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OpKind {
    /// A single message, sent synchronously.
    Send,
    /// Several messages in one batch.
    Batch,
    /// A single message, sent without waiting for a response.
    Oneway,
    /// Two messages whose responses reveal the end of the broker's log, then a third that
    /// overshoots the space left in the segment by this many bytes. With 0, the third message fits
    /// exactly.
    Fit(i64),
}

/// One planned message.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MessagePlan {
    /// The body length in bytes.
    pub len: u64,
    /// The seed from which the body is generated.
    pub fill: u64,
    /// The message tag.
    pub tag: Option<String>,
    /// The message keys, separated by spaces.
    pub keys: Option<String>,
    /// The application-defined flag.
    pub flag: i32,
    /// Whether the message sets `WAIT=false`, so that the response does not wait for the flush.
    #[serde(default)]
    pub hasty: bool,
    /// Whether the body is adjusted to have a checksum of 0.
    #[serde(default)]
    pub checksum_0: bool,
}

/// Draws a plan from `rng` within the limits of `knobs`.
pub fn plan(rng: &Rng, knobs: &Knobs) -> Plan {
    let count = knobs.producers.draw(rng) as u32;
    let producers = (knobs.first..knobs.first + count)
        .map(|number| plan_producer(&rng.stream(&format!("producer/{number}")), number, knobs))
        .collect();
    Plan { topics: knobs.topics.clone(), producers }
}

fn plan_producer(rng: &Rng, number: u32, knobs: &Knobs) -> ProducerPlan {
    let send_timeout_ms = Span { low: 1_000, high: 5_000 }.draw(rng);
    let retries_max = rng.below(3) as u32;
    let messages = knobs.messages.draw(rng);
    // An operation sends 1.8 messages on average.
    let mean_ms = knobs.lasts_ms * 9 / 5 / messages.max(1);
    let (mut ops, mut sent) = (Vec::new(), 0);
    // Edge cases use a separate random stream, so that they do not shift the other draws.
    let odd = knobs.odd.then(|| rng.stream("odd"));
    while u64::from(sent) < messages {
        let mut op = plan_op(rng, sent, mean_ms, knobs);
        if let Some(odd) = &odd {
            make_odd(odd, &mut op);
        }
        sent += op.messages.len() as u32;
        ops.push(op);
    }
    ProducerPlan { number, send_timeout_ms, retries_max, ops }
}

fn plan_op(rng: &Rng, first: u32, mean_ms: u64, knobs: &Knobs) -> Op {
    // Half of the sends arrive in bursts, so that several appends share one lock and one flush.
    let pause_ms = if rng.chance(0.5) { rng.below(5) } else { rng.below(4 * mean_ms + 1) };
    let (kind, count) = match rng.below(100) {
        0..16 => (OpKind::Batch, BATCH.draw(rng)),
        16..22 => (OpKind::Oneway, 1),
        _ => (OpKind::Send, 1),
    };
    let topic = rng.below(knobs.topics.len() as u64) as usize;
    let messages = (0..count).map(|at| plan_message(rng, first + at as u32, knobs)).collect();
    Op { pause_ms, kind, topic, first, messages }
}

fn plan_message(rng: &Rng, number: u32, knobs: &Knobs) -> MessagePlan {
    let Span { low, high } = knobs.body;
    let small = Span { low, high: high.min(low + 100) };
    let len = if rng.chance(0.7) { small } else { knobs.body }.draw(rng);
    let fill = rng.next_u64();
    let tag = rng.chance(0.7).then(|| TAGS[rng.below(TAGS.len() as u64) as usize].to_owned());
    let keys = rng.chance(0.3).then(|| format!("key{number} common"));
    let flag = if rng.chance(0.1) { rng.next_u64() as i32 } else { 0 };
    MessagePlan { len, fill, tag, keys, flag, hasty: false, checksum_0: false }
}

/// Randomly turns `op` into an edge case, or leaves it unchanged.
fn make_odd(rng: &Rng, op: &mut Op) {
    let (kind, amount) = (rng.below(100), rng.below(3) as i64 - 1);
    match (kind, op.kind) {
        (0..10, OpKind::Send) => {
            let small = |plan: &MessagePlan| MessagePlan {
                len: 1 + plan.len % 100,
                tag: None,
                keys: None,
                flag: 0,
                ..plan.clone()
            };
            op.messages = vec![small(&op.messages[0]); 3];
            op.kind = OpKind::Fit(amount);
        }
        (10..30, OpKind::Send) => op.messages[0].hasty = true,
        (30..40, _) => op.messages.iter_mut().for_each(|message| {
            message.len = message.len.max(4);
            message.checksum_0 = true;
        }),
        _ => {}
    }
}

impl Plan {
    /// Sends the first third of the messages at once, so that retention soon has segments to delete.
    pub(crate) fn begin_with_burst(&mut self) {
        for producer in &mut self.producers {
            let count = producer.ops.len() / 3;
            let (first, rest) = producer.ops.split_at_mut(count);
            first.iter_mut().for_each(|op| op.pause_ms = op.pause_ms.min(5));
            rest.iter_mut().for_each(|op| op.pause_ms += op.pause_ms / 2);
        }
    }
}

impl ProducerPlan {
    /// Returns the name of the producer's node.
    pub fn name(&self) -> String {
        format!("producer-{}", self.number)
    }
}

impl MessagePlan {
    /// Builds the message and stamps it with `id`.
    pub(crate) fn message(&self, topic: &str, id: Identity) -> Message {
        let body = body::of(self.len, self.fill);
        let body = if self.checksum_0 { body::with_checksum_0(body) } else { body };
        let mut message = id.stamp(Message::new(topic, body));
        message.flag = self.flag;
        if self.hasty {
            message = message.with_property(property::WAIT, "false");
        }
        message = self.tag.iter().fold(message, |message, tag| message.with_tags(tag));
        self.keys.iter().fold(message, |message, keys| message.with_keys(keys))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn knobs() -> Knobs {
        Knobs {
            first: 3,
            producers: Span { low: 2, high: 4 },
            messages: Span { low: 40, high: 60 },
            body: Span { low: 1, high: 3_000 },
            topics: vec!["A".to_owned(), "B".to_owned()],
            lasts_ms: 60_000,
            odd: false,
        }
    }

    #[test]
    fn plan_is_deterministic_and_round_trips_through_toml() {
        let knobs = Knobs { odd: true, ..knobs() };
        let drawn = plan(&Rng::from_seed([1; 32]), &knobs);
        assert_eq!(drawn, plan(&Rng::from_seed([1; 32]), &knobs));
        assert_ne!(drawn, plan(&Rng::from_seed([2; 32]), &knobs));
        let text = toml::to_string(&drawn).expect("a plan is plain data");
        assert_eq!(toml::from_str::<Plan>(&text).expect("a serialized plan parses"), drawn);
    }

    #[test]
    fn identities_are_unique_and_body_sizes_are_in_range() {
        for seed in 0..20 {
            let odd = seed % 2 == 1;
            let drawn = plan(&Rng::from_seed([seed; 32]), &Knobs { odd, ..knobs() });
            for producer in &drawn.producers {
                let mut expected = 0;
                for op in &producer.ops {
                    assert_eq!(op.first, expected);
                    expected += op.messages.len() as u32;
                    let many = matches!(op.kind, OpKind::Batch | OpKind::Fit(_));
                    assert_eq!(op.messages.len() > 1, many);
                    assert!(op.messages.iter().all(|at| (1..=3_000).contains(&at.len)));
                }
                assert!((40..=70).contains(&expected), "{expected}");
            }
        }
    }
}

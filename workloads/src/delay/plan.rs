//! The plan of the delayed-message workload.
//!
//! Each producer draws from its own random stream. Each message draws its send delay, topic, tag,
//! length and delivery time, in that order.

use invariants::identity::Identity;
use message::{Message, property};
use runtime::Rng;
use serde::{Deserialize, Serialize};

use crate::body;
use crate::produce::TAGS;
use crate::scenario::Span;
use crate::smaller::{Operation, TopicOperation};

const MINUTE_MS: i64 = 60_000;
const DAY_MS: i64 = 24 * 60 * MINUTE_MS;
const YEAR_MS: i64 = 365 * DAY_MS;

/// The parameters from which a plan is drawn.
#[derive(Clone, Debug)]
pub struct Knobs {
    /// The number of the first producer. Message identities must be unique within a run.
    pub first: u32,
    /// The number of producers.
    pub producers: Span,
    /// The number of messages that each producer sends.
    pub messages: Span,
    /// The topics to send to.
    pub topics: Vec<String>,
    /// The approximate duration of the traffic.
    pub lasts_ms: u64,
    /// Whether some messages are delayed by days or years.
    pub far: bool,
}

/// The planned delayed-message producers of one workload.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// The topics to send to.
    pub topics: Vec<String>,
    /// The plan of each producer.
    pub producers: Vec<ProducerPlan>,
}

/// The plan of one producer of delayed messages.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ProducerPlan {
    /// The producer number that appears in message identities.
    pub number: u32,
    /// The messages, in send order.
    pub ops: Vec<Op>,
}

impl ProducerPlan {
    /// Returns the name of the producer's node.
    pub fn name(&self) -> String {
        format!("producer-{}", self.number)
    }
}

/// One planned delayed message.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Op {
    /// The time to wait before sending the message.
    pub pause_ms: u64,
    /// An index into the plan's topics.
    pub topic: usize,
    /// The message tag.
    pub tag: Option<String>,
    /// The body length in bytes.
    pub len: u64,
    /// The seed from which the body is generated.
    pub fill: u64,
    /// The requested delivery time.
    pub when: When,
    /// The time in ms between the acknowledgement and the producer's recall of the message. Most
    /// messages are never recalled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recalled_after_ms: Option<u64>,
}

/// The requested delivery time of a message. Each variant uses a different message property.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum When {
    /// No delay.
    Now,
    /// A delay level. Levels above 18 are treated as 18.
    Level(i64),
    /// A delay in seconds.
    Seconds(i64),
    /// A delay in milliseconds.
    Millis(i64),
    /// An absolute delivery time, given in milliseconds relative to the producer's wall clock at
    /// the time of the send.
    At(i64),
}

impl When {
    /// Returns the message property that requests this delivery time. `now_ms` is the producer's
    /// wall clock.
    fn property(self, now_ms: u64) -> Option<(&'static str, i64)> {
        Some(match self {
            When::Now => return None,
            When::Level(level) => (property::DELAY, level),
            When::Seconds(seconds) => (property::TIMER_DELAY_SEC, seconds),
            When::Millis(ms) => (property::TIMER_DELAY_MS, ms),
            When::At(ms) => (property::TIMER_DELIVER_MS, ms.saturating_add_unsigned(now_ms)),
        })
    }
}

impl Op {
    /// Builds the message and stamps it with `id`. `now_ms` is the producer's wall clock.
    pub(super) fn message(&self, topic: &str, id: Identity, now_ms: u64) -> Message {
        let message = id.stamp(Message::new(topic, body::of(self.len, self.fill)));
        let message = self.tag.iter().fold(message, |message, tag| message.with_tags(tag));
        match self.when.property(now_ms) {
            Some((name, value)) => message.with_property(name, value.to_string()),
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
    let count = knobs.producers.draw(rng) as u32;
    let producer = |number: u32| {
        let rng = rng.stream(&format!("producer/{number}"));
        let messages = knobs.messages.draw(&rng);
        let mean_ms = knobs.lasts_ms / messages.max(1);
        ProducerPlan { number, ops: (0..messages).map(|_| plan_op(&rng, mean_ms, knobs)).collect() }
    };
    let producers = (knobs.first..knobs.first + count).map(producer).collect();
    Plan { topics: knobs.topics.clone(), producers }
}

fn plan_op(rng: &Rng, mean_ms: u64, knobs: &Knobs) -> Op {
    // Half of the messages are sent in bursts, so that many become due together.
    let pause_ms = if rng.chance(0.5) { rng.below(5) } else { rng.below(4 * mean_ms + 1) };
    let topic = rng.below(knobs.topics.len() as u64) as usize;
    let tag = rng.chance(0.7).then(|| TAGS[rng.below(TAGS.len() as u64) as usize].to_owned());
    let len = 1 + if rng.chance(0.9) { rng.below(200) } else { rng.below(6_000) };
    let (fill, when) = (rng.next_u64(), plan_when(rng, knobs.far));
    // A recall can also happen shortly before or after the message is due.
    let recalled_after_ms = rng.chance(0.08).then(|| rng.below(1 << rng.below(14)));
    Op { pause_ms, topic, tag, len, fill, when, recalled_after_ms }
}

fn plan_when(rng: &Rng, far: bool) -> When {
    let below = |bound: i64| rng.below(bound.unsigned_abs()) as i64;
    // A run waits for its last delayed message, so only a far plan has delays of a minute.
    let longest_ms = [100, 5_000, if far { MINUTE_MS } else { 20_000 }][rng.below(3) as usize];
    match rng.below(100) {
        0..10 => When::Now,
        10..45 => When::Level(1 + below(if far { 5 } else { 3 })),
        45..50 => When::Level(1 + below(if far { 18 } else { 4 })),
        50..60 => When::Seconds(below(20)),
        60..75 => When::Millis(below(longest_ms)),
        75..85 => When::At(below(longest_ms)),
        // A delivery time in the past means immediate delivery.
        85..88 => When::At(-1 - below(YEAR_MS)),
        88..90 => When::Seconds(-1 - below(1_000)),
        // These delays exceed the broker's maximum.
        90..92 => When::At([15 * YEAR_MS, i64::MAX][rng.below(2) as usize]),
        92..94 => When::Seconds([15 * YEAR_MS / 1_000, i64::MAX][rng.below(2) as usize]),
        94 => When::Millis(i64::MAX),
        // Put as many messages as possible on the same delay.
        _ if !far => When::Level(2),
        95 => When::Level([19, 1 << 31, i64::MAX][rng.below(3) as usize]),
        96 => When::At(YEAR_MS + below(8 * YEAR_MS)),
        97 => When::Seconds(below(30 * DAY_MS) / 1_000),
        _ => When::Millis(below(4 * DAY_MS)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn knobs(far: bool) -> Knobs {
        let (producers, messages) = (Span { low: 1, high: 3 }, Span { low: 100, high: 200 });
        let topics = vec!["A".to_owned(), "B".to_owned()];
        Knobs { first: 7, producers, messages, topics, lasts_ms: 60_000, far }
    }

    #[test]
    fn plan_is_deterministic_and_round_trips_through_toml() {
        let drawn = plan(&Rng::from_seed([1; 32]), &knobs(true));
        assert_eq!(drawn, plan(&Rng::from_seed([1; 32]), &knobs(true)));
        assert_ne!(drawn, plan(&Rng::from_seed([2; 32]), &knobs(true)));
        let text = toml::to_string(&drawn).expect("a plan is plain data");
        assert_eq!(toml::from_str::<Plan>(&text).expect("a serialized plan parses"), drawn);
    }

    #[test]
    fn only_a_far_plan_has_valid_delays_of_hours() {
        for far in [false, true] {
            let drawn = plan(&Rng::from_seed([3; 32]), &knobs(far));
            let ops = drawn.producers.iter().flat_map(|producer| &producer.ops);
            let hours = ops.filter(|op| match op.when {
                When::Now => false,
                When::Level(level) => level > 14,
                When::Seconds(s) => (3_600..8 * YEAR_MS / 1_000).contains(&s),
                When::Millis(ms) | When::At(ms) => (60 * MINUTE_MS..10 * YEAR_MS).contains(&ms),
            });
            assert_eq!(hours.count() > 0, far);
        }
    }

    #[test]
    fn message_carries_its_delay_property() {
        let asked = |when: When| {
            let (tag, recalled_after_ms) = (None, None);
            let op = Op { pause_ms: 0, topic: 0, tag, len: 1, fill: 0, when, recalled_after_ms };
            let message = op.message("t", Identity::new(0, 0, 0), 1_000);
            ["DELAY", "TIMER_DELAY_SEC", "TIMER_DELAY_MS", "TIMER_DELIVER_MS"]
                .map(|name| message.properties.get(name).unwrap_or_default().to_owned())
        };
        assert_eq!(asked(When::Now), ["", "", "", ""]);
        assert_eq!(asked(When::Level(3)), ["3", "", "", ""]);
        assert_eq!(asked(When::Seconds(3)), ["", "3", "", ""]);
        assert_eq!(asked(When::Millis(3)), ["", "", "3", ""]);
        assert_eq!(asked(When::At(-3)), ["", "", "", "997"]);
        assert_eq!(asked(When::At(i64::MAX)), ["", "", "", &i64::MAX.to_string()]);
    }
}

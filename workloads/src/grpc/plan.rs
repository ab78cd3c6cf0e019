//! The plan of the gRPC workload.

use runtime::Rng;
use serde::{Deserialize, Serialize};

use crate::scenario::Span;

/// The parameters from which a plan is drawn.
#[derive(Clone, Debug)]
pub struct Knobs {
    /// The number of the first producer, and of the group.
    pub first: u32,
    /// The number of producers.
    pub producers: Span,
    /// The number of messages that each producer sends.
    pub messages: Span,
    /// The number of consumers.
    pub members: Span,
    /// The topics to send to and to consume.
    pub topics: Vec<String>,
    /// The time over which the sends are spread.
    pub lasts_ms: u64,
    /// Whether producers may send transactional messages.
    pub transactions: bool,
}

/// The planned gRPC clients of one workload.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// The topics to send to and to consume.
    pub topics: Vec<String>,
    /// The group of the consumers.
    pub group: String,
    /// The producers.
    pub producers: Vec<ProducerPlan>,
    /// The consumers.
    pub members: Vec<MemberPlan>,
    /// The number of broker names. The group starts at the end on each of them separately.
    #[serde(default)]
    pub broker_names: usize,
}

/// The plan of one producer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ProducerPlan {
    /// The producer's number in message identities.
    pub number: u32,
    /// The seed of the producer's choice of nodes.
    pub seed: u64,
    /// The sends.
    pub ops: Vec<Op>,
}

/// One send.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Op {
    /// The send's number in the message's identity.
    pub number: u32,
    /// The time from the previous send.
    pub pause_ms: u64,
    /// The index of the topic.
    pub topic: usize,
    /// The length of the body.
    pub len: u64,
    /// The type of the message.
    pub kind: OpKind,
}

/// The type of a message, and what the producer does after sending the message.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OpKind {
    /// A normal message.
    Normal,
    /// A message with a message group.
    Fifo,
    /// A delayed message.
    Delay {
        /// The delay.
        ms: u64,
        /// Whether the producer recalls the message.
        recalls: bool,
    },
    /// A transactional message.
    Transaction {
        /// Whether the transaction commits.
        commits: bool,
        /// Whether the producer reports the outcome only in response to a check.
        awaits_check: bool,
    },
}

/// The plan of one consumer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MemberPlan {
    /// The consumer's number within its group.
    pub number: u32,
    /// The seed of the consumer's random stream.
    pub seed: u64,
    /// Whether the endpoint renews the consumer's leases, as it does for a push consumer.
    pub is_push: bool,
    /// The maximum number of messages per receive.
    pub count_max: u64,
    /// The invisible time that a simple consumer requests.
    pub invisible_ms: u64,
    /// The number of messages per thousand that the consumer does not acknowledge immediately, and
    /// of receives that it cancels.
    pub fails_per_thousand: u64,
}

impl ProducerPlan {
    /// Returns the name of the node that runs this producer.
    pub fn name(&self) -> String {
        format!("grpc-producer-{}", self.number)
    }
}

impl Plan {
    /// Returns the name of the node that runs a consumer.
    pub fn member_name(&self, member: &MemberPlan) -> String {
        format!("{}-member-{}", self.group, member.number)
    }

    /// Returns all sends.
    pub fn ops(&self) -> impl Iterator<Item = &Op> {
        self.producers.iter().flat_map(|producer| &producer.ops)
    }

    /// Returns true if the plan has a transactional message.
    pub fn has_transactions(&self) -> bool {
        self.ops().any(|op| matches!(op.kind, OpKind::Transaction { .. }))
    }
}

/// Draws a plan from `rng` within the limits of `knobs`.
pub fn plan(rng: &Rng, knobs: &Knobs) -> Plan {
    let (has_delays, has_transactions) = (rng.chance(0.4), rng.chance(0.4) && knobs.transactions);
    let kind = || match rng.below(6) {
        0 => OpKind::Fifo,
        1 if has_delays => {
            OpKind::Delay { ms: 3_000 + rng.below(20_000), recalls: rng.chance(0.3) }
        }
        2 | 3 if has_transactions => {
            OpKind::Transaction { commits: rng.chance(0.7), awaits_check: rng.chance(0.4) }
        }
        _ => OpKind::Normal,
    };
    let producer = |number| {
        let count = knobs.messages.draw(rng);
        let op = |number| Op {
            number,
            pause_ms: rng.below(2 * knobs.lasts_ms / count.max(1) + 1),
            topic: rng.below(knobs.topics.len() as u64) as usize,
            len: 1 + rng.below(3_000),
            kind: kind(),
        };
        ProducerPlan { number, seed: rng.next_u64(), ops: (0..count as u32).map(op).collect() }
    };
    let member = |number| MemberPlan {
        number,
        seed: rng.next_u64(),
        is_push: rng.chance(0.4),
        count_max: match rng.below(16) {
            14.. => 128,
            small => 1 + small,
        },
        invisible_ms: Span { low: 2_000, high: 20_000 }.draw(rng),
        fails_per_thousand: rng.below(300),
    };
    let numbers = knobs.first..knobs.first + knobs.producers.draw(rng) as u32;
    Plan {
        topics: knobs.topics.clone(),
        group: format!("grpc-{}", knobs.first),
        broker_names: 1,
        producers: numbers.map(producer).collect(),
        members: (0..knobs.members.draw(rng) as u32).map(member).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plan_round_trips_through_toml() {
        let (few, messages) = (Span { low: 1, high: 2 }, Span { low: 40, high: 40 });
        let topics = vec!["A".to_owned()];
        let knobs = Knobs {
            first: 7,
            producers: few,
            messages,
            members: few,
            topics,
            lasts_ms: 9_000,
            transactions: true,
        };
        for seed in 0..8 {
            let drawn = plan(&Rng::from_seed([seed; 32]), &knobs);
            assert_eq!(toml::from_str::<Plan>(&toml::to_string(&drawn).unwrap()).unwrap(), drawn);
        }
    }
}

//! The plan of the `state` workload.

use runtime::Rng;
use serde::{Deserialize, Serialize};

use crate::scenario::Span;
use crate::smaller::Operation;

/// A change of the replicated state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Change {
    /// Changes a setting of the topic.
    Topic,
    /// Changes a setting of the group.
    Group,
    /// Sets the group's request mode.
    Mode,
    /// Changes a cluster-wide setting.
    Setting,
    /// Commits an offset and clones it.
    Offsets,
    /// Resets an offset, which later commits must not undo.
    Reset,
    /// Delivers or redelivers a message, and extends its lease.
    Lease,
    /// Deletes the topic.
    DeleteTopic,
    /// Deletes the group with its offsets.
    DeleteGroup,
    /// Deletes the group but keeps its offsets.
    DeleteGroupOnly,
    /// Deletes and updates the topic concurrently.
    RaceTopic,
    /// Deletes and updates the group concurrently.
    RaceGroup,
}

impl Change {
    fn draw(rng: &Rng) -> Self {
        let choices: &[Self] = match rng.below(5) {
            0 => &[
                Self::DeleteTopic,
                Self::DeleteGroup,
                Self::DeleteGroupOnly,
                Self::RaceTopic,
                Self::RaceGroup,
            ],
            1 => &[Self::Lease],
            _ => &[Self::Topic, Self::Group, Self::Mode, Self::Setting, Self::Offsets, Self::Reset],
        };
        choices[rng.below(choices.len() as u64) as usize]
    }
}

/// One round of reads and changes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Round {
    /// The delay before the round.
    pub pause_ms: u64,
    /// Whether the round creates a topic.
    pub creates: bool,
    /// Whether the round deletes the oldest remaining topic.
    pub deletes: bool,
    /// Whether the owner of the lock releases it first.
    pub unlocks: bool,
    /// Whether the first popped message stays unacknowledged, so that the group's offset does not
    /// cover the later acknowledgements.
    pub skips_ack: bool,
    /// The further changes of the round.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<Change>,
}

/// The plan of one auditor.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// The auditor's number, unique within the run.
    pub number: u32,
    /// Selects the broker name.
    pub broker: u64,
    /// The rounds, in execution order.
    pub rounds: Vec<Round>,
}

impl Plan {
    pub(super) fn name(&self) -> String {
        format!("auditor-{}", self.number)
    }
}

/// Draws the plan of auditor `number`, whose rounds are spread over about `lasts_ms`.
pub fn plan(rng: &Rng, number: u32, rounds: Span, lasts_ms: u64) -> Plan {
    let count = rounds.draw(rng);
    let round = |_| Round {
        pause_ms: rng.below(2 * lasts_ms / count + 1),
        creates: rng.chance(0.4),
        deletes: rng.chance(0.25),
        unlocks: rng.chance(0.2),
        skips_ack: rng.chance(0.6),
        changes: (0..=rng.below(3)).map(|_| Change::draw(rng)).collect(),
    };
    let rounds = (0..count).map(round).collect();
    Plan { number, broker: rng.below(16), rounds }
}

impl Operation for Round {
    fn pause_ms(&mut self) -> &mut u64 {
        &mut self.pause_ms
    }
}

//! The plan of the `admin` workload: which procedures the operator runs, when and on which replica.

use runtime::Rng;
use serde::{Deserialize, Serialize};

use crate::scenario::Span;
use crate::smaller::Operation;

/// A sequence of related requests that the operator sends over one connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Procedure {
    /// Creates a topic and changes its queues, permissions and attributes.
    Topics,
    /// Creates, disables and deletes a consumer group.
    Groups,
    /// Commits, inspects, clones and resets consumer offsets.
    Offsets,
    /// Registers clients, lists them, and sends requests to them through the broker.
    Clients,
    /// Queries queue assignments in pull mode and in POP mode.
    Assignments,
    /// Pulls with tag filters and SQL filters.
    Filters,
    /// Looks up messages by offset, key and time, and then requests cleanups.
    Lookups,
    /// Pops in order, waits for notifications and acknowledges in batches.
    Pop,
    /// Sends a delayed message, lists it and recalls it.
    Delayed,
    /// Sends a half message, lists it and commits it.
    Transactions,
    /// Sends messages back until they become dead letters.
    DeadLetters,
    /// Changes settings at runtime.
    Settings,
    /// Creates, restricts and deletes accounts.
    Accounts,
    /// Reads the statistics, the replication status and the HTTP endpoints.
    Monitoring,
    /// Sends invalid requests.
    Invalid,
}

impl Procedure {
    const ALL: [Self; 15] = [
        Self::Topics,
        Self::Groups,
        Self::Offsets,
        Self::Clients,
        Self::Assignments,
        Self::Filters,
        Self::Lookups,
        Self::Pop,
        Self::Delayed,
        Self::Transactions,
        Self::DeadLetters,
        Self::Settings,
        Self::Accounts,
        Self::Monitoring,
        Self::Invalid,
    ];

    /// Returns true if the procedure reads its own replicated changes, which a follower may not
    /// have received yet.
    pub(super) fn needs_leader(self) -> bool {
        !matches!(
            self,
            Self::Pop | Self::Settings | Self::Accounts | Self::Monitoring | Self::Invalid
        )
    }
}

/// One run of a procedure.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Op {
    /// The delay before the operation.
    pub pause_ms: u64,
    /// The procedure to run.
    pub procedure: Procedure,
    /// Selects the broker, modulo the number of suitable brokers that the name server lists.
    pub broker: u64,
}

impl Operation for Op {
    fn pause_ms(&mut self) -> &mut u64 {
        &mut self.pause_ms
    }
}

/// The plan of one operator.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// The operator's number, unique within the run.
    pub number: u32,
    /// The operations, in execution order.
    pub ops: Vec<Op>,
}

impl Plan {
    /// Returns the name of the operator's node.
    pub fn name(&self) -> String {
        format!("admin-{}", self.number)
    }
}

/// Draws a plan with a number of operations from `procedures`, spread over about `lasts_ms`.
pub fn plan(rng: &Rng, number: u32, procedures: Span, lasts_ms: u64) -> Plan {
    let count = procedures.draw(rng);
    let op = |_| Op {
        pause_ms: rng.below(3 * lasts_ms / (2 * count) + 1),
        procedure: Procedure::ALL[rng.below(Procedure::ALL.len() as u64) as usize],
        broker: rng.below(60),
    };
    Plan { number, ops: (0..count).map(op).collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plan_is_deterministic_and_round_trips_through_toml() {
        let draw = |seed| plan(&Rng::from_seed([seed; 32]), 7, Span { low: 5, high: 9 }, 60_000);
        assert_eq!(draw(1), draw(1));
        assert_ne!(draw(1), draw(2));
        let text = toml::to_string(&draw(1)).expect("a plan is plain data");
        assert_eq!(toml::from_str::<Plan>(&text).expect("a serialized plan parses"), draw(1));
    }
}

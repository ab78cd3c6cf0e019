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
    /// Reads the statistics, the replication status, the HTTP endpoints and the gRPC health status.
    Monitoring,
    /// Sends invalid requests.
    Invalid,
    /// Compares a random sequence of POP requests with a model, over remoting or gRPC.
    PopSequence,
    /// Pops a backlog that is larger than a frame.
    LargeBacklog,
    /// Deletes a topic with pending messages and leases, and creates it again.
    Recreation,
    /// Wakes a waiting POP consumer with each kind of event.
    LongPolls,
    /// Retries and resends the dead letters of a POP group, and resets the group.
    Redrive,
    /// Queries routes, assignments and settings over gRPC.
    GrpcRoutes,
    /// Sends normal, FIFO and invalid messages over gRPC.
    GrpcSends,
    /// Ends transactions and recalls delayed messages over gRPC.
    GrpcPending,
    /// Keeps, returns, forwards and abandons messages as gRPC push consumers.
    GrpcPush,
    /// Sends messages with priorities, and checks the order in which they are popped.
    Priorities,
    /// Like `Priorities`, but sends over gRPC.
    GrpcPriorities,
    /// Adds a queue to a topic that a group consumes.
    AddedQueue,
    /// Deletes a dead letter, and purges a topic.
    Purge,
    /// Closes a connection directly after its requests.
    Closing,
    /// Looks up delayed, failed, consumed and pending messages, as `hotfire query` does.
    MessageStatus,
    /// Fails pulled or popped messages, and reads the retry counts and the diagnosis.
    FailingGroup,
    /// Crashes POP consumers with one message of their batch.
    Poison,
    /// Compares the decisions for random policies with a model.
    Policies,
    /// Pulls from any replica, and checks the offsets in its responses.
    ReplicaPulls,
    /// Starts new groups at a time and at the end.
    Starts,
    /// Previews, postpones, confirms and undoes a shorter retention.
    Holds,
    /// Starts new groups in queues that no longer have their first message.
    OldQueues,
    /// Resends messages and batches.
    Resends,
    /// Runs `topic copy` twice for one backlog, and then in the opposite direction.
    Copies,
    /// Looks up delayed messages whose key other messages share.
    StagedLookups,
    /// Plans changes that need a confirmation.
    Previews,
    /// Uses a team's account beside the group of another team.
    Teams,
    /// Lets the broker call a listener that fails.
    DirectDeliveries,
    /// Retries a message in a group whose members consume different topics.
    RetryRoutes,
    /// Leaves a POP group whose other member has another filter, and returns.
    Absence,
    /// Turns every leased message of a backlog into a dead letter.
    FailedBacklog,
    /// Lets the leases of running consumers expire.
    Silence,
    /// Pops a queue again that receives no further message.
    IdleQueue,
    /// Repeats a send that is denied or invalid, and reads the findings.
    Rejections,
    /// Consumes one queue more slowly than it grows.
    OverloadedQueue,
}

impl Procedure {
    /// The procedures that can run during faults. A repeated entry is drawn more often.
    const ALL: &[Self] = &[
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
        Self::PopSequence,
        Self::PopSequence,
        Self::PopSequence,
        Self::LargeBacklog,
        Self::Recreation,
        Self::AddedQueue,
        Self::Purge,
        Self::Priorities,
        Self::MessageStatus,
        Self::FailingGroup,
    ];

    /// The procedures that can run after the faults, concurrently with each other.
    const FINAL: &[Self] = &[
        Self::Offsets,
        Self::DeadLetters,
        Self::PopSequence,
        Self::PopSequence,
        Self::LargeBacklog,
        Self::Recreation,
        Self::AddedQueue,
        Self::Purge,
        Self::LongPolls,
        Self::Redrive,
        Self::GrpcRoutes,
        Self::GrpcSends,
        Self::GrpcPending,
        Self::GrpcPush,
        Self::GrpcPriorities,
        Self::Closing,
        Self::FailingGroup,
        Self::Poison,
        Self::Poison,
    ];

    /// The cheap procedures that always run after the faults.
    const ALWAYS: [Self; 6] = [
        Self::Policies,
        Self::ReplicaPulls,
        Self::Starts,
        Self::Holds,
        Self::Previews,
        Self::Teams,
    ];

    /// The short procedures, each of which runs after the faults in half of the plans.
    const OFTEN: &[Self] = &[
        Self::OldQueues,
        Self::Resends,
        Self::Copies,
        Self::StagedLookups,
        Self::DirectDeliveries,
        Self::RetryRoutes,
        Self::Absence,
        Self::FailedBacklog,
        Self::Silence,
        Self::IdleQueue,
        Self::Rejections,
        Self::Rejections,
        Self::OverloadedQueue,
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
    /// The seed of the procedure's own random decisions.
    #[serde(default)]
    pub seed: u32,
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
    /// The operations that run concurrently after the faults have ended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub final_ops: Vec<Op>,
}

impl Plan {
    /// Returns the name of the operator's node.
    pub fn name(&self) -> String {
        format!("admin-{}", self.number)
    }
}

/// Draws a plan with a number of operations from `procedures`, spread over about `lasts_ms`. A third
/// as many follow after the faults.
pub fn plan(rng: &Rng, number: u32, procedures: Span, lasts_ms: u64) -> Plan {
    let count = procedures.draw(rng);
    let op = |choices: &[Procedure], pause_ms_max: u64| Op {
        pause_ms: rng.below(pause_ms_max + 1),
        procedure: choices[rng.below(choices.len() as u64) as usize],
        broker: rng.below(60),
        seed: rng.next_u64() as u32,
    };
    let ops = (0..count).map(|_| op(Procedure::ALL, 3 * lasts_ms / (2 * count))).collect();
    let mut final_ops = Vec::from_iter((0..count.div_ceil(3)).map(|_| op(Procedure::FINAL, 1_000)));
    final_ops.extend(Procedure::ALWAYS.map(|procedure| op(&[procedure], 1_000)));
    let often = Procedure::OFTEN.iter().filter(|_| rng.chance(0.5));
    final_ops.extend(often.map(|procedure| op(&[*procedure], 3_000)));
    Plan { number, ops, final_ops }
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

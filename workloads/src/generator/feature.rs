//! The choices that make up a generated scenario.

use crate::scenario::NemesisKind;

/// One choice that a seed can make.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Feature {
    // Topologies. A scenario has exactly one.
    Single,
    AsyncPair,
    SyncPair,
    Raft3,
    Raft5,
    // Flush modes. A scenario has exactly one.
    SyncFlush,
    AsyncFlush,
    // Cluster options.
    SecondBroker,
    SecondSlave,
    Retention,
    Pool,
    DuplicateWindow,
    PreferredLeader,
    FlowControl,
    ClusterSecret,
    // Workloads.
    Produce,
    EdgeCases,
    Delay,
    Transact,
    Resend,
    Lookup,
    Create,
    Delete,
    Watch,
    Admin,
    State,
    Consume,
    Ordered,
    OffsetResets,
    Broadcast,
    LateGroup,
    Retry,
    Pop,
    Grpc,
    Routes,
    Quota,
    Rollout,
    /// A fault that can hit a broker.
    Fault(NemesisKind),
    /// A fault that hits only clients or name servers.
    PeerFault(NemesisKind),
}

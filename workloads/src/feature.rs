//! The choices that make up a run.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::nemesis::NemesisKind;

/// One choice that a seed can make. Files and commands use its name in snake case.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Feature {
    /// A leader fault in every episode, within the fault budget.
    LeaderFaults,
    /// A random subset of all faults, which may exceed the fault budget.
    MixedFaults,
    /// A drained restart of each broker, without faults.
    RollingRestart,
    /// A broker without replicas.
    Single,
    /// An asynchronous master and its slave.
    AsyncPair,
    /// A synchronous master and its slave.
    SyncPair,
    /// A replica group of three.
    Raft3,
    /// A replica group of five.
    Raft5,
    /// SYNC_FLUSH.
    SyncFlush,
    /// ASYNC_FLUSH.
    AsyncFlush,
    /// Further broker names.
    SecondBroker,
    /// A second slave.
    SecondSlave,
    /// A name server in the process of each group member, as with `hotfire node`.
    NodeNamesrv,
    /// Access control.
    Acl,
    /// Enforced and verified TLS.
    Tls,
    /// An enforced `clusterSecret`.
    ClusterSecret,
    /// Gateways for half of the applications.
    Gateway,
    /// A faulty bucket.
    Bucket,
    /// A retention time of seconds.
    Retention,
    /// An operator who sets the retention of each topic.
    TopicRetention,
    /// The off-heap buffer pool.
    Pool,
    /// Deduplication.
    DuplicateWindow,
    /// `preferredLeaderId`.
    PreferredLeader,
    /// Replication flow control.
    FlowControl,
    /// Producers of ordinary messages.
    Produce,
    /// Producers of messages with unusual sizes and properties.
    EdgeCases,
    /// Producers of delayed messages.
    Delay,
    /// Producers of transactional messages.
    Transact,
    /// A producer that resends messages.
    Resend,
    /// Concurrent push consumers.
    Consume,
    /// Orderly consumers.
    Ordered,
    /// Consumers whose offsets an operator resets.
    OffsetResets,
    /// Broadcast consumers.
    Broadcast,
    /// A group that starts at the end of its queues.
    LateGroup,
    /// Consumers that fail repeatedly.
    Retry,
    /// POP consumers.
    Pop,
    /// Producers and consumers that use gRPC.
    Grpc,
    /// A group that changes its filter.
    Rollout,
    /// A tenant with a quota.
    Quota,
    /// Queries by key.
    Lookup,
    /// The creation of topics and groups.
    Create,
    /// The deletion of active topics.
    Delete,
    /// A client that polls the list of brokers.
    Watch,
    /// A client that polls the route of a topic.
    Routes,
    /// A client that pipelines its sends during handovers.
    Pipeline,
    /// The admin procedures.
    Admin,
    /// An auditor of the replicated state.
    State,
    /// An operator who joins one broker name and decommissions another.
    Scale,
    /// An operator who changes all brokers, and applies definitions.
    Change,
    /// A client that runs `cluster check`.
    Health,
    /// The faults of `hotfire chaos`.
    Chaos,
    /// An operator's mistakes with settings, stores and commands.
    Mistakes,
    /// Devices that hang, fail or are slow for a long time.
    Devices,
    /// A copy of a store that runs beside its original.
    Copies,
    /// Restores from the bucket.
    Restores,
    /// A foreign or misconfigured broker that tries to join.
    Joins,
    /// The offline tools on a copy of a broker's disk.
    Tools,
    /// Listeners that fail often and slowly. Only named scenarios select this feature.
    SlowFailures,
    /// The `rebalance` fault of `hotfire chaos`. Only named scenarios select this feature.
    Rebalances,
    /// An operator who copies a backlog with `topic copy`.
    TopicCopy,
    /// `diskSpaceKeepUnconsumed`.
    KeepUnconsumed,
    /// A group that has offsets but no consumer.
    StoppedGroup,
    /// Twice the operations of each workload, and more producers.
    HeavyTraffic,
    /// Messages of up to the size of a segment.
    LargeMessages,
    /// Delays of up to years.
    LongDelays,
    /// Up to two dozen topics.
    ManyQueues,
    /// Transaction checks at RocketMQ's default interval.
    SlowChecks,
    /// Disks of about a megabyte.
    SmallDisk,
    /// Disks on which an overwrite needs free space.
    CopyOnWrite,
    /// A buffer pool that is often exhausted.
    ScarcePool,
    /// A member that stays partitioned in one direction after the faults.
    CutOff,
    /// The election tick of production, instead of a longer tick that needs fewer events.
    ProductionTick,
    /// The cryptography of production, instead of a null cipher and key exchange.
    RealCiphers,
    /// An import or a rollback of a copy of a broker's store.
    Migration,
    /// Minutes of idle time before the final checks.
    LongEnding,
    /// A standby site for a replica group of three, with switches, takeovers and outages of the standby.
    Sites,
    /// A fault that can hit a broker. A plan lists it among its faults instead of its features.
    #[serde(skip)]
    Fault(NemesisKind),
    /// Like `Fault`, for a fault that hits only clients or name servers.
    #[serde(skip)]
    PeerFault(NemesisKind),
}

impl fmt::Display for Feature {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fault(kind) | Self::PeerFault(kind) => kind.serialize(to),
            _ => self.serialize(to),
        }
    }
}

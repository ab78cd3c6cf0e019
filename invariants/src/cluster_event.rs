//! The commands and observations that concern several broker names, as the history records them.

use std::collections::{BTreeMap, BTreeSet};

use crate::health_event::HealthReport;

/// The arguments of `topic copy`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CopyNames {
    /// The source topic, in which each message has a unique body.
    pub source: String,
    /// The target topic.
    pub target: String,
    /// The consumer group, which only the copies use.
    pub group: String,
}

/// The result of an operation on the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClusterOp {
    /// A name server's route of one topic changed. The operation started with the previous query.
    Routed {
        /// The name server's address.
        namesrv: String,
        /// The number of writable queues of each broker name, including its write names.
        writable: BTreeMap<String, usize>,
    },
    /// A keyed send without retries ended, with this error if it failed.
    Sent(Option<String>),
    /// Sends to one queue were pipelined on one connection. The acknowledged sends received these
    /// queue offsets, in the order of their requests.
    Pipelined(Vec<u64>),
    /// `broker join` succeeded for this broker name. The operation started with its first attempt.
    Joined(String),
    /// `broker decommission` succeeded for this broker name.
    Decommissioned(String),
    /// A command that changes all brokers succeeded. The change contains this unique name or value.
    Changed(String),
    /// `apply` succeeded for a topic, a group and a quota.
    Applied {
        /// The name of all three resources.
        name: String,
        /// The number of queues, the retry limit and the send limit, or `None` after a deletion.
        /// No two revisions of a definition have the same value.
        value: Option<u32>,
    },
    /// `apply` planned to update an existing FIFO topic on one broker.
    PlannedFifoUpdate {
        /// The number of writable queues before and after the update.
        queues: (u32, u32),
        /// Whether the plan lists a loss of order, which needs a confirmation.
        reports_loss: bool,
    },
    /// `cluster check` reported these broker names as missing or out of sync.
    #[deprecated(note = "the checks use `Reported`, which has all findings")]
    Checked(BTreeSet<String>),
    /// An operator is about to run `topic copy`, any number of times.
    Copying(CopyNames),
    /// `cluster check` ended.
    Reported(HealthReport),
    /// An operator is about to change this setting on one replica.
    #[deprecated(note = "no check uses this event")]
    Configuring(&'static str),
    /// An operator is about to create this account on each replica.
    #[deprecated(note = "no check uses this event")]
    CreatingAccount(String),
    /// A name server has replaced the master of a broker name. The operation started when the
    /// previous master was last seen in the route.
    Rerouted {
        /// The node of the name server.
        namesrv: String,
        /// The node of the previous master.
        from: String,
        /// The node of the new master.
        to: String,
    },
    /// A tool has visited every name of a route, as RocketMQ's tools do.
    Counted {
        /// The real broker name.
        broker: String,
        /// The kind of item that the tool has counted, such as `reader`.
        item: &'static str,
        /// The number of times that the tool saw one item of that broker.
        times: usize,
        /// False if the tool has queried replicas, and the route did not match their roles before or
        /// after the queries.
        is_current: bool,
    },
}

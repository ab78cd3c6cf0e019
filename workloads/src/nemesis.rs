//! The faults that a scenario can inject, and their targets.

use serde::{Deserialize, Serialize};

use crate::span::Span;

/// A fault that a scenario injects: its kind, its target and its frequency.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Nemesis {
    /// The kind of fault.
    pub kind: NemesisKind,
    /// The nodes into which the fault can be injected.
    pub target: Target,
    /// The number of injections during the fault phase.
    #[serde(default = "one_to_three")]
    pub times: Span,
    /// Whether the fault hits all target nodes at the same time.
    #[serde(default)]
    pub together: bool,
    /// Whether the fault hits all target nodes in sequence, last node first, like a rolling
    /// upgrade.
    #[serde(default)]
    pub in_turn: bool,
}

fn one_to_three() -> Span {
    Span { low: 1, high: 3 }
}

/// The kinds of fault that a scenario can inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NemesisKind {
    /// The process is killed and restarted after a delay.
    Kill,
    /// The machine loses power and is restarted after a delay.
    PowerFail,
    /// The machine is without power for minutes, long enough for other nodes to time it out.
    Absence,
    /// The node is temporarily partitioned in both directions.
    Partition,
    /// The node's inbound or outbound traffic is temporarily blocked.
    OneWay,
    /// All connections of the node are reset.
    Reset,
    /// The node's wall clock jumps forward or backward by up to several hours.
    ClockJump,
    /// The node's clock starts to run fast or slow.
    ClockDrift,
    /// The node's wall clock gets a lasting error of up to 30 s.
    ClockSkew,
    /// The node's traffic temporarily has high latency, with occasional spikes.
    Latency,
    /// Some of the node's packets are temporarily lost, so their data arrives late.
    Loss,
    /// All of the node's traffic is temporarily delayed by a fixed time.
    Clog,
    /// The node's connections stop carrying data, and neither end is notified.
    HalfOpen,
    /// Some or all connections to and from the node are temporarily refused.
    Refuse,
    /// The node temporarily reads slowly, so its peers' send windows fill up.
    SlowReader,
    /// The node's byte streams are temporarily split and coalesced at arbitrary positions.
    SplitBytes,
    /// The node's links temporarily have low bandwidth.
    Bandwidth,
    /// The node's `accept` calls temporarily fail for lack of file descriptors.
    AcceptError,
    /// The next syncs of the node's disk fail.
    SyncError,
    /// The next file deletions on the node's disk fail.
    RemoveError,
    /// The node's disk is temporarily slow.
    SlowDisk,
    /// The node's disk completes no I/O for longer than an election takes.
    StalledDisk,
    /// The node's disk is temporarily full.
    FullDisk,
    /// The process is temporarily suspended.
    Pause,
    /// The server shuts down gracefully and is restarted after a delay.
    Stop,
    /// Like [`NemesisKind::Kill`], followed by another kill during recovery.
    KillInRecovery,
    /// Like [`NemesisKind::PowerFail`], followed by another power failure during recovery.
    PowerFailInRecovery,
    /// The machine loses power between two disk operations, after a drawn number of operations.
    PowerFailAmid,
    /// The machine loses power in a disk state that lasts only microseconds: a file is fsynced but
    /// its directory entry is not, a metadata table was just replaced, a checkpoint is being
    /// written, or a log segment is new.
    PowerFailInDanger,
    /// One class of the node's files is temporarily slow: metadata tables, queues, indexes,
    /// checkpoints or logs.
    SlowFiles,
    /// Under memory pressure, the kernel evicts the node's file pages that it considers clean.
    Evict,
    /// The kernel's background writeback fails intermittently for a while.
    WritebackError,
    /// Reads from the node's disk fail intermittently for a while.
    ReadError,
    /// Writes to the node's disk fail intermittently for a while.
    WriteError,
    /// One page of a store file is temporarily unreadable.
    BadSector,
    /// The process is killed and restarts while its disk is temporarily slow.
    SlowStart,
    /// A master loses power, and an operator promotes a slave.
    Promote,
    /// An operator removes a broker from its replica group and later adds it again.
    RemoveMember,
    /// The machine is replaced by a machine with an empty disk and a different clock.
    ReplaceMachine,
    /// Like [`NemesisKind::WipeDisk`], but the fault log records only a power failure, so the data
    /// loss is not excused. Only the canary scenario uses this fault.
    UntoldWipe,
    /// One bit of a file flips on the device. If the fault names files, a broker is killed instead, and
    /// its snapshot is changed so that its state diverges.
    BitRot,
    /// During the next fsyncs, the device writes a page over a different page of the same file.
    MisdirectedWrite,
    /// The machine loses power and restarts with an empty disk.
    WipeDisk,
    /// For more than a minute, the broker reaches only one of the other brokers. Clients still reach it.
    PartialPartition,
    /// The stores of a group are backed up and its leader is killed. Later one member is restored from
    /// its backup. In half of the cases the whole group restarts at that moment.
    Restore,
    /// A group starts as a single broker. At the start of the fault phase that broker is stopped and
    /// becomes a member, and the other members start with empty stores and replicate slowly.
    Convert,
    /// A broker is killed, loses power or stalls at a probe in the product code, such as just after it has
    /// persisted a vote or truncated its log.
    AtProbe,
    /// All other members of the broker's group lose their disks. An operator runs `accept-loss`, and
    /// the others later return with empty stores.
    AcceptLoss,
    /// A group member is replaced by an empty member with the same name at another address.
    ChangeAddress,
    /// The process is killed, and the last page of its log is temporarily unreadable.
    UnreadableTail,
    /// The process is killed, and one of the broker's background tasks starts late after the restart.
    LateTask,
    /// Partitions a broker from the other brokers. Clients and name servers still reach it.
    Isolate,
    /// An operator moves the leadership of a replica group away from this member.
    Transfer,
    /// Other programs fill the disk until it is too full for messages, but not for state records.
    NearlyFullDisk,
    /// Kills a broker, and removes a file or directory that it can rebuild or fetch from its group.
    LoseFiles,
    /// An operator restores a whole replica group from backups, as the manual describes.
    RestoreGroup,
    /// Copies of a broker name's stores run with their own name servers, and can reach the original.
    StartCopy,
    /// An operator restores the backup on another machine, without a takeover.
    RestoreBackup,
    /// A new broker with one wrong setting attempts to replicate from this broker.
    JoinMisconfigured,
    /// A new slave replicates a simulated RocketMQ master that has this broker's log.
    JoinRocketmq,
    /// An operator runs the offline tools on a copy of this broker's disk.
    InspectStore,
    /// A broker runs for a while with omitted, outdated or copied lines in its configuration file.
    WrongSettings,
    /// Brokers run for a while on empty directories, on another volume, or on a second machine.
    WrongStore,
    /// A replica runs for a while without its oldest segment.
    MissingSegments,
    /// A slave is promoted, and the former master later runs while its successor is down.
    ReplacedMaster,
    /// Administrative commands are interrupted, repeated or run concurrently.
    MisusedCommands,
    /// The retention of a topic is shortened while a worker has one of its messages.
    ShortenedRetention,
    /// A disk, link, port, clock or bucket permission of a broker fails without stopping the broker.
    FailingDevice,
    /// A new broker joins a simulated RocketMQ broker, which is then decommissioned.
    DrainRocketmq,
    /// A copy of this broker's store is imported from DLedger's format, or rolled back to RocketMQ's.
    Migrate,
    /// An operator moves the cluster to its other site.
    SwitchSite,
    /// The active site is lost or partitioned, the standby takes over, and the old site later returns.
    LoseSite,
    /// The standby or its link fails, while no other fault is active.
    LoseStandby,
    /// No other fault begins until the cluster has converged.
    Converge,
}

impl NemesisKind {
    /// Returns the name of this fault kind in scenario files.
    pub fn name(self) -> String {
        let text = toml::Value::try_from(self).expect("a fault kind serializes as a string");
        text.as_str().unwrap_or_default().to_owned()
    }
}

/// The nodes into which a fault can be injected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Target {
    /// Any broker.
    Broker,
    /// The broker that is the leader at the time of the injection, or any broker if there is no
    /// leader.
    Leader,
    /// Any name server.
    Namesrv,
    /// Any client.
    Client,
    /// Any node, whether server or client.
    Any,
}

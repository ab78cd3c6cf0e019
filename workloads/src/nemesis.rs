//! The faults that a scenario can inject, and their targets.

use serde::{Deserialize, Serialize};

use crate::span::Span;

/// One class of faults.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Nemesis {
    /// What happens.
    pub kind: NemesisKind,
    /// To whom.
    pub target: Target,
    /// How often in the fault phase.
    #[serde(default = "one_to_three")]
    pub times: Span,
    /// Whether it strikes all of them in the same moment.
    #[serde(default)]
    pub together: bool,
    /// Whether it strikes all of them one after the other, as an upgrade does; the last one first.
    #[serde(default)]
    pub in_turn: bool,
}

fn one_to_three() -> Span {
    Span { low: 1, high: 3 }
}

/// What a nemesis does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NemesisKind {
    /// The process dies and is started again a while later.
    Kill,
    /// The machine loses power and is started again a while later.
    PowerFail,
    /// The machine is without power for minutes: whoever waits for it gives it up.
    Absence,
    /// The node is cut off, both ways, for a while.
    Partition,
    /// One way to or from the node is cut for a while.
    OneWay,
    /// All connections of the node are reset.
    Reset,
    /// The node's wall clock jumps, forward or back, up to hours.
    ClockJump,
    /// The node's clock runs fast or slow from now on.
    ClockDrift,
    /// The node's wall clock is off by up to half a minute from now on.
    ClockSkew,
    /// What the node says and hears takes long, now and then very long, for a while.
    Latency,
    /// A part of what the node says and hears is lost for a while, and comes late.
    Loss,
    /// Everything the node says and hears comes late by the same time, for a while.
    Clog,
    /// The node's connections are dead, and neither end is told.
    HalfOpen,
    /// Connections to and from the node are refused for a while, or some of them.
    Refuse,
    /// The node reads slowly for a while, so that the windows of others fill up.
    SlowReader,
    /// What the node says and hears is split and merged anywhere for a while.
    SplitBytes,
    /// The node's ways carry little for a while.
    Bandwidth,
    /// The node's accepts fail for a while, for want of file descriptors.
    AcceptError,
    /// The next syncs of the node's disk fail.
    SyncError,
    /// The next removals of a file on the node's disk fail.
    RemoveError,
    /// The node's disk is slow for a while.
    SlowDisk,
    /// The node's disk answers nothing for longer than an election takes.
    StalledDisk,
    /// The node's disk is full for a while.
    FullDisk,
    /// The process stands still for a while.
    Pause,
    /// The server is asked to stop, does, and is started again a while later.
    Stop,
    /// As [`NemesisKind::Kill`], and again while it recovers from that.
    KillInRecovery,
    /// As [`NemesisKind::PowerFail`], and again while it recovers from that.
    PowerFailInRecovery,
    /// The machine loses power between two operations of its disk, so many operations from then on.
    PowerFailAmid,
    /// The machine loses power in a state of its disk that lasts for microseconds: a synced file
    /// without a durable name, a table just replaced, a checkpoint being written, a new log file.
    PowerFailInDanger,
    /// Some of the node's files are slow for a while: tables, queues, indexes, checkpoints or logs.
    SlowFiles,
    /// Memory is tight: the kernel drops the pages of the node's files that it takes for clean.
    Evict,
    /// The kernel's own writeback fails for a while, now and then.
    WritebackError,
    /// Reads of the node's disk fail for a while, now and then.
    ReadError,
    /// Writes to the node's disk fail for a while, now and then.
    WriteError,
    /// A page of a file of the store cannot be read for a while.
    BadSector,
    /// The process dies and starts again on a disk that is slow for a while.
    SlowStart,
    /// The machine of a master loses its power, and an operator makes a slave the master.
    Promote,
    /// An operator takes a broker out of those that elect their leader, and in again after a while.
    RemoveMember,
    /// The machine is replaced: an empty disk and another clock.
    ReplaceMachine,
    /// As [`NemesisKind::WipeDisk`], and the ledger hears of a loss of power only: what is missing
    /// then has no excuse. Only for the canary.
    UntoldWipe,
    /// A bit of a file turns over on the device.
    BitRot,
    /// The device puts a page of the next syncs over another one of the same file.
    MisdirectedWrite,
    /// The machine loses power and comes back with an empty disk.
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
}

impl NemesisKind {
    /// What scenario files call it.
    pub fn name(self) -> String {
        let text = toml::Value::try_from(self).expect("a kind is a word");
        text.as_str().unwrap_or_default().to_owned()
    }
}

/// Whom a nemesis strikes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Target {
    /// Any broker.
    Broker,
    /// The broker that leads at that moment; any if none does.
    Leader,
    /// Any name server.
    Namesrv,
    /// Any client.
    Client,
    /// Any node at all.
    Any,
}

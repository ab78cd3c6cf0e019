//! The parameters of one search: its bounds, its assumptions, and the rules under test.

use crate::commit_point::{catch_up_target, has_caught_up, may_commit};
use crate::epochs::Epochs;

/// A kind of fault. A replica restarts immediately after every fault except a partition, because a
/// replica that is down behaves like a replica that takes no action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// All replication connections of a replica close.
    Partition,
    /// The process shuts down gracefully.
    Shutdown,
    /// The process is killed, and the page cache survives.
    Crash,
    /// The machine reboots, and any part of the unflushed log tail is lost.
    PowerLoss,
    /// The disk is replaced with an empty disk.
    Wipe,
    /// The store is restored from a file copy, including the election file.
    Restore,
    /// The store is restored from a backup, and the operator deletes the election file.
    RestoreLogOnly,
    /// The disk is rolled back to a snapshot, which the replica itself cannot detect.
    Rollback,
    /// The store is restored from a file copy, and all other disks are replaced with empty disks.
    RestoreGroup,
    /// The store is restored from a file copy, and all other stores are copied to new disks.
    MoveGroup,
    /// The snapshot of the replicated state is lost.
    LoseSnapshot,
    /// A full disk forces the replica to delete its acknowledged entries.
    Trim,
}

impl Fault {
    pub(super) fn needs_backup(self) -> bool {
        matches!(
            self,
            Self::Restore
                | Self::RestoreLogOnly
                | Self::Rollback
                | Self::RestoreGroup
                | Self::MoveGroup
        )
    }
}

/// The state in which a search starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Start {
    /// No election has been held, and no replica is complete.
    New,
    /// Replica 1 leads after one election, and the other two replicas have caught up.
    Established,
    /// Replica 4 has also been added and has caught up, after a second election. It has no vote.
    Joined,
}

/// The parameters of one search. The bounds include the actions that lead to the [`Start`].
#[derive(Clone, Copy)]
pub(super) struct Scenario {
    pub(super) start: Start,
    /// The maximum number of elections, including one after each membership change.
    pub(super) elections: u8,
    /// The maximum number of entries that leaders append in total.
    pub(super) appends: u8,
    /// The maximum number of faults in total.
    pub(super) faults: u8,
    pub(super) fault_kinds: &'static [Fault],
    /// The number of entries that replica 1 has acknowledged as a single broker.
    pub(super) existing: u8,
    /// The maximum number of membership changes. Replica 4 is added, then becomes a voter, and then
    /// any voter is removed.
    pub(super) changes: u8,
    /// True if the winner of an election is the last choice for the Raft leader, not the first.
    pub(super) has_separate_coordinator: bool,
    /// True for SYNC_FLUSH, and false for ASYNC_FLUSH.
    pub(super) is_synced: bool,
    /// The assumption that a replica on a disk snapshot reaches its peers at startup, and that no
    /// election times out while the replica is neither recognised nor verified.
    pub(super) reaches_peers_after_rollback: bool,
    pub(super) rules: Rules,
}

impl Scenario {
    /// Three empty replicas with SYNC_FLUSH and no faults.
    pub(super) const BASE: Self = Self {
        start: Start::New,
        elections: 2,
        appends: 1,
        faults: 0,
        fault_kinds: &[],
        existing: 0,
        changes: 0,
        has_separate_coordinator: false,
        is_synced: true,
        reaches_peers_after_rollback: true,
        rules: Rules::PRODUCT,
    };

    pub(super) fn has(&self, fault: Fault) -> bool {
        self.fault_kinds.contains(&fault)
    }
}

/// An election rule that a test disables by falsifying the input on which the rule depends.
#[derive(Clone, Copy, PartialEq, Hash)]
pub(super) enum Disabled {
    /// Peers never report that they are unverified.
    Verification,
    /// All processes of a member have the same id.
    ProcessIds,
    /// The election assumes SYNC_FLUSH.
    FlushMode,
    /// The other voters confirm any Raft leader to a member with a new disk.
    Confirmation,
    /// A leader always reports that it has committed in its term.
    Settling,
    /// A copy of the election file keeps its identity.
    Identity,
    /// Reports omit the counters that peers remember.
    Counters,
    /// Brokers report no defects.
    Wholeness,
    /// The wall clock is 0, so a restored group skips no terms.
    Clock,
    /// The first elected epoch includes the log of a converted single broker.
    ConvertedEpoch,
}

/// The product's functions that a test can replace with a faulty version. The model calls all other
/// rules directly.
#[derive(Clone, Copy)]
pub(super) struct Rules {
    pub(super) disabled: Option<Disabled>,
    pub(super) epoch_at: fn(&Epochs, u64) -> u64,
    pub(super) truncation_point: fn(&Epochs, u64, &Epochs, u64) -> Option<u64>,
    pub(super) may_commit: fn(u64, u64) -> bool,
    pub(super) catch_up_target: fn(&Epochs, Option<u64>) -> u64,
    pub(super) has_caught_up: fn(u64, u64, u64) -> bool,
}

impl Rules {
    pub(super) const PRODUCT: Self = Self {
        disabled: None,
        epoch_at: Epochs::number_at,
        truncation_point: Epochs::truncation_point,
        may_commit,
        catch_up_target,
        has_caught_up,
    };
}

//! Determines from a starting store's own files whether its log may lack messages.
//!
//! The evidence arrives in stages, because the election starts before the store's recovery. Each
//! stage calls [`assess`] with the evidence that it has read, and records any doubt durably.
//!
//! *Invariant:* reading more evidence never removes a doubt.
//!
//! A disk snapshot looks like its original. Only peers, name servers and the bucket can recognise it.

use serde::{Deserialize, Serialize};

pub use crate::identity::StoreMode;

/// The condition of one file. The files are judged separately, because a restore can be partial.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum FileState<T> {
    /// This stage has not read the file.
    #[default]
    Unread,
    /// The file does not exist.
    Missing,
    /// The file exists, but cannot be used.
    Corrupt,
    /// The contents were written to another file, so they may be outdated.
    Copied(T),
    /// The file is intact, and is not known to be a copy.
    Valid(T),
}

impl<T> FileState<T> {
    /// Returns the condition of an intact file.
    pub fn intact(contents: T, is_copy: bool) -> Self {
        if is_copy { Self::Copied(contents) } else { Self::Valid(contents) }
    }
}

/// The evidence in `election.json`, from [`PersistentState::evidence`](crate::PersistentState::evidence).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ElectionRecord {
    pub(crate) is_complete: bool,
    pub(crate) is_closed: bool,
    pub(crate) boot_id: Option<String>,
}

/// The contents of `config/lastRun.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct RunRecord {
    /// The identity of the file, which the writer sets and a restored copy does not keep.
    pub identity: Option<String>,
    /// The ID of the boot whose page cache may contain visible but unflushed messages.
    pub unflushed_in_boot: Option<String>,
    /// True from the detection of a possible loss until the log has a record of that loss.
    pub may_lack_tail: bool,
}

/// The facts about a starting store. The default value causes no doubt.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Evidence {
    /// The ID of the current boot, unless it is unknown or the caller cannot rely on the page cache.
    pub boot_id: Option<String>,
    /// True if the broker starts with SYNC_FLUSH.
    pub is_synced: bool,
    /// `election.json`.
    pub election: FileState<ElectionRecord>,
    /// `replication.json`, and whether it has epochs.
    pub replication: FileState<bool>,
    /// `epochs.json`, and whether it has epochs.
    pub epochs_copy: FileState<bool>,
    /// `config/lastRun.json`.
    pub last_run: FileState<RunRecord>,
    /// True if recovery has found the end of the log corrupt or missing.
    pub has_lost_tail: bool,
    /// True if the snapshot includes records after the end of the log.
    pub is_snapshot_ahead: bool,
    /// True if the replica has run without its replication settings, and has not rejoined its peers.
    pub is_detached: bool,
}

/// The reason why a log may lack messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cause {
    /// The store is new, or has lost a file.
    MissingFile,
    /// A file that could rule out a loss is unusable.
    CorruptFile,
    /// The store was restored or moved.
    CopiedFile,
    /// The last run may have had messages only in memory that has since been lost.
    UnflushedWrites,
    /// See [`Evidence::has_lost_tail`].
    LostTail,
    /// See [`Evidence::is_snapshot_ahead`].
    SnapshotAhead,
    /// See [`Evidence::is_detached`].
    Detached,
    /// An earlier run has recorded a doubt, and has not resolved it.
    Unresolved,
}

/// The doubts about a starting store, each with its first cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Verdict {
    /// The replica must catch up before an election (`isComplete`) or a promotion (`catchUpTo`)
    /// relies on its log.
    pub may_lack_acknowledged: Option<Cause>,
    /// Consumers may be ahead of the log, so a leader must record a lost tail (`mayLackTail`).
    pub may_lack_visible: Option<Cause>,
}

/// Returns the verdict on a store that starts in `mode`.
pub fn assess(evidence: &Evidence, mode: StoreMode) -> Verdict {
    let may_lack_acknowledged = match mode {
        StoreMode::Group => assess_election(evidence)
            .or(assess_member_epochs(evidence))
            .or(evidence.has_lost_tail.then_some(Cause::LostTail))
            .or(evidence.is_detached.then_some(Cause::Detached)),
        // A single broker can be a detached slave, which returns to its pair later.
        StoreMode::Pair | StoreMode::Single => assess_paired_epochs(evidence),
    };
    let may_lack_visible =
        assess_last_run(evidence).or(evidence.is_snapshot_ahead.then_some(Cause::SnapshotAhead));
    Verdict { may_lack_acknowledged, may_lack_visible }
}

fn assess_election(evidence: &Evidence) -> Option<Cause> {
    match &evidence.election {
        FileState::Unread => None,
        FileState::Missing => Some(Cause::MissingFile),
        FileState::Corrupt => Some(Cause::CorruptFile),
        FileState::Copied(_) => Some(Cause::CopiedFile),
        FileState::Valid(record) if !record.is_complete => Some(Cause::Unresolved),
        FileState::Valid(record) => {
            let is_flushed = record.is_closed || evidence.is_synced && !was_async(evidence);
            let is_cached = is_current_boot(evidence, record.boot_id.as_deref());
            (!is_flushed && !is_cached).then_some(Cause::UnflushedWrites)
        }
    }
}

/// Doubts a member that needs the copy of its epochs, which can be outdated. Without either file, the
/// log has no epochs, and every report of the member shows that.
fn assess_member_epochs(evidence: &Evidence) -> Option<Cause> {
    match (&evidence.replication, &evidence.epochs_copy) {
        (FileState::Missing, FileState::Valid(_)) => Some(Cause::MissingFile),
        (FileState::Corrupt, FileState::Valid(_)) => Some(Cause::CorruptFile),
        _ => None,
    }
}

/// Doubts a copied master or slave. A corrupt file stops the broker, and a log without the file
/// matches no other log.
fn assess_paired_epochs(evidence: &Evidence) -> Option<Cause> {
    match evidence.replication {
        // Without epochs, no hotfire master has relied on this store.
        FileState::Copied(has_epochs) => has_epochs.then_some(Cause::CopiedFile),
        _ => None,
    }
}

fn assess_last_run(evidence: &Evidence) -> Option<Cause> {
    match &evidence.last_run {
        // Earlier releases write no such file.
        FileState::Unread | FileState::Missing => None,
        FileState::Corrupt => Some(Cause::CorruptFile),
        FileState::Copied(_) => Some(Cause::CopiedFile),
        FileState::Valid(run) if run.may_lack_tail => Some(Cause::Unresolved),
        FileState::Valid(run) => {
            let boot_id = run.unflushed_in_boot.as_deref();
            let has_rebooted = boot_id.is_some() && !is_current_boot(evidence, boot_id);
            has_rebooted.then_some(Cause::UnflushedWrites)
        }
    }
}

/// Returns true if the last run is known to have used ASYNC_FLUSH, and ended without a final flush.
fn was_async(evidence: &Evidence) -> bool {
    match &evidence.last_run {
        FileState::Valid(run) | FileState::Copied(run) => run.unflushed_in_boot.is_some(),
        _ => false,
    }
}

/// Returns true if the page cache of the boot `recorded` still exists, as after a process crash.
fn is_current_boot(evidence: &Evidence, recorded: Option<&str>) -> bool {
    recorded.is_some() && recorded == evidence.boot_id.as_deref()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn causes(evidence: &Evidence, mode: StoreMode) -> [Option<Cause>; 2] {
        let verdict = assess(evidence, mode);
        [verdict.may_lack_acknowledged, verdict.may_lack_visible]
    }

    #[test]
    fn a_snapshot_ahead_of_the_log_affects_consumers_in_every_mode() {
        let evidence = Evidence { is_snapshot_ahead: true, ..Evidence::default() };
        for mode in [StoreMode::Single, StoreMode::Pair, StoreMode::Group] {
            assert_eq!(causes(&Evidence::default(), mode), [None, None]);
            assert_eq!(causes(&evidence, mode), [None, Some(Cause::SnapshotAhead)]);
        }
    }

    #[test]
    fn unknown_boots_are_different_boots() {
        let record = ElectionRecord { is_complete: true, is_closed: false, boot_id: None };
        let run = RunRecord { unflushed_in_boot: Some(String::new()), ..RunRecord::default() };
        let evidence = Evidence {
            election: FileState::Valid(record),
            last_run: FileState::Valid(run),
            ..Evidence::default()
        };
        assert_eq!(causes(&evidence, StoreMode::Group), [Some(Cause::UnflushedWrites); 2]);
    }

    #[test]
    fn a_graceful_restart_resolves_no_doubt() {
        let record = ElectionRecord { is_complete: false, is_closed: true, boot_id: None };
        let run = RunRecord { may_lack_tail: true, ..RunRecord::default() };
        let evidence = Evidence {
            election: FileState::Valid(record),
            last_run: FileState::Valid(run),
            ..Evidence::default()
        };
        assert_eq!(causes(&evidence, StoreMode::Group), [Some(Cause::Unresolved); 2]);
    }
}

//! The fault log: the faults that were actually injected. An invariant may excuse a loss only by
//! citing an entry of this log.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use serde::Serialize;

use crate::device::DeviceFailure;
use crate::disk::Tables;
use crate::lost_tail::LostTails;
use crate::site_events::Sites;

/// The assumed duration of a full disk in ms of true time, because the fault log does not record
/// when it ends.
const FULL_MS_MAX: u64 = 60_000;

/// The length of a ConsumeQueue entry in bytes.
const ENTRY_LEN: u64 = 20;

/// An injected fault, or a lifecycle event of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Fault {
    /// PK: the process was killed. Data that it had written to files survives.
    ProcessKill,
    /// PL: the power failed. Data that was not fsynced may be lost or torn.
    PowerLoss,
    /// DL: the disk was lost or wiped.
    DiskLost,
    /// BR: bytes of a file were silently corrupted.
    BitRot {
        /// The path of the corrupt file.
        path: String,
        /// The file offset of the first corrupt byte.
        offset: u64,
        /// The number of bytes that may be corrupt.
        len: u64,
    },
    /// MW: the device wrote a page to the wrong location. Each such write has two entries: one for
    /// the range that kept its old bytes, and one for the range that was overwritten.
    Misdirected {
        /// The path of the corrupt file.
        path: String,
        /// The file offset of the first wrong byte.
        offset: u64,
        /// The number of bytes that may be wrong.
        len: u64,
    },
    /// FE: an fsync returned an error.
    SyncError {
        /// The path of the file or directory.
        path: String,
    },
    /// FE: a write or a read returned an error.
    InputOutputError {
        /// The path of the file.
        path: String,
    },
    /// NS: a write or a file creation failed because the disk was full.
    NoSpace,
    /// ST: the process or its disk stalled, or became slow enough to delay flushes.
    Stall {
        /// The duration of the stall, or `u64::MAX` if it is not yet known.
        for_ms: u64,
    },
    /// EV: under memory pressure, the kernel evicted the pages that it considered clean, including
    /// pages that a failed fsync had left unwritten.
    PagesEvicted,
    /// NP: a network fault between this node and others, such as a partition, packet loss, a reset
    /// or a delay.
    Network {
        /// A description of the network fault.
        what: String,
        /// The duration of the fault.
        for_ms: u64,
    },
    /// CJ: the wall clock jumped or started to drift.
    Clock {
        /// The clock's error from now on, in ms.
        off_by_ms: i64,
    },
    /// RT: the node deleted a log segment for retention. It should be the oldest segment.
    Deleted(Deletion),
    /// The node started and is serving. Faults that affect only a process's memory end here.
    Started,
    /// The node shut down gracefully on request.
    Stopped,
    /// The node reported a fatal error. Its process is terminated after this entry.
    GaveUp,
    /// The node changed its role or truncated its log without a restart. Its store stayed open and
    /// was not flushed.
    RoleChanged,
    /// The node became the master or leader of its broker name. It was promoted, elected, or
    /// restarted and fetched its missing data from the other replicas.
    Leads {
        /// The end of the node's log at that moment. The node has all data below this offset.
        held_to: u64,
    },
    /// The node found another master or leader for its broker name, and now follows that node.
    SteppedDown {
        /// The start of the split brain in ms of true time. Either node may have sent the responses
        /// since then.
        both_since_ms: u64,
    },
}

impl Fault {
    /// Returns the two-letter code that reports and the coverage table use.
    pub fn code(&self) -> &'static str {
        match self {
            Fault::ProcessKill => "PK",
            Fault::PowerLoss => "PL",
            Fault::DiskLost => "DL",
            Fault::BitRot { .. } => "BR",
            Fault::Misdirected { .. } => "MW",
            Fault::SyncError { .. } | Fault::InputOutputError { .. } => "FE",
            Fault::NoSpace => "NS",
            Fault::Stall { .. } => "ST",
            Fault::PagesEvicted => "EV",
            Fault::Network { .. } => "NP",
            Fault::Clock { .. } => "CJ",
            Fault::Deleted(_) => "RT",
            Fault::Started => "UP",
            Fault::Stopped => "DN",
            Fault::GaveUp => "GU",
            Fault::RoleChanged => "RC",
            Fault::Leads { .. } => "LD",
            Fault::SteppedDown { .. } => "SD",
        }
    }

    /// Returns the file and byte range that this fault silently corrupted, if any.
    pub fn damage(&self) -> Option<(&str, Range<u64>)> {
        match self {
            Fault::BitRot { path, offset, len } | Fault::Misdirected { path, offset, len } => {
                Some((path, *offset..offset.saturating_add(*len)))
            }
            _ => None,
        }
    }

    /// Returns true if this fault corrupts a CommitLog.
    pub fn is_log_damage(&self) -> bool {
        self.damage().is_some_and(|(path, _)| is_log(path))
    }

    /// Returns true if this fault corrupts any part of the given CommitLog range.
    pub(crate) fn corrupts_log(&self, log: &Range<u64>) -> bool {
        let Some((path, range)) = self.damage().filter(|(path, _)| is_log(path)) else {
            return false;
        };
        let base = path.rsplit('/').next().and_then(|name| name.parse::<u64>().ok());
        base.is_some_and(|base| {
            base + range.start < log.end && log.start < base.saturating_add(range.end)
        })
    }

    /// Returns true if this fault corrupts the ConsumeQueue entry at queue offset `place`.
    fn corrupts_entry(&self, queue: (&str, u32), place: u64) -> bool {
        let entry = place * ENTRY_LEN..(place + 1) * ENTRY_LEN;
        let struck = self.corrupted_queue_bytes(queue);
        struck.is_some_and(|struck| struck.start < entry.end && entry.start < struck.end)
    }

    /// Returns the byte range of the given queue that this fault corrupts, if any.
    pub(crate) fn corrupted_queue_bytes(
        &self,
        (topic, queue_id): (&str, u32),
    ) -> Option<Range<u64>> {
        let (path, range) = self.damage()?;
        let mut parts = path.rsplit('/');
        let base = parts.next().and_then(|name| name.parse::<u64>().ok());
        let is_it = parts.next().and_then(|id| id.parse().ok()) == Some(queue_id)
            && parts.next() == Some(topic)
            && parts.next() == Some("consumequeue");
        base.filter(|_| is_it).map(|base| base + range.start..base.saturating_add(range.end))
    }

    /// Returns true if this fault terminates the node's process.
    pub fn ends(&self) -> bool {
        matches!(self, Fault::ProcessKill | Fault::PowerLoss | Fault::DiskLost | Fault::Stopped)
    }

    /// Returns true if this fault can lose unflushed data, but no other data.
    pub(crate) fn loses_unflushed_data(&self) -> bool {
        matches!(self, Fault::ProcessKill | Fault::PowerLoss | Fault::PagesEvicted)
    }

    /// Returns true for a failed fsync of a CommitLog segment or of the CommitLog directory.
    pub fn is_log_sync_error(&self) -> bool {
        matches!(self, Fault::SyncError { path } if is_log(path))
    }

    /// Returns true for a failed fsync, write or read of the CommitLog.
    pub fn is_log_error(&self) -> bool {
        match self {
            Fault::SyncError { path } | Fault::InputOutputError { path } => is_log(path),
            _ => false,
        }
    }

    /// Returns true for a failed fsync, write or read of any file.
    pub fn is_disk_error(&self) -> bool {
        matches!(self, Fault::SyncError { .. } | Fault::InputOutputError { .. })
    }

    /// Returns the base offset of the CommitLog segment whose fsync failed, if this is such a
    /// fault.
    pub fn failed_log_sync_base(&self) -> Option<u64> {
        let Fault::SyncError { path } = self else { return None };
        path.rsplit('/').next().filter(|_| is_log(path))?.parse().ok()
    }
}

/// Returns true if `path` is a CommitLog segment or the CommitLog directory.
fn is_log(path: &str) -> bool {
    path.split('/').any(|part| part == "commitlog")
}

/// The removal of a CommitLog segment while newer segments remained. Truncation during recovery is
/// not a deletion, because it removes the newest segment first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Deletion {
    /// The base offset of the segment.
    pub base: u64,
    /// The end offset of the segment. Messages below this offset are no longer guaranteed.
    pub end: u64,
    /// The store timestamp of the segment's newest record in ms, or `None` if it had no records.
    pub newest_ms: Option<u64>,
    /// The true time of the removal in ms. It equals the node's wall clock unless there was a clock
    /// fault.
    pub at_ms: u64,
    /// The node's retention time in ms.
    pub kept_ms: u64,
    /// The disk usage at the time of the removal, in percent.
    pub used_percent: u64,
    /// The disk usage, in percent, above which the node deletes segments regardless of their age.
    pub forcible_percent: u64,
    /// Whether an older segment remained.
    pub older_left: bool,
    /// Whether this was the last segment that contained a record.
    pub was_last: bool,
}

/// A leader's decision that the log starts at offset `to`.
#[derive(Clone, Debug)]
pub(crate) struct Release {
    pub(crate) node: String,
    pub(crate) at_ms: u64,
    pub(crate) to: u64,
    /// The index of the record in its broker's tree.
    pub(crate) index: usize,
}

/// The tables of the first master that had a base on the surviving branch, at log offset `offset`.
#[derive(Clone, Debug)]
pub(crate) struct Adoption {
    pub(crate) node: String,
    pub(crate) at_ms: u64,
    pub(crate) offset: u64,
    /// The index of the last record before `offset` in the broker's tree, which identifies the branch.
    pub(crate) last: Option<usize>,
    pub(crate) tables: Tables,
    /// The tier's manifest in the master's snapshot.
    pub(crate) tier: serde_json::Value,
}

/// A period of true time in which a replica ran as a single broker, or at a site that was taken over.
#[derive(Clone, Debug)]
pub(crate) struct Detachment {
    pub(crate) node: String,
    pub(crate) period: (u64, u64),
}

/// The replacement of a store with a copy. Both times are in ms of true time.
#[derive(Clone, Debug)]
pub(crate) struct Restore {
    pub(crate) node: String,
    pub(crate) copied_ms: u64,
    pub(crate) at_ms: u64,
}

/// One entry of the fault log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Entry {
    /// The entry's index in the fault log.
    pub index: usize,
    /// The time of the fault in ms of true time.
    pub at_ms: u64,
    /// The affected node.
    pub node: String,
    /// The fault or lifecycle event.
    pub fault: Fault,
}

impl Entry {
    /// Returns true for a deletion by age, which disturbs nothing.
    pub(crate) fn is_routine(&self) -> bool {
        matches!(&self.fault, Fault::Deleted(it) if it.used_percent < it.forcible_percent)
    }

    /// Returns when the fault's effect ends, in ms of true time.
    pub fn ends_ms(&self) -> u64 {
        match self.fault {
            Fault::Stall { for_ms } | Fault::Network { for_ms, .. } => {
                self.at_ms.saturating_add(for_ms)
            }
            Fault::NoSpace => self.at_ms + FULL_MS_MAX,
            _ => self.at_ms,
        }
    }
}

/// Formats a fault log entry as one line.
pub fn told(entry: &Entry, epoch_ms: u64) -> String {
    let seconds = entry.at_ms.saturating_sub(epoch_ms) as f64 / 1_000.0;
    let Entry { index, node, fault, .. } = entry;
    format!("fault {index} at {seconds:.3} s on {node}, {} {fault:?}", fault.code())
}

/// The fault log: an append-only list of all faults in a run, ordered by true time.
#[derive(Clone, Debug, Default)]
pub struct Ledger {
    entries: Vec<Entry>,
    /// The indexes of each node's entries.
    by_node: BTreeMap<String, Vec<usize>>,
    /// The node of each shutdown request, and the index of the next entry. A request is not an entry
    /// itself, because it excuses no violation of the guarantees that clients observe.
    shutdown_requests: Vec<(String, usize)>,
    /// The true time of the last event before each shutdown request.
    pub(crate) shutdowns_ms: Vec<u64>,
    /// The release records that any replica has written, including truncated records.
    pub(crate) releases: Vec<Release>,
    /// The nodes and true times at which disk usage was near or above the ratio for forced deletion.
    pub(crate) full_disks: Vec<(String, u64)>,
    /// The brokers' `duplicateSendWindow`, if it is set.
    pub(crate) duplicate_window_ms: Option<u64>,
    /// Whether the brokers fail sends on purpose, as in `hotfire chaos`. Those faults have no entries.
    pub(crate) has_chaos: bool,
    /// The nodes and true times at which disk usage was at or above the level of a warning.
    pub(crate) filling_disks: Vec<(String, u64)>,
    /// The node and the path of each file that a fault has removed.
    pub(crate) lost_files: Vec<(String, String)>,
    pub(crate) restores: Vec<Restore>,
    /// The nodes and true times at which a server completed its startup, which ends its downtime.
    pub(crate) startups: Vec<(String, u64)>,
    pub(crate) detachments: Vec<Detachment>,
    /// The node and the bytes of each record that is set aside and reported at the end of the run.
    pub(crate) set_aside: BTreeSet<(String, Bytes)>,
    pub(crate) lost_tails: LostTails,
    /// The true time at which each action of several steps began, and its name in scenario files.
    pub(crate) actions: Vec<(u64, String)>,
    pub(crate) device_failures: Vec<DeviceFailure>,
    /// When a name server was partitioned permanently. Another one remains, so this excuses no outage.
    pub(crate) namesrv_partitioned_ms: Option<u64>,
    /// The adoption of each base.
    pub(crate) adoptions: BTreeMap<u64, Adoption>,
    /// See [`Watch::retain_transactions`](crate::Watch::retain_transactions).
    pub(crate) transaction_retention_ms: u64,
    /// See [`Watch::keep_unconsumed`](crate::Watch::keep_unconsumed).
    pub(crate) keeps_unconsumed: bool,
    /// The nodes and true times at which a token of the fault budget returned.
    pub(crate) returned_tokens: Vec<(String, u64)>,
    /// See [`Watch::healed`](crate::Watch::healed).
    pub(crate) healed_ms: Option<u64>,
    /// The true times at which the cluster had converged.
    pub(crate) convergences_ms: Vec<u64>,
    /// See [`Watch::locate_namesrvs`](crate::Watch::locate_namesrvs).
    pub(crate) namesrv_hosts: Vec<String>,
    pub(crate) sites: Option<Sites>,
}

impl Ledger {
    /// Returns the sites of the replica group that has a standby, if any.
    pub fn sites(&self) -> Option<&Sites> {
        self.sites.as_ref()
    }

    /// Creates an empty fault log.
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends an injected fault and returns its index.
    ///
    /// # Panics
    /// Panics if `at_ms` is earlier than the last entry.
    pub fn append(&mut self, at_ms: u64, node: impl Into<String>, fault: Fault) -> usize {
        let index = self.entries.len();
        assert!(
            self.entries.last().is_none_or(|last| last.at_ms <= at_ms),
            "true time must not run backwards"
        );
        let node = node.into();
        self.by_node.entry(node.clone()).or_default().push(index);
        self.entries.push(Entry { index, at_ms, node, fault });
        index
    }

    /// Records that the running process of `node` was requested to shut down gracefully.
    pub(crate) fn request_shutdown(&mut self, node: &str) {
        self.shutdown_requests.push((node.to_owned(), self.entries.len()));
    }

    /// Returns true if the process that `end` terminated had been requested to shut down.
    pub(crate) fn was_shutting_down(&self, end: &Entry) -> bool {
        self.shutdown_requests.iter().filter(|(node, _)| *node == end.node).any(|(node, from)| {
            let next_end = self.of(node).find(|entry| entry.index >= *from && entry.fault.ends());
            next_end.is_some_and(|entry| entry.index == end.index)
        })
    }

    /// Returns true if `entry` is a leadership transfer that belongs to a shutdown request.
    pub(crate) fn is_shutdown_transfer(&self, entry: &Entry) -> bool {
        self.shutdown_requests
            .iter()
            .any(|(node, next)| *node == entry.node && *next == entry.index)
    }

    /// Returns the true time at which the fault of `entry` was removed. Healing can precede
    /// [`Entry::ends_ms`].
    pub(crate) fn removed_ms(&self, entry: &Entry) -> u64 {
        entry.ends_ms().min(self.healed_ms.unwrap_or(u64::MAX))
    }

    /// Returns the first convergence after `at_ms`, or `u64::MAX` if there is none.
    pub(crate) fn next_convergence_ms(&self, at_ms: u64) -> u64 {
        let later = self.convergences_ms.iter().find(|converged_ms| **converged_ms > at_ms);
        later.copied().unwrap_or(u64::MAX)
    }

    /// Returns the true time until which `entry` can explain missing or unreadable data. A loss
    /// ends when its replica's token returns, and an I/O error ends when the cluster converges.
    pub fn excused_until_ms(&self, entry: &Entry) -> u64 {
        let mut tokens = self.returned_tokens.iter();
        let token = tokens.find(|(node, at_ms)| *node == entry.node && *at_ms > entry.at_ms);
        let whole_ms = token.map_or(u64::MAX, |(_, at_ms)| *at_ms);
        let converged_ms = self.next_convergence_ms(entry.at_ms);
        match &entry.fault {
            Fault::DiskLost | Fault::PowerLoss => whole_ms.min(converged_ms),
            fault if fault.is_log_damage() => whole_ms,
            // Other files are repaired only when a read reaches the corrupt bytes.
            fault if fault.damage().is_some() => u64::MAX,
            _ => converged_ms,
        }
    }

    /// Returns true if `entry` has corrupted a log that was not yet repaired at `at_ms`.
    pub(crate) fn is_unrepaired(&self, entry: &Entry, at_ms: u64) -> bool {
        entry.fault.is_log_damage() && self.excused_until_ms(entry) >= at_ms
    }

    /// Returns true if the replica on `node` has run as a single broker.
    pub fn was_detached(&self, node: &str) -> bool {
        self.detachments.iter().any(|detachment| detachment.node == node)
    }

    /// Returns true if the disk of `node` was corrupt, or was full or replaced since `from_ms`. Its
    /// set-aside records are not replicated.
    pub fn may_have_lost_set_aside(&self, node: &str, from_ms: u64) -> bool {
        let mut later = self.of(node).filter(|entry| entry.ends_ms() >= from_ms);
        let full_disks = self.full_disks.iter().map(|(other, at_ms)| (other, at_ms));
        let restores = self.restores.iter().map(|restore| (&restore.node, &restore.at_ms));
        let mut others = full_disks.chain(restores);
        later.any(|entry| matches!(entry.fault, Fault::DiskLost | Fault::NoSpace))
            // A repair restores only the log.
            || self.of(node).any(|entry| entry.fault.is_log_damage())
            || others.any(|(other, at_ms)| other == node && at_ms + FULL_MS_MAX >= from_ms)
    }

    /// Returns all entries, oldest first.
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// Returns the entries of `node`, oldest first.
    pub fn of<'a>(&'a self, node: &str) -> impl DoubleEndedIterator<Item = &'a Entry> {
        let indexes = self.by_node.get(node).map_or(&[][..], Vec::as_slice);
        indexes.iter().map(|index| &self.entries[*index])
    }

    /// Returns the fault that terminated `node`, or `None` if the node is running.
    pub fn down(&self, node: &str) -> Option<&Entry> {
        let is_step = |entry: &&Entry| entry.fault.ends() || entry.fault == Fault::Started;
        self.of(node).rev().find(is_step).filter(|entry| entry.fault.ends())
    }

    /// Returns true if `entry` is a normal part of a startup or a leader change rather than a
    /// fault. If a role cannot change in place, the broker stops and immediately restarts.
    pub(crate) fn is_role_change(&self, entry: &Entry) -> bool {
        let is_start = |it: &Entry| it.fault == Fault::Started && it.at_ms == entry.at_ms;
        match entry.fault {
            Fault::Started
            | Fault::RoleChanged
            | Fault::Leads { .. }
            | Fault::SteppedDown { .. } => true,
            Fault::Stopped => self.of(&entry.node).any(is_start),
            _ => false,
        }
    }

    /// Returns the entries of `node` from its last startup before `until_ms` up to `until_ms`.
    pub fn since_start(&self, node: &str, until_ms: u64) -> Vec<&Entry> {
        let mut since: Vec<&Entry> = Vec::new();
        for entry in self.of(node).take_while(|entry| entry.at_ms <= until_ms) {
            if entry.fault == Fault::Started {
                since.clear();
            }
            since.push(entry);
        }
        since
    }

    /// Returns the first failed fsync, write or read of `node`'s log since its last startup.
    pub fn failed_log(&self, node: &str) -> Option<&Entry> {
        let since = self.since_start(node, u64::MAX);
        since.into_iter().find(|entry| entry.fault.is_log_error())
    }

    /// Returns the segment deletions of `node`, oldest first.
    pub fn deletions<'a>(&'a self, node: &str) -> impl Iterator<Item = &'a Deletion> {
        self.of(node).filter_map(|entry| match &entry.fault {
            Fault::Deleted(deletion) => Some(deletion),
            _ => None,
        })
    }

    /// Returns the segment deletions of `node` since its last process exited, newest first. During
    /// a startup, these are the segments that the startup itself deleted, for example on a full
    /// disk.
    pub fn deletions_since_end<'a>(&'a self, node: &str) -> impl Iterator<Item = &'a Deletion> {
        let since = self.of(node).rev().take_while(|entry| !entry.fault.ends());
        since.filter_map(|entry| match &entry.fault {
            Fault::Deleted(deletion) => Some(deletion),
            _ => None,
        })
    }

    /// Returns true if a fault corrupted any part of the given range of `node`'s CommitLog.
    pub fn is_struck(&self, node: &str, log: &Range<u64>) -> bool {
        self.of(node).any(|entry| entry.fault.corrupts_log(log))
    }

    /// Returns true if a fault corrupted the given CommitLog range since `node`'s last process
    /// exited. During a startup, this covers the faults of that startup.
    pub fn is_struck_since_end(&self, node: &str, log: &Range<u64>) -> bool {
        let mut since = self.of(node).rev().take_while(|entry| !entry.fault.ends());
        since.any(|entry| entry.fault.corrupts_log(log))
    }

    /// Returns true if a fault corrupted `node`'s ConsumeQueue entry at queue offset `place`.
    pub fn is_entry_struck(&self, node: &str, queue: (&str, u32), place: u64) -> bool {
        self.of(node).any(|entry| entry.fault.corrupts_entry(queue, place))
    }

    /// Returns true if a fault corrupted the queue entry at `place` or an earlier entry. Recovery
    /// rebuilds the queue from the corrupt entry onward.
    pub fn is_made_anew(&self, node: &str, queue: (&str, u32), place: u64) -> bool {
        let strikes = |fault: &Fault| fault.corrupted_queue_bytes(queue);
        let mut struck = self.of(node).filter_map(|entry| strikes(&entry.fault));
        struck.any(|struck| struck.start < (place + 1) * ENTRY_LEN)
    }

    /// Returns true if a fault corrupted the queue entry at `place` since `node`'s last process
    /// exited.
    pub fn is_entry_struck_since_end(&self, node: &str, queue: (&str, u32), place: u64) -> bool {
        let mut since = self.of(node).rev().take_while(|entry| !entry.fault.ends());
        since.any(|entry| entry.fault.corrupts_entry(queue, place))
    }

    /// Returns the first fault that corrupted `node`'s CommitLog and has not been repaired.
    pub fn log_rot(&self, node: &str) -> Option<&Entry> {
        self.of(node).find(|entry| self.is_unrepaired(entry, u64::MAX))
    }
}

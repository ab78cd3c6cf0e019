//! Determines whether one replica still has a message, given the faults injected on its node.
//!
//! | outcome, mode | kill | power loss | disk lost | bit rot |
//! |---|---|---|---|---|
//! | `OK`, sync flush | kept | kept | gone | may be lost at or after the corruption |
//! | `OK`, sync flush, `WAIT=false` | as async flush | | | |
//! | `OK`, async flush | kept | kept if acknowledged more than H earlier | gone | as above |
//! | `OK`, async flush, pool | kept if acknowledged more than C earlier | kept if more than H + C earlier | gone | as above |
//! | `WEAK` | as `OK` | may be lost | gone | as above |
//!
//! If the condition of a "kept if" cell is false, the message may be lost.
//!
//! A crash does not excuse a message that a standalone broker still had after a later startup.
//!
//! Corruption that no recovery has scanned yet also affects messages that are sent after the fault.
//!
//! If retention deleted a segment, every message below the end of that segment is gone.
//!
//! H, the flush horizon, is the maximum time that an append waits for its flush. C, the commit
//! horizon, is the maximum time that an append stays in the process's buffer pool. Every stall of
//! the node extends both, because nothing is written during a stall.
//!
//! After a failed fsync of the log, unflushed data exists only in the page cache. Any later power
//! loss or eviction of clean pages may lose it, unless it was acknowledged with `OK` under sync
//! flush. Messages appended after such pages and before the next startup are lost with them,
//! because that recovery finds a hole and truncates the log there.

use message::PhysicalOffset;

use crate::cluster::{Flush, RECORD_LEN_BOUND, Replica};
use crate::ledger::{Entry, Fault, Ledger};
use crate::outcome::Class;

/// The outcome, timing and log offset that a broker's response reported for a message.
#[derive(Clone, Copy, Debug)]
pub struct Said {
    /// The outcome class of the response.
    pub class: Class,
    /// The start of the request in ms of true time. The append did not happen earlier.
    pub from_ms: u64,
    /// The arrival of the response in ms of true time. The append did not happen later.
    pub at_ms: u64,
    /// The message's log offset, if the response contained it.
    pub address: Option<PhysicalOffset>,
    /// Whether the request asked to wait for the flush, on brokers whose flush mode supports that.
    pub waits: bool,
    /// Whether a client has read the message. Data in the buffer pool is not visible, so a process
    /// kill cannot lose a message that was read.
    pub shown: bool,
    /// An upper bound on the length of the record at `address`, if the message has no later record.
    pub len_max: Option<u64>,
    /// The number of fault log entries after which the message was found in the recovered log.
    pub survived: usize,
}

impl Said {
    /// Creates the response `OK` to a request that waits for the flush.
    pub(crate) fn ok(from_ms: u64, at_ms: u64, address: Option<PhysicalOffset>) -> Self {
        let (class, waits, shown) = (Class::Ok, true, false);
        Self { class, from_ms, at_ms, address, waits, shown, len_max: None, survived: 0 }
    }

    /// Returns the effective flush mode of this response.
    fn flush(&self, replica: &Replica) -> Flush {
        if self.waits { replica.flush } else { Flush::Async }
    }

    /// Returns the replica's commit horizon if the message may still have been in the buffer pool.
    fn commit_ms(&self, replica: &Replica) -> Option<u64> {
        replica.commit_ms.filter(|_| !self.shown)
    }
}

/// The state of a message on one replica after all faults so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The replica must still have the message.
    Kept,
    /// The message may have been lost because of the fault log entry with this index.
    Perhaps(usize),
    /// The message was removed by the fault log entry with this index.
    Gone(usize),
}

impl Fate {
    /// Returns the index of the fault log entry that excuses a loss.
    pub fn excuse(self) -> Option<usize> {
        match self {
            Fate::Kept => None,
            Fate::Perhaps(index) | Fate::Gone(index) => Some(index),
        }
    }
}

/// Returns the fate of a message after all faults in the fault log, on a replica that had the
/// message when it was acknowledged with `OK` or `WEAK`.
#[deprecated(note = "the reference model observes loss instead")]
pub fn fate(said: &Said, replica: &Replica, ledger: &Ledger) -> Fate {
    fate_since(said, replica, ledger, 0)
}

/// Returns the fate of a message on a replica that had it when the fault log received the entry with
/// index `held`. Earlier faults count only if their effect was latent.
pub(crate) fn fate_since(said: &Said, replica: &Replica, ledger: &Ledger, held: usize) -> Fate {
    first_loss(said, replica, ledger, held, |_| true)
}

/// Returns the fate of a committed message on a replica. A step-down truncates only uncommitted
/// messages, so it is no excuse here.
pub(crate) fn committed_fate(said: &Said, replica: &Replica, ledger: &Ledger) -> Fate {
    first_loss(said, replica, ledger, 0, |fault| !matches!(fault, Fault::SteppedDown { .. }))
}

/// Returns the fate of a message after those faults from index `held` on that match `applies`.
fn first_loss(
    said: &Said,
    replica: &Replica,
    ledger: &Ledger,
    held: usize,
    applies: fn(&Fault) -> bool,
) -> Fate {
    let struck = |entry: &Entry| entry.index >= held && entry.at_ms >= said.from_ms;
    let mut since =
        ledger.of(&replica.node).filter(|entry| struck(entry) || is_latent(entry, ledger, said));
    match since.find(|entry| applies(&entry.fault) && excuses(entry, said, replica, ledger)) {
        None => Fate::Kept,
        Some(entry) if matches!(entry.fault, Fault::DiskLost | Fault::Deleted(_)) => {
            Fate::Gone(entry.index)
        }
        Some(entry) => Fate::Perhaps(entry.index),
    }
}

/// Returns true if a fault from before the request can still cause the loss of its append. This
/// applies to log corruption that no recovery has scanned yet: the first recovery that scans the
/// tail truncates it at the corruption, including later appends. Whatever that recovery keeps is
/// valid or quarantined, and is never truncated again. The page cache can hide a misdirected write
/// until the next power loss.
fn is_latent(entry: &Entry, ledger: &Ledger, said: &Said) -> bool {
    if entry.fault == Fault::PagesEvicted {
        return follows_hole(entry, said, ledger);
    }
    let shows = |fault: &Fault| match &entry.fault {
        Fault::BitRot { .. } => fault.ends(),
        _ => *fault == Fault::PowerLoss || *fault == Fault::DiskLost,
    };
    let since = ledger.of(&entry.node).filter(|later| later.index > entry.index);
    let mut walks = since
        .take_while(|later| later.at_ms <= said.from_ms)
        .skip_while(|later| !shows(&later.fault));
    entry.fault.damage().is_some() && !walks.any(|later| later.fault == Fault::Started)
}

/// Returns true if this fault may have caused the loss of a message that was acknowledged with `OK`
/// or `WEAK`.
fn excuses(entry: &Entry, said: &Said, replica: &Replica, ledger: &Ledger) -> bool {
    match &entry.fault {
        fault if fault.loses_unflushed_data() && entry.index < said.survived => false,
        Fault::DiskLost => true,
        Fault::ProcessKill | Fault::PowerLoss if is_left_in_pool(entry, said, replica, ledger) => {
            true
        }
        // Retention removes exactly the messages below the end of the deleted segment.
        Fault::Deleted(deletion) => said.address.is_some_and(|at| at.0 < deletion.end),
        Fault::BitRot { path, offset, .. } | Fault::Misdirected { path, offset, .. } => {
            corruption_affects(path, *offset, said)
        }
        Fault::PowerLoss => match (said.class, said.flush(replica)) {
            (Class::Weak, _) => true,
            (_, Flush::Sync) => false,
            (_, Flush::Async) => match flush(entry, said, replica, ledger) {
                Flushed::Failed => true,
                Flushed::By(due_ms) => entry.at_ms <= due_ms,
            },
        },
        // Data written to a file survives in the page cache, so a kill loses only the buffer pool.
        Fault::ProcessKill => said.commit_ms(replica).is_some_and(|commit_ms| {
            entry.at_ms <= committed_by(entry, said, commit_ms, replica, ledger)
        }),
        Fault::PagesEvicted => match (said.class, said.flush(replica)) {
            (Class::Ok, Flush::Sync) => false,
            _ => {
                matches!(flush(entry, said, replica, ledger), Flushed::Failed)
                    || follows_hole(entry, said, ledger)
            }
        },
        Fault::SyncError { .. }
        | Fault::InputOutputError { .. }
        | Fault::NoSpace
        | Fault::Stall { .. }
        | Fault::Network { .. }
        | Fault::Clock { .. }
        | Fault::Started
        | Fault::Stopped
        | Fault::GaveUp
        | Fault::RoleChanged
        | Fault::Leads { .. } => false,
        // The replica truncates what the new leader lacks. See `committed_fate` for the exception.
        Fault::SteppedDown { .. } => true,
    }
}

/// The result of the flush of a message that was acknowledged before it was flushed.
enum Flushed {
    /// The message is durable by this time, in ms of true time.
    By(u64),
    /// An fsync that may have covered the message failed, so it may never leave the page cache.
    Failed,
}

/// Returns the result of a message's flush, given the faults up to `loss`.
fn flush(loss: &Entry, said: &Said, replica: &Replica, ledger: &Ledger) -> Flushed {
    let horizon_ms = replica.horizon_ms + said.commit_ms(replica).unwrap_or(0);
    let mut due_ms = said.at_ms.saturating_add(horizon_ms);
    let mut stalled_to_ms = 0;
    for entry in ledger.of(&replica.node).filter(|entry| entry.at_ms <= loss.at_ms) {
        let is_within = entry.at_ms <= due_ms;
        match &entry.fault {
            Fault::Stall { for_ms } => {
                stalled_to_ms = entry.at_ms.saturating_add(*for_ms).max(stalled_to_ms);
                due_ms = stalled(entry, *for_ms, said, due_ms);
            }
            // After a failed fsync, the kernel marks the dirty pages as clean.
            fault if fault.is_log_sync_error() && is_within && entry.at_ms >= said.from_ms => {
                return Flushed::Failed;
            }
            // A dead process does not flush. The horizon restarts at the next startup.
            Fault::ProcessKill if is_within && entry.at_ms >= said.from_ms => due_ms = u64::MAX,
            // A delayed message may have been stored long after this startup.
            Fault::Started if due_ms == u64::MAX => {
                due_ms = entry.at_ms.max(said.at_ms).max(stalled_to_ms).saturating_add(horizon_ms);
            }
            // A graceful shutdown flushes everything.
            Fault::Stopped if entry.at_ms >= said.at_ms => due_ms = due_ms.min(entry.at_ms),
            _ => {}
        }
    }
    Flushed::By(due_ms)
}

/// Returns true if the append may follow a hole that this eviction created. The sequence is:
///
/// 1. The kernel's background writeback of the log fails, and no fsync has reported it yet.
/// 2. A message is appended.
/// 3. The pages before the message are evicted. This can also happen before step 2.
/// 4. An fsync finally fails, the broker exits, and its next recovery truncates the log at the hole.
fn follows_hole(eviction: &Entry, said: &Said, ledger: &Ledger) -> bool {
    let (at, from_ms) = (eviction.index, said.from_ms);
    let until = |entry: &&Entry| entry.index < at || entry.at_ms <= from_ms;
    let until = ledger.of(&eviction.node).take_while(until);
    until.fold(false, |unwritten, entry| match &entry.fault {
        // The recovery scanned the tail and fsynced the part that it kept.
        Fault::Started => false,
        fault if fault.is_log_sync_error() => {
            unwritten || entry.index < at && entry.at_ms <= from_ms
        }
        _ => unwritten,
    })
}

/// Returns the true time in ms by which the message has moved from the buffer pool to a file, given
/// the faults up to `loss`.
fn committed_by(
    loss: &Entry,
    said: &Said,
    commit_ms: u64,
    replica: &Replica,
    ledger: &Ledger,
) -> u64 {
    let due_ms = said.at_ms.saturating_add(commit_ms);
    let before = ledger.of(&replica.node).filter(|entry| entry.at_ms <= loss.at_ms);
    before.fold(due_ms, |due_ms, entry| match &entry.fault {
        Fault::Stall { for_ms } => stalled(entry, *for_ms, said, due_ms),
        _ => due_ms,
    })
}

/// Returns true if a write to the log failed while the message may have been in the buffer pool of
/// the process that `loss` ends. The store never retries a write, so the message stays in the pool.
fn is_left_in_pool(loss: &Entry, said: &Said, replica: &Replica, ledger: &Ledger) -> bool {
    let Some(commit_ms) = said.commit_ms(replica) else { return false };
    let earlier = ledger.of(&replica.node).rev().skip_while(|entry| entry.index >= loss.index);
    earlier.take_while(|entry| entry.fault != Fault::Started).any(|entry| {
        entry.fault.is_log_error()
            && !entry.fault.is_log_sync_error()
            && (said.from_ms..=committed_by(entry, said, commit_ms, replica, ledger))
                .contains(&entry.at_ms)
    })
}

/// Returns the deadline `due_ms`, extended by the stall if the stall overlaps the wait.
fn stalled(entry: &Entry, for_ms: u64, said: &Said, due_ms: u64) -> u64 {
    let overlaps = entry.at_ms.saturating_add(for_ms) >= said.from_ms;
    let longer = if overlaps && entry.at_ms <= due_ms { for_ms } else { 0 };
    due_ms.saturating_add(longer)
}

/// Returns true if corruption at `offset` of the file `path` may affect the message's record. It
/// affects the record that it hits and all later records, because recovery stops at the first
/// corrupt record.
fn corruption_affects(path: &str, offset: u64, said: &Said) -> bool {
    let mut parts = path.rsplit('/');
    let (name, dir) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    if dir != "commitlog" {
        return false;
    }
    match (name.parse::<u64>(), said.address) {
        (Ok(base), Some(PhysicalOffset(address))) => {
            base + offset < address.saturating_add(said.len_max.unwrap_or(RECORD_LEN_BOUND))
        }
        _ => true,
    }
}

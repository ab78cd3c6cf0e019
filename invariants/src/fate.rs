//! What became of a message on one copy of its log, given the faults that really struck there.
//!
//! | outcome, mode | kill | power loss | disk lost | bit rot |
//! |---|---|---|---|---|
//! | `OK`, sync flush | kept | kept | gone | perhaps, at and behind the place |
//! | `OK`, sync flush, `WAIT=false` | as async flush | | | |
//! | `OK`, async flush | kept | kept if answered more than H before, else perhaps | gone | as above |
//! | `OK`, async flush, pool | kept if answered more than C before | so, H + C before | gone | so |
//! | `WEAK` | as `OK` | perhaps | gone | as above |
//!
//! Damage that no start has come by yet counts also for what is sent after it struck.
//!
//! Where the node deleted the head of its log, everything below the deleted file's end is gone.
//!
//! Where the pool's row says kept it says perhaps otherwise.
//!
//! H, the horizon, is the longest time an append may wait for its flush. It grows by every stall of
//! the node, because nothing is flushed meanwhile. C is the longest time that an append may stay in
//! a private buffer of the process, likewise. A failed sync of the log leaves whatever was not
//! flushed before in the cache only: a later power loss takes it, however late, and so does an
//! eviction of clean pages, unless it was answered `OK` under sync flush. What is appended behind
//! such pages before the next start goes with them: that start finds a hole and cuts there.

use message::PhysicalOffset;

use crate::ledger::{Entry, Fault, Ledger};
use crate::outcome::Class;

/// The room an append needs from the moment its flush is due: scheduling and the disk itself.
const FLUSH_SLACK_MS: u64 = 1_000;

/// The room a commit needs from the moment it is due: it is a copy in memory.
const COMMIT_SLACK_MS: u64 = 100;

/// No record of a simulated run is longer; bit rot this far behind a record's start spares it.
pub(crate) const RECORD_LEN_BOUND: u64 = 64 * 1024;

/// When a broker acknowledges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flush {
    /// After its log is synced.
    Sync,
    /// After the append; the sync follows.
    Async,
}

/// One copy of a broker's log: a node and its disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replica {
    /// The node it runs on, as the ledger calls it.
    pub node: String,
    /// When it acknowledges.
    pub flush: Flush,
    /// H, in ms; see [`horizon_ms`].
    pub horizon_ms: u64,
    /// C, in ms, where appends go to a pool of private buffers first; see [`commit_horizon_ms`].
    pub commit_ms: Option<u64>,
}

/// H of a broker that looks every `flush_interval_ms` and then flushes at least `flush_pages_least`
/// pages, or everything if `flush_thorough_ms` have passed.
pub fn horizon_ms(flush_interval_ms: u64, flush_pages_least: u64, flush_thorough_ms: u64) -> u64 {
    let deferred = if flush_pages_least > 0 { flush_thorough_ms } else { 0 };
    // Twice the interval: an append just behind one look waits for the whole next one.
    2 * flush_interval_ms + deferred + FLUSH_SLACK_MS
}

/// C of a broker that commits at the latest `commit_delay_ms` after an append.
pub fn commit_horizon_ms(commit_delay_ms: u64) -> u64 {
    commit_delay_ms + COMMIT_SLACK_MS
}

/// What was said about a message, and when.
#[derive(Clone, Copy, Debug)]
pub struct Said {
    /// What the answer proved.
    pub class: Class,
    /// When the request began, in ms of true time: the append was not earlier.
    pub from_ms: u64,
    /// When the answer was there, in ms of true time: the append was not later.
    pub at_ms: u64,
    /// Where the message stands in the log, if the answer said so.
    pub address: Option<PhysicalOffset>,
    /// Whether the answer waited for the flush, where the broker lets answers wait.
    pub waits: bool,
    /// Whether a client was shown it: nothing is visible while it stands in a private buffer, so
    /// the end of the process takes none of it.
    pub shown: bool,
}

impl Said {
    /// When this was said: after the flush, or before.
    fn flush(&self, replica: &Replica) -> Flush {
        if self.waits { replica.flush } else { Flush::Async }
    }

    /// C of the copy, where this may still have stood in a private buffer.
    fn commit_ms(&self, replica: &Replica) -> Option<u64> {
        replica.commit_ms.filter(|_| !self.shown)
    }
}

/// What became of a message on one copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// It is there.
    Kept,
    /// It may be there or not, because of the ledger's entry with this index.
    Perhaps(usize),
    /// It is not there any more, because of that entry.
    Gone(usize),
}

impl Fate {
    /// The entry of the ledger that excuses a loss.
    pub fn excuse(self) -> Option<usize> {
        match self {
            Fate::Kept => None,
            Fate::Perhaps(index) | Fate::Gone(index) => Some(index),
        }
    }
}

/// What became of a message on a copy that had it when it was answered `OK` or `WEAK`, after all
/// faults in the ledger.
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
        ledger.of(&replica.node).filter(|entry| struck(entry) || lies_in_wait(entry, ledger, said));
    match since.find(|entry| applies(&entry.fault) && excuses(entry, said, replica, ledger)) {
        None => Fate::Kept,
        Some(entry) if matches!(entry.fault, Fault::DiskLost | Fault::Deleted(_)) => {
            Fate::Gone(entry.index)
        }
        Some(entry) => Fate::Perhaps(entry.index),
    }
}

/// Whether a fault that struck before the request began can have taken its append all the same:
/// damage of the log that no start has come by since. What is appended behind it stands in the same
/// tail, and the first start that walks it cuts it at the damage; what that start leaves is sound,
/// or on record and never cut again. The cache may hide a misdirected page until the power fails.
fn lies_in_wait(entry: &Entry, ledger: &Ledger, said: &Said) -> bool {
    if entry.fault == Fault::PagesEvicted {
        return stands_behind_hole(entry, said, ledger);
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

/// Whether this fault may have taken a message that was answered `OK` or `WEAK`.
fn excuses(entry: &Entry, said: &Said, replica: &Replica, ledger: &Ledger) -> bool {
    match &entry.fault {
        Fault::DiskLost => true,
        // Retention: what stood below the end of a deleted file, and nothing else.
        Fault::Deleted(deletion) => said.address.is_some_and(|at| at.0 < deletion.end),
        Fault::BitRot { path, offset, .. } | Fault::Misdirected { path, offset, .. } => {
            rots(path, *offset, said.address)
        }
        Fault::PowerLoss => match (said.class, said.flush(replica)) {
            (Class::Weak, _) => true,
            (_, Flush::Sync) => false,
            (_, Flush::Async) => match flush(entry, said, replica, ledger) {
                Flushed::Failed => true,
                Flushed::By(due_ms) => entry.at_ms <= due_ms,
            },
        },
        // What was written into a file stays with the kernel.
        Fault::ProcessKill => said.commit_ms(replica).is_some_and(|commit_ms| {
            entry.at_ms <= committed_by(entry, said, commit_ms, replica, ledger)
        }),
        Fault::PagesEvicted => match (said.class, said.flush(replica)) {
            (Class::Ok, Flush::Sync) => false,
            _ => {
                matches!(flush(entry, said, replica, ledger), Flushed::Failed)
                    || stands_behind_hole(entry, said, ledger)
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
        | Fault::Leads { .. } => false,
        // The replica truncates what the new leader lacks. See `committed_fate` for the exception.
        Fault::SteppedDown { .. } => true,
    }
}

/// What became of the flush of a message that was answered before it.
enum Flushed {
    /// It is durable by then, in ms of true time.
    By(u64),
    /// A sync failed that it may have been part of: it is in the cache only, and never elsewhere.
    Failed,
}

/// What became of a message's flush, given what struck until `strike`.
fn flush(strike: &Entry, said: &Said, replica: &Replica, ledger: &Ledger) -> Flushed {
    let horizon_ms = replica.horizon_ms + said.commit_ms(replica).unwrap_or(0);
    let mut due_ms = said.at_ms.saturating_add(horizon_ms);
    let mut stalled_to_ms = 0;
    for entry in ledger.of(&replica.node).filter(|entry| entry.at_ms <= strike.at_ms) {
        let is_within = entry.at_ms <= due_ms;
        match &entry.fault {
            Fault::Stall { for_ms } => {
                stalled_to_ms = entry.at_ms.saturating_add(*for_ms).max(stalled_to_ms);
                due_ms = stalled(entry, *for_ms, said, due_ms);
            }
            // The kernel says that the dirty pages are clean.
            fault if fault.is_log_sync_error() && is_within && entry.at_ms >= said.from_ms => {
                return Flushed::Failed;
            }
            // Nobody flushes while the process is dead; the start after it begins anew.
            Fault::ProcessKill if is_within && entry.at_ms >= said.from_ms => due_ms = u64::MAX,
            // A delayed message may have been stored long after this start.
            Fault::Started if due_ms == u64::MAX => {
                due_ms = entry.at_ms.max(said.at_ms).max(stalled_to_ms).saturating_add(horizon_ms);
            }
            // A clean stop flushes everything.
            Fault::Stopped if entry.at_ms >= said.at_ms => due_ms = due_ms.min(entry.at_ms),
            _ => {}
        }
    }
    Flushed::By(due_ms)
}

/// Whether the append may stand behind a hole that this eviction made. Scenario: 1. the kernel's
/// own writeback of the log fails, and no sync has said so yet; 2. a message is appended; 3. the
/// pages before it are evicted, also before 2; 4. the sync fails at last, the broker gives up, and
/// its next start meets the hole and cuts the tail there.
fn stands_behind_hole(eviction: &Entry, said: &Said, ledger: &Ledger) -> bool {
    let (at, from_ms) = (eviction.index, said.from_ms);
    let until = |entry: &&Entry| entry.index < at || entry.at_ms <= from_ms;
    let until = ledger.of(&eviction.node).take_while(until);
    until.fold(false, |unwritten, entry| match &entry.fault {
        // It walked the tail, and what it kept is synced anew.
        Fault::Started => false,
        fault if fault.is_log_sync_error() => {
            unwritten || entry.index < at && entry.at_ms <= from_ms
        }
        _ => unwritten,
    })
}

/// When it stands in a file, in ms of true time, given what struck until `strike`.
fn committed_by(
    strike: &Entry,
    said: &Said,
    commit_ms: u64,
    replica: &Replica,
    ledger: &Ledger,
) -> u64 {
    let due_ms = said.at_ms.saturating_add(commit_ms);
    let before = ledger.of(&replica.node).filter(|entry| entry.at_ms <= strike.at_ms);
    before.fold(due_ms, |due_ms, entry| match &entry.fault {
        Fault::Stall { for_ms } => stalled(entry, *for_ms, said, due_ms),
        _ => due_ms,
    })
}

/// A stall that overlaps a wait which is due at `due_ms` makes it longer.
fn stalled(entry: &Entry, for_ms: u64, said: &Said, due_ms: u64) -> u64 {
    let overlaps = entry.at_ms.saturating_add(for_ms) >= said.from_ms;
    let longer = if overlaps && entry.at_ms <= due_ms { for_ms } else { 0 };
    due_ms.saturating_add(longer)
}

/// Whether rot at this place of the log may reach a record at `address`: the record itself or one
/// behind, because recovery ends at the first bad record.
fn rots(path: &str, offset: u64, address: Option<PhysicalOffset>) -> bool {
    let mut parts = path.rsplit('/');
    let (name, dir) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    if dir != "commitlog" {
        return false;
    }
    match (name.parse::<u64>(), address) {
        (Ok(base), Some(PhysicalOffset(address))) => {
            base + offset < address.saturating_add(RECORD_LEN_BOUND)
        }
        _ => true,
    }
}

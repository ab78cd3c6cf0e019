//! Decides whether an observed loss is legal. This is the table of `docs/reference/durability.md`.
//!
//! | Cause | Single broker or pair | Replica group |
//! |---|---|---|
//! | The writer lost an unflushed record, with SYNC_FLUSH | `Appended` | `Appended` |
//! | The writer lost an unflushed record with ASYNC_FLUSH, its buffer pool or its disk | `Local` | `Appended` |
//! | The writer exited while a full disk blocked the rest of a write | `Appended` | `Appended` |
//! | A replica without the record became the leader | `Local` | `Appended` |
//!
//! None of these causes permits the loss of a `Replicated` record. `detachment.rs` has the rules for a
//! replica that ran as a single broker.

use super::tree::Written;
use crate::ledger::{Detachment, Entry, Fault, Ledger, Restore};
use crate::promise::{Broker, Flush, Replication};

/// The time from the first records of a leader until the fault log shows its role, in ms.
const ROLE_REPORT_MS: u64 = 30_000;

/// The guarantee that a response gives for a record, from the weakest to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Level {
    /// The leader has appended the record: a flush or slave timeout, or `WAIT=false`.
    Appended,
    /// The leader has stored the record as its flush mode requires.
    Local,
    /// A quorum, or a master and its slave, have stored the record in that way.
    Replicated,
}

/// The reason why a log lost records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The writer lost its page cache or its disk.
    Crash,
    /// The writer exited with records in its buffer pool or backlog, which no disk write shows.
    Buffer,
    /// Another replica became the leader.
    Failover,
    /// A pair had two masters, or a replica ran as a single broker.
    SplitBrain,
    /// A replica that ran as a single broker has rejoined its peers.
    SetAside,
}

/// A legal loss of the changes that one replica made during a period.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Truncated {
    pub(crate) cause: Cause,
    /// The strongest guarantee that the lost records may have had.
    pub(crate) permits: Level,
    /// The true time from the lost write to the end of the writer's role, in ms.
    pub(crate) period: (u64, u64),
}

/// Returns the strongest guarantee that depends on a single replica of `broker`.
fn of_one_replica(broker: &Broker) -> Level {
    if broker.replication == Replication::Raft { Level::Appended } else { Level::Local }
}

/// Returns the truncation that removed `lost`, or `None` if no fault explains its loss.
pub(super) fn of_record(lost: &Written, broker: &Broker, ledger: &Ledger) -> Option<Truncated> {
    let own = lost.copies[0];
    let writer = &broker.copies[own.replica];
    let later = || ledger.of(&writer.node).filter(|entry| entry.at_ms >= own.written_ms);
    let lost_disk = later().any(|it| it.fault == Fault::DiskLost)
        || ledger.of(&writer.node).any(|it| ledger.is_unrepaired(it, own.written_ms));
    // A failed writeback can leave a hole before the record, at which recovery ends the log.
    let mut of_process =
        ledger.since_start(&writer.node, own.written_ms).into_iter().chain(later());
    let lost_cache = of_process.any(|it| it.fault.is_log_sync_error())
        || later().any(|it| it.fault == Fault::PowerLoss && it.at_ms <= own.flushed_ms);
    let (cause, permits) = if lost_disk || lost_cache && writer.flush == Flush::Async {
        (Cause::Crash, of_one_replica(broker))
    } else if is_superseded(lost, broker, ledger) {
        (Cause::Failover, of_one_replica(broker))
    } else {
        lost_cache.then_some((Cause::Crash, Level::Appended))?
    };
    let end = later().find(|it| it.fault.ends() || it.fault == Fault::RoleChanged);
    Some(Truncated {
        cause,
        permits,
        period: (own.written_ms, end.map_or(u64::MAX, |it| it.at_ms)),
    })
}

/// Returns true if a replica without a durable copy of `lost` replaced the leader that wrote it.
fn is_superseded(lost: &Written, broker: &Broker, ledger: &Ledger) -> bool {
    let leads = |replica: usize| {
        let entries = ledger.of(&broker.copies[replica].node);
        entries.filter(|it| matches!(it.fault, Fault::Leads { .. })).map(|it| it.at_ms)
    };
    let writer = lost.copies[0].replica;
    // If the old master of a pair returns as a master, its successor leads again after it has yielded.
    let since_ms = leads(writer).rfind(|at_ms| *at_ms <= lost.at_ms()).unwrap_or(0);
    (0..broker.copies.len()).filter(|other| *other != writer).any(|other| {
        let flushed_ms = lost.copy_on(other).map_or(u64::MAX, |copy| copy.flushed_ms);
        // After a power loss, the fsync of recovery also covers the tail that it has zeroed.
        let unflushed = lost.copy_on(other).map_or(u64::MAX, |copy| copy.written_ms)..=flushed_ms;
        let is_crash = |it: &Entry| it.fault == Fault::PowerLoss && unflushed.contains(&it.at_ms);
        let mut after_crash = ledger.of(&broker.copies[other].node).skip_while(|it| !is_crash(it));
        let lacks = |held_to| held_to <= lost.record.address;
        leads(other).any(|at_ms| (since_ms..=flushed_ms).contains(&at_ms))
            || after_crash.any(|it| matches!(it.fault, Fault::Leads { held_to } if lacks(held_to)))
    })
}

/// Returns true if a deposed leader and its successor both created this record when their clocks
/// showed the same time, for example from a timer. The bytes are equal, but their epochs differ.
pub(super) fn has_two_writers(written: &Written, broker: &Broker, ledger: &Ledger) -> bool {
    let is_election = |it: &Entry| matches!(it.fault, Fault::Leads { .. });
    written.copies[1..].iter().any(|copy| {
        let entries = || ledger.of(&broker.copies[copy.replica].node);
        let mut earlier = entries().filter(|it| it.at_ms <= copy.written_ms);
        let role = earlier
            .rfind(|it| is_election(it) || it.fault.ends() || it.fault == Fault::RoleChanged);
        // A starting master can write before its role is reported.
        let next = entries()
            .find(|it| it.at_ms > copy.written_ms && (is_election(it) || it.fault.ends()));
        let began_earlier = |it: &Entry| {
            matches!(it.fault, Fault::Leads { held_to } if held_to <= written.record.address)
        };
        role.is_some_and(is_election) || next.is_some_and(began_earlier)
    })
}

/// Returns the truncations of the final records that a master lacked when it wrote `fork`, after a crash
/// or a promotion. It served without them until a replica that still had them replaced it.
pub(super) fn before_fork(
    fork: &Written,
    kept: &[&Written],
    broker: &Broker,
    ledger: &Ledger,
) -> Vec<Truncated> {
    let earlier = &kept[..kept.partition_point(|it| it.index < fork.index)];
    let replaced = earlier.iter().rev().take_while(|it| Some(it.index) > fork.parent);
    let of_replaced = |written: &&Written| {
        let truncated = of_record(written, broker, ledger)?;
        if written.copies[0].replica == fork.copies[0].replica {
            return (truncated.cause == Cause::Crash).then_some(truncated);
        }
        // The writer can also lose its disk later, which `of_record` would report as the cause.
        let (cause, permits) = (Cause::Failover, of_one_replica(broker));
        is_superseded(written, broker, ledger).then_some(Truncated { cause, permits, ..truncated })
    };
    replaced.filter_map(of_replaced).collect()
}

/// Returns the truncations that leave no record behind. `kept` is the final log.
pub(super) fn without_records(
    kept: &[&Written],
    broker: &Broker,
    ledger: &Ledger,
) -> Vec<Truncated> {
    let of_entry = |entry: &Entry| {
        let replica = broker.copies.iter().find(|replica| replica.node == entry.node)?;
        let (cause, from_ms) = match entry.fault {
            Fault::SteppedDown { both_since_ms } if broker.replication != Replication::Raft => {
                (Cause::SplitBrain, both_since_ms)
            }
            Fault::ProcessKill | Fault::PowerLoss | Fault::DiskLost => {
                let commit_ms = replica.commit_ms?;
                let last_write = kept.iter().map(|it| it.at_ms()).rfind(|ms| *ms <= entry.at_ms);
                (Cause::Buffer, last_write.unwrap_or(0).saturating_sub(commit_ms))
            }
            _ => return None,
        };
        Some(Truncated { cause, permits: of_one_replica(broker), period: (from_ms, entry.at_ms) })
    };
    let of_full_disk = |end: &Entry| {
        let replica =
            broker.copies.iter().position(|it| end.fault.ends() && it.node == end.node)?;
        let earlier = ledger.of(&end.node).rev().skip_while(|it| it.index >= end.index);
        let full =
            earlier.take_while(|it| !it.fault.ends()).find(|it| it.fault == Fault::NoSpace)?;
        let mut copies = kept.iter().filter_map(|it| it.copy_on(replica));
        let has_resumed = copies.any(|it| (full.at_ms + 1..end.at_ms).contains(&it.written_ms));
        let period = (full.at_ms, end.at_ms);
        (!has_resumed).then_some(Truncated {
            cause: Cause::Buffer,
            permits: Level::Appended,
            period,
        })
    };
    ledger.entries().iter().filter_map(|it| of_entry(it).or_else(|| of_full_disk(it))).collect()
}

/// Returns true if a leader of `broker` cannot rule out the loss of visible records at `at_ms`, because
/// a replica has not yet recovered from an event.
pub(super) fn may_have_lost_visible(broker: &Broker, ledger: &Ledger, at_ms: u64) -> bool {
    let is_recent = |(from_ms, to_ms): (u64, u64)| {
        from_ms <= at_ms && at_ms <= ledger.next_convergence_ms(to_ms)
    };
    broker.copies.iter().enumerate().any(|(index, replica)| {
        let is_async = replica.flush == Flush::Async;
        let is_cause = |entry: &Entry| match &entry.fault {
            _ if entry.at_ms > at_ms + ROLE_REPORT_MS => false,
            _ if ledger.excused_until_ms(entry) < at_ms => false,
            Fault::Leads { held_to } if broker.replication == Replication::Raft => {
                is_async && *held_to > 0
            }
            Fault::Leads { .. } => {
                index > 0
                    || broker.served_by(entry.at_ms.saturating_sub(1), ledger).node != replica.node
            }
            Fault::DiskLost => true,
            Fault::PowerLoss => is_async,
            other => other.is_disk_error() || other.damage().is_some(),
        };
        let is_restore = |restore: &Restore| {
            restore.node == replica.node && is_recent((restore.at_ms, restore.at_ms))
        };
        let is_detachment = |detachment: &Detachment| {
            detachment.node == replica.node && is_recent(detachment.period)
        };
        ledger.of(&replica.node).any(is_cause)
            || ledger.restores.iter().any(is_restore)
            || ledger.detachments.iter().any(is_detachment)
    })
}

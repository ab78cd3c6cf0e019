//! The guarantees of a replica that an operator has started without its replication settings.
//!
//! Such a *detached* replica serves clients as a single broker. When it rejoins, it may remove its own
//! records, but it must set their unexpired messages aside and report them. The members of a site that
//! was taken over have the same guarantees, from the time that the takeover has reported.

use super::tree::{LogTree, StoredCopy, Written};
use super::truncation::{Cause, Level, Truncated};
use crate::history::Sent;
use crate::ledger::{Deletion, Detachment, Fault, Ledger};
use crate::outcome::Class;
use crate::promise::{Broker, Flush};
use crate::world::World;

/// Returns the detachments of `broker`, each with the index of its replica.
fn all<'a>(
    broker: &'a Broker,
    ledger: &'a Ledger,
) -> impl Iterator<Item = (usize, &'a Detachment)> {
    ledger.detachments.iter().filter_map(|detachment| {
        let replica = broker.copies.iter().position(|replica| replica.node == detachment.node)?;
        Some((replica, detachment))
    })
}

/// Returns true if a replica can have served `copy` as a single broker by `at_ms`.
pub(super) fn was_served_alone(
    copy: &StoredCopy,
    broker: &Broker,
    ledger: &Ledger,
    at_ms: u64,
) -> bool {
    all(broker, ledger).any(|(replica, Detachment { period, .. })| {
        replica == copy.replica && copy.written_ms <= period.1 && period.0 <= at_ms
    })
}

/// Returns a log offset that the replicas of a broker must reach, because they had acknowledged a
/// message below it as replicated before `at_ms`.
pub(crate) fn replicated_end(world: World<'_>, name: &str, tree: &LogTree, at_ms: u64) -> u64 {
    let broker = &world.cluster[name];
    let end_of = |sent: &Sent| {
        let ended = sent.ended.as_ref().filter(|ended| ended.at_ms < at_ms)?;
        let address = sent.placed().filter(|placed| placed.queue.broker_name == name)?.address()?.0;
        let is_local = tree.at(address).any(|written| {
            written.record.id == Some(sent.id)
                && was_served_alone(&written.copies[0], broker, world.ledger, ended.at_ms)
        });
        (sent.waits && sent.class() == Class::Ok && !is_local).then_some(address + 1)
    };
    world.history.all_sent().filter_map(end_of).max().unwrap_or(0)
}

/// Returns the truncation of a record that only a detached replica has guaranteed.
pub(super) fn truncation_of(
    lost: &Written,
    tree: &LogTree,
    broker: &Broker,
    ledger: &Ledger,
) -> Option<Truncated> {
    let truncations = all(broker, ledger).filter_map(|(replica, Detachment { node, period })| {
        let copy = lost.copy_on(replica).filter(|copy| copy.written_ms <= period.1)?;
        let permits = if copy.written_ms < period.0 {
            if ledger.sites().is_some() {
                // The members of a lost site show only committed records.
                return None;
            }
            // A single broker shows the tail that its group had not committed.
            let is_uncommitted = lost.copies.len() <= broker.copies.len() / 2;
            let is_replaced = is_overwritten(lost, copy, tree, period.0);
            (is_uncommitted && !is_replaced).then_some(Level::Replicated)?
        } else {
            let unflushed = copy.written_ms..=copy.flushed_ms;
            let has_lost_power = ledger
                .of(node)
                .any(|entry| entry.fault == Fault::PowerLoss && unflushed.contains(&entry.at_ms));
            let has_expired = ledger.deletions(node).any(|deletion| {
                (copy.written_ms..=period.1).contains(&deletion.at_ms)
                    && lost.record.address < deletion.end
            });
            let is_legal = lost.record.id.is_none()
                || has_expired
                || has_lost_power && broker.copies[replica].flush == Flush::Async
                || ledger.set_aside.contains(&(node.clone(), lost.record.bytes.clone()))
                || ledger.may_have_lost_set_aside(node, copy.written_ms);
            if is_legal { Level::Replicated } else { Level::Appended }
        };
        Some(Truncated { cause: Cause::SetAside, permits, period: *period })
    });
    // One member of a lost site suffices to keep a message.
    let limit = if ledger.sites().is_some() { usize::MAX } else { 1 };
    truncations.take(limit).max_by_key(|truncated| truncated.permits)
}

/// Returns true if the replica of `copy` had truncated its log before `lost` by `at_ms`.
fn is_overwritten(lost: &Written, copy: &StoredCopy, tree: &LogTree, at_ms: u64) -> bool {
    let later = tree.records[lost.index + 1..].iter();
    let mut rivals = later.filter(|other| other.record.address <= lost.record.address);
    rivals.any(|rival| {
        let own = rival.copy_on(copy.replica);
        own.is_some_and(|own| (copy.written_ms..at_ms).contains(&own.written_ms))
    })
}

/// Returns when a replica wrote its first record of the final log `kept` after `period`. Until then,
/// it can still serve reads from its own records.
fn rejoined_ms(kept: &[&Written], replica: usize, period: (u64, u64)) -> u64 {
    let writes = kept.iter().filter_map(|written| Some(written.copy_on(replica)?.written_ms));
    writes.filter(|at_ms| *at_ms > period.1).min().unwrap_or(u64::MAX)
}

/// Returns true if `node` was detached by `at_ms`, and had not rejoined the final log `kept`.
pub(super) fn is_detached(
    kept: &[&Written],
    broker: &Broker,
    ledger: &Ledger,
    (node, at_ms): (&str, u64),
) -> bool {
    all(broker, ledger).any(|(replica, Detachment { node: other, period })| {
        other == node && (period.0..=rejoined_ms(kept, replica, *period)).contains(&at_ms)
    })
}

/// Returns the periods in which a detached replica had another state than the final log `kept`. Each
/// begins with the first record that the replica had not received.
pub(super) fn split_brains(kept: &[&Written], broker: &Broker, ledger: &Ledger) -> Vec<Truncated> {
    let mut truncations = Vec::new();
    for (replica, Detachment { period, .. }) in all(broker, ledger) {
        let shared = kept.iter().rfind(|written| {
            written.copy_on(replica).is_some_and(|copy| copy.written_ms <= period.0)
        });
        truncations.push(Truncated {
            cause: Cause::SplitBrain,
            permits: Level::Replicated,
            period: (
                shared.map_or(0, |written| written.at_ms()),
                rejoined_ms(kept, replica, *period),
            ),
        });
    }
    truncations
}

/// Returns the losses of the buffer pools of detached replicas, which no other replica protects.
pub(super) fn lost_buffers(tree: &LogTree, broker: &Broker, ledger: &Ledger) -> Vec<Truncated> {
    let mut truncations = Vec::new();
    for (replica, Detachment { node, period }) in all(broker, ledger) {
        let Some(commit_ms) = broker.copies[replica].commit_ms else { continue };
        let crashes = ledger.of(node).filter(|entry| {
            matches!(entry.fault, Fault::ProcessKill | Fault::PowerLoss | Fault::DiskLost)
                && (period.0 + 1..=period.1).contains(&entry.at_ms)
        });
        for crash in crashes {
            let copies = tree.records.iter().filter_map(|written| written.copy_on(replica));
            let writes = copies.map(|copy| copy.written_ms).filter(|at_ms| *at_ms <= crash.at_ms);
            let from_ms = writes.max().unwrap_or(0).saturating_sub(commit_ms);
            let period = (from_ms.max(period.0), crash.at_ms);
            truncations.push(Truncated {
                cause: Cause::Buffer,
                permits: Level::Replicated,
                period,
            });
        }
    }
    truncations
}

/// Returns the segments that detached replicas have deleted. A single broker needs no release record.
pub(super) fn deletions<'a>(
    broker: &'a Broker,
    ledger: &'a Ledger,
) -> impl Iterator<Item = &'a Deletion> {
    all(broker, ledger).flat_map(|(_, Detachment { node, period })| {
        ledger
            .deletions(node)
            .filter(move |deletion| (period.0..=period.1).contains(&deletion.at_ms))
    })
}

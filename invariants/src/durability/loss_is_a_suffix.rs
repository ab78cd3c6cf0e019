//! D5: a log loses only its tail, never a range in the middle.

use std::collections::{BTreeMap, BTreeSet};

use message::PhysicalOffset;

use crate::history::Sent;
use crate::identity::Identity;
use crate::invariant::{Claim, Found, Invariant};
use crate::ledger::{Entry, Fault};
use crate::world::{Recovery, RecoveryEnd, World};

/// Checks invariant D5; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct LossIsASuffix {
    /// The messages that earlier recoveries lost. Their log offsets may have been reused.
    lost: BTreeSet<Identity>,
    /// The length of the history at each startup, by node.
    starts: BTreeMap<String, Vec<usize>>,
}

const CLAIM: Claim = Claim {
    id: "D5",
    sentence: "If a log loses a message, it also loses all messages at higher log offsets.",
    source: "the CommitLog is a single sequence; a hole means that a lost page went unnoticed",
    limits: "Covers plain messages on the current disk whose response contained a log offset. \
             Skips a message that was in flight during an earlier startup, because its response \
             may predate that startup, and a message whose record was corrupted by an injected \
             fault.",
};

impl Invariant for LossIsASuffix {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_recovery(&mut self, world: &World<'_>, recovery: &Recovery, found: &mut Found) {
        if recovery.end != RecoveryEnd::Started {
            return;
        }
        let starts = self.starts.entry(recovery.node().to_owned()).or_default();
        let spans = |sent: &Sent| {
            let ended = sent.ended.as_ref().map_or(usize::MAX, |ended| ended.index);
            starts.iter().any(|start| (sent.started + 1..=ended).contains(start))
        };
        let deleted = world.ledger.deletions(recovery.node()).map(|deletion| deletion.end);
        let kept_from = deleted.max().unwrap_or(0);
        // Ignore messages from before the log was replaced, either by a new disk or by another
        // leader's log.
        let copies = world.copies_with(recovery.node());
        let is_swap = |entry: &&Entry| match entry.fault {
            Fault::DiskLost => entry.node == recovery.node(),
            Fault::Leads { .. } => {
                entry.node != recovery.node() && copies.iter().any(|it| it.node == entry.node)
            }
            _ => false,
        };
        let swaps = world.ledger.entries().iter().filter(is_swap);
        let swapped_ms = swaps.map(|entry| entry.at_ms).max();
        let mut stored: Vec<(PhysicalOffset, &Sent)> = world
            .stored_on(recovery.node())
            .filter(|(sent, _)| Some(sent.started_ms) > swapped_ms)
            .filter(|(sent, _)| !self.lost.contains(&sent.id) && !spans(sent))
            .filter_map(|(sent, placed)| Some((placed.address()?, sent)))
            // Messages that retention deleted are not lost.
            .filter(|(address, _)| address.0 >= kept_from)
            .collect();
        let is_there = |address: PhysicalOffset, sent: &Sent| {
            recovery.after.log.record_of(sent.id, Some(address)).is_some()
        };
        // If two messages had the same log offset, sort the surviving message first.
        stored.sort_by_key(|(address, sent)| (*address, !is_there(*address, sent)));
        starts.push(world.history.events().len());
        let is_damaged = |address: PhysicalOffset| {
            let record = recovery.after.log.at(address.0);
            record.is_some_and(|at| world.ledger.is_struck(recovery.node(), &at.span()))
        };
        let mut first_lost: Option<&Sent> = None;
        let mut newest = 0;
        for (address, sent) in stored {
            let is_there = is_there(address, sent);
            if !is_there && is_damaged(address) {
                continue;
            }
            if !is_there {
                self.lost.insert(sent.id);
                // If a newer message precedes this one, an unobserved recovery truncated the log in
                // between. That is not a hole.
                if sent.ended.as_ref().is_none_or(|ended| ended.index >= newest) {
                    first_lost = first_lost.or(Some(sent));
                }
            } else {
                newest = newest.max(sent.started);
                let lost = first_lost.map(|lost| lost.id);
                let events = first_lost.map(Sent::indices).unwrap_or_default();
                let events = events.into_iter().chain(sent.indices());
                found.check(lost.is_none(), events, || {
                    format!(
                        "{lost:?} is lost, but the later message {} at log offset {address} \
                         survived",
                        sent.id
                    )
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Outcome;
    use crate::promise::Flush;
    use crate::testing::{LOG, Run, address, disk, placed};

    #[test]
    fn lost_tail_passes_even_if_its_offsets_are_reused() {
        let mut run = Run::new(LossIsASuffix::default(), Flush::Async);
        let a = run.send(0, 0);
        run.send(1, 1);
        run.send(2, 2);
        run.restart(Fault::PowerLoss, disk(&[a]), disk(&[a]));
        let (d, e) = (run.send(3, 1), run.send(4, 2));
        run.restart(Fault::ProcessKill, disk(&[a, d, e]), disk(&[a, d, e]));
        run.assert_green();
    }

    #[test]
    fn response_that_arrives_after_the_loss_passes() {
        let mut run = Run::new(LossIsASuffix::default(), Flush::Async);
        let (a, b) = (run.send(0, 0), run.begin(1));
        run.restart(Fault::PowerLoss, disk(&[a]), disk(&[a]));
        run.end(b, Outcome::Ok(placed(1)));
        let (c, d) = (run.send(2, 1), run.send(3, 2));
        for _ in 0..2 {
            run.restart(Fault::ProcessKill, disk(&[a, c, d]), disk(&[a, c, d]));
        }
        run.assert_green();
    }

    #[test]
    fn new_log_on_a_replaced_disk_passes() {
        let mut run = Run::new(LossIsASuffix::default(), Flush::Sync);
        run.send(0, 1);
        run.fault(Fault::DiskLost);
        let (b, c) = (run.send(1, 0), run.send(2, 2));
        let other = disk(&[b, Identity::new(9, 9, 9), c]);
        run.restart(Fault::ProcessKill, other.clone(), other);
        run.assert_green();
    }

    /// Regression test for scenario `misdirected_write`, seed 659060: an fsync during one recovery
    /// corrupted data that the next recovery truncated.
    #[test]
    fn unobserved_truncation_followed_by_appends_passes() {
        let mut run = Run::new(LossIsASuffix::default(), Flush::Async);
        let a = run.send(0, 0);
        run.send(1, 1);
        run.send(2, 2);
        run.fault(Fault::Started);
        let (d, e, f) = (run.send(3, 1), run.send(4, 2), run.send(5, 3));
        let disk = disk(&[a, d, e, f]);
        run.restart(Fault::ProcessKill, disk.clone(), disk);
        run.assert_green();
    }

    #[test]
    fn hole_in_the_log_fails() {
        let mut run = Run::new(LossIsASuffix::default(), Flush::Async);
        let (a, _, c) = (run.send(0, 0), run.send(1, 1), run.send(2, 2));
        let other = Identity::new(9, 9, 9);
        let holed = disk(&[a, other, c]);
        run.restart(Fault::PowerLoss, holed.clone(), holed);
        run.assert_red(&[2, 3, 4, 5]);
    }

    #[test]
    fn corrupt_record_is_not_a_hole() {
        let mut run = Run::new(LossIsASuffix::default(), Flush::Async);
        let (a, _, c) = (run.send(0, 0), run.send(1, 1), run.send(2, 2));
        let other = disk(&[a, Identity::new(9, 9, 9), c]);
        run.fault(Fault::BitRot { path: LOG.into(), offset: address(1) + 100, len: 1 });
        run.restart(Fault::PowerLoss, other.clone(), other);
        run.assert_green();
    }
}

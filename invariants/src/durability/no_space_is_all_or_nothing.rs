//! D8: on a full disk, a batch is stored atomically and the broker keeps running.

use std::collections::BTreeSet;

use crate::disk::{NodeDisk, Record};
use crate::history::{Event, What};
use crate::identity::Identity;
use crate::invariant::{Claim, Found, Invariant};
use crate::ledger::{Entry, Fault};
use crate::world::World;

/// Checks invariant D8; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct NoSpaceIsAllOrNothing {
    /// The send requests in start order.
    batches: Vec<Batch>,
    /// The event index and identity of the most recently started send attempt.
    last: Option<(usize, Identity)>,
}

#[derive(Debug)]
struct Batch {
    began_ms: u64,
    began: usize,
    ids: Vec<Identity>,
}

const CLAIM: Claim = Claim {
    id: "D8",
    sentence: "On a node whose disk was full, every batch is stored completely or not at all, and \
               a full disk alone never causes a fatal error.",
    source: "ENOSPC leaves a partial append; diskSpaceWarningLevelRatio",
    limits: "Consecutive attempts that start at the same time are treated as one batch. Skips a \
             batch if a power loss, disk error, corruption or deletion may have removed part of \
             it. LV1 checks that the node serves again when space is freed.",
};

impl Invariant for NoSpaceIsAllOrNothing {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, _world: &World<'_>, event: &Event, _found: &mut Found) {
        let What::SendStarted { id, .. } = event.what else { return };
        let before = self.last.replace((event.index, id));
        let follows = before.is_some_and(|(index, before)| {
            index + 1 == event.index && Identity { op: before.op + 1, ..before } == id
        });
        let batch = self.batches.last_mut().filter(|_| follows);
        if let Some(batch) = batch.filter(|batch| batch.began_ms == event.at_ms) {
            batch.ids.push(id);
            return;
        }
        self.batches.push(Batch { began_ms: event.at_ms, began: event.index, ids: vec![id] });
    }

    fn when_quiet(&mut self, world: &World<'_>, disks: &[NodeDisk], found: &mut Found) {
        for disk in disks {
            let is_full = |entry: &Entry| entry.fault == Fault::NoSpace;
            if !world.ledger.of(&disk.node).any(is_full) {
                continue;
            }
            found.about(Some(&disk.node));
            self.check_batches(world, disk, found);
            check_fatal_exits(world, &disk.node, found);
            found.about(None);
        }
    }
}

impl NoSpaceIsAllOrNothing {
    fn check_batches(&self, world: &World<'_>, disk: &NodeDisk, found: &mut Found) {
        // A retry stores a single message of a batch again, possibly on another broker.
        let original = |record: &Record| {
            record
                .id
                .filter(|id| world.history.sent(*id).is_some_and(|it| it.topic == record.topic))
        };
        let stored: BTreeSet<Identity> = disk.log.records.iter().filter_map(original).collect();
        let takes = |fault: &Fault| {
            let ends = matches!(fault, Fault::PowerLoss | Fault::DiskLost | Fault::Deleted(_));
            ends || fault.is_disk_error() || fault.damage().is_some()
        };
        let taken: Vec<u64> = world
            .ledger
            .of(&disk.node)
            .filter(|entry| takes(&entry.fault))
            .map(|entry| entry.at_ms)
            .collect();
        let several = self.batches.iter().filter(|batch| batch.ids.len() > 1);
        for batch in several.filter(|batch| taken.iter().all(|at_ms| *at_ms < batch.began_ms)) {
            let there = batch.ids.iter().filter(|id| stored.contains(*id)).count();
            found.check(there == 0 || there == batch.ids.len(), [batch.began], || {
                format!("only {there} messages of the batch {:?} are stored", batch.ids)
            });
        }
    }
}

/// Checks that the node never exited with a fatal error when its only disk fault was a lack of
/// space.
fn check_fatal_exits(world: &World<'_>, node: &str, found: &mut Found) {
    for entry in world.ledger.of(node).filter(|entry| entry.fault == Fault::GaveUp) {
        let since = world.ledger.since_start(node, entry.at_ms);
        let was_full = since.iter().any(|entry| entry.fault == Fault::NoSpace);
        // A broker also exits if a record is corrupted before it is dispatched.
        let had_cause =
            since.iter().any(|entry| entry.fault.is_disk_error() || entry.fault.is_log_damage());
        found.check(had_cause || !was_full, [], || {
            format!(
                "the node had a fatal error at {} ms, although its only fault was a full disk",
                entry.at_ms
            )
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Kind;
    use crate::promise::Flush;
    use crate::testing::{Run, disk, message};

    /// Starts sending a batch of three messages.
    fn batch(run: &mut Run) -> Vec<Identity> {
        let ids: Vec<Identity> = (0..3).map(|op| Identity::new(1, op, 0)).collect();
        let all = ids.iter().map(|id| What::send_started(&message(*id), Kind::Plain));
        run.events(all);
        ids
    }

    #[test]
    fn complete_or_absent_batch_and_power_loss_pass() {
        for stored in [0, 3] {
            let mut run = Run::new(NoSpaceIsAllOrNothing::default(), Flush::Sync);
            run.fault(Fault::NoSpace);
            let ids = batch(&mut run);
            run.quiet(&[disk(&ids[..stored])]);
            run.assert_green();
        }
        let mut run = Run::new(NoSpaceIsAllOrNothing::default(), Flush::Async);
        run.fault(Fault::NoSpace);
        let ids = batch(&mut run);
        run.fault(Fault::PowerLoss);
        run.quiet(&[disk(&ids[..1])]);
        run.assert_no_violation();
    }

    #[test]
    fn partial_batch_fails() {
        let mut run = Run::new(NoSpaceIsAllOrNothing::default(), Flush::Sync);
        run.fault(Fault::NoSpace);
        let ids = batch(&mut run);
        run.quiet(&[disk(&ids[..2])]);
        run.assert_red(&[0]);
    }

    fn misdirected(path: &str) -> Fault {
        Fault::Misdirected { path: path.into(), offset: 0, len: 4096 }
    }

    #[test]
    fn corruption_excuses_only_earlier_batches() {
        for is_earlier in [true, false] {
            let mut run = Run::new(NoSpaceIsAllOrNothing::default(), Flush::Sync);
            run.fault(Fault::NoSpace);
            let earlier = is_earlier.then(|| batch(&mut run));
            run.fault(misdirected("commitlog/0"));
            let ids = earlier.unwrap_or_else(|| batch(&mut run));
            run.quiet(&[disk(&ids[..2])]);
            assert_eq!(run.has_violation(), !is_earlier);
        }
    }

    #[test]
    fn retry_copy_neither_starts_nor_completes_a_batch() {
        for (stored, is_violation) in [(1, false), (3, true)] {
            let mut run = Run::new(NoSpaceIsAllOrNothing::default(), Flush::Sync);
            run.fault(Fault::NoSpace);
            let ids = batch(&mut run);
            let mut disk = disk(&ids[..stored]);
            disk.log.records[0].topic = "%RETRY%group".into();
            run.quiet(&[disk]);
            assert_eq!(run.has_violation(), is_violation);
        }
    }

    #[test]
    fn only_log_corruption_excuses_a_fatal_exit() {
        for (path, is_violation) in [("commitlog/0", false), ("index/0", true)] {
            let mut run = Run::new(NoSpaceIsAllOrNothing::default(), Flush::Sync);
            run.fault(Fault::Started);
            run.fault(Fault::NoSpace);
            run.fault(misdirected(path));
            run.fault(Fault::GaveUp);
            run.quiet(&[disk(&[])]);
            assert_eq!(run.has_violation(), is_violation);
        }
    }

    #[test]
    fn fatal_exit_caused_only_by_a_full_disk_fails() {
        let mut run = Run::new(NoSpaceIsAllOrNothing::default(), Flush::Sync);
        run.fault(Fault::Started);
        run.fault(Fault::NoSpace);
        run.fault(Fault::GaveUp);
        run.quiet(&[disk(&[])]);
        run.assert_red(&[]);
        let mut run = Run::new(NoSpaceIsAllOrNothing::default(), Flush::Sync);
        run.fault(Fault::Started);
        run.fault(Fault::NoSpace);
        run.fault(Fault::InputOutputError { path: "x".into() });
        run.fault(Fault::GaveUp);
        run.quiet(&[disk(&[])]);
        run.assert_green();
    }
}

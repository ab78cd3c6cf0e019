//! D8: on a full disk, a batch is stored atomically and the broker keeps running.

use crate::model::Level;
use crate::prelude::*;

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
    sentence: "Every batch is stored completely or not at all, and a full disk alone never causes \
               a fatal error.",
    source: "ENOSPC leaves a partial append; diskSpaceWarningLevelRatio",
    limits: "Consecutive attempts that start at the same time are treated as one batch. A legal \
             truncation can remove the end of a batch.",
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
            found.about(Some(&disk.node));

            check_fatal_exits(world, &disk.node, found);
            found.about(None);
        }
    }

    fn on_model(&mut self, model: &Model<'_>, found: &mut Found) {
        for batch in self.batches.iter().filter(|batch| batch.ids.len() > 1) {
            let Some(sent) = model.history.sent(batch.ids[0]) else { continue };
            for log in &model.logs {
                // A retry stores a single message of a batch again, in another topic.
                let is_stored = |id: &&Identity| {
                    log.records_of(**id).any(|it| log.is_kept(it) && it.record.topic == sent.topic)
                };
                let there = batch.ids.iter().filter(is_stored).count();
                let is_torn =
                    || log.losses(Level::Appended, (batch.began_ms, u64::MAX)).next().is_some();
                found.check(
                    there == 0 || there == batch.ids.len() || is_torn(),
                    [batch.began],
                    || format!("only {there} messages of the batch {:?} are stored", batch.ids),
                );
            }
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

    #[test]
    fn crash_can_tear_a_batch_whose_write_waits_for_space() {
        let mut run = Run::new(NoSpaceIsAllOrNothing::default(), Flush::Sync);
        let ids = batch(&mut run);
        run.fault(Fault::NoSpace);
        run.fault(Fault::ProcessKill);
        run.fault(Fault::Started);
        run.quiet(&[disk(&ids[..2])]);
        run.assert_no_violation();
    }

    fn misdirected(path: &str) -> Fault {
        Fault::Misdirected { path: path.into(), offset: 0, len: 4096 }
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

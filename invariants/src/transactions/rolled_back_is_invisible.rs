//! T2: a rolled-back message is never delivered.

use std::collections::BTreeMap;

use super::decisions::Decisions;
use super::whole;
use crate::disk::{Halves, NodeDisk};
use crate::history::{Event, Kind, What};
use crate::identity::Identity;
use crate::invariant::{Claim, Found, Invariant};
use crate::world::World;

/// Checks invariant T2; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct RolledBackIsInvisible {
    decisions: Decisions,
    /// The index of the event in which each transactional message was first read.
    seen: BTreeMap<Identity, usize>,
}

const CLAIM: Claim = Claim {
    id: "T2",
    sentence: "A half message whose rollback was acknowledged as effective is never delivered, and \
               no log contains a commit of it.",
    source: "internals.md §9.2",
    limits: "Skipped if a fault may have removed a decision from the broker's log, because the \
             next decision then takes effect.",
};

impl RolledBackIsInvisible {
    fn rolled_back(&self, id: Identity) -> Option<usize> {
        let standing = self.decisions.standing.get(&id)?;
        standing.iter().find(|decision| !decision.commits).map(|decision| decision.event)
    }
}

impl Invariant for RolledBackIsInvisible {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, world: &World<'_>, event: &Event, found: &mut Found) {
        self.decisions.note(event);
        for seen in event.what.seen() {
            let sent = seen.id.and_then(|id| world.history.sent(id));
            let Some(sent) = sent.filter(|sent| sent.kind == Kind::Half) else { continue };
            self.seen.entry(sent.id).or_insert(event.index);
            if let Some(decided) =
                self.rolled_back(sent.id).filter(|_| whole(world, sent.id).is_some())
            {
                found.check(false, [decided, event.index], || {
                    format!("{} was rolled back, but was read from {}", sent.id, seen.queue)
                });
            }
        }
        if let What::Decided { id, commits: false, is_first: true } = event.what
            && whole(world, id).is_some()
        {
            let seen = self.seen.get(&id).copied();
            found.check(seen.is_none(), seen.into_iter().chain([event.index]), || {
                format!("{id} was read, but its rollback was later acknowledged as effective")
            });
        }
    }

    fn when_quiet(&mut self, world: &World<'_>, disks: &[NodeDisk], found: &mut Found) {
        for disk in disks {
            for (_, record) in Halves::of(&disk.log).committed {
                let Some(id) = record.id else { continue };
                let decided = self.rolled_back(id).filter(|_| whole(world, id).is_some());
                found.check(decided.is_none(), decided, || {
                    format!("{}: {id} was rolled back, but the log contains its commit", disk.node)
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::half_log::HalfLog;
    use crate::ledger::Fault;
    use crate::promise::Flush;
    use crate::testing::{Run, seen};

    fn rolled_back(flush: Flush) -> (Run, Identity, usize) {
        let mut run = Run::new(RolledBackIsInvisible::default(), flush);
        let (id, _) = run.half(0);
        let decided = run.event(What::Decided { id, commits: false, is_first: true });
        (run, id, decided)
    }

    #[test]
    fn undelivered_rollback_and_lost_rollback_pass() {
        rolled_back(Flush::Sync).0.assert_green();
        let (mut run, id, _) = rolled_back(Flush::Async);
        run.fault(Fault::PowerLoss);
        run.deliver(seen(id, 0));
        run.assert_green();
    }

    #[test]
    fn delivered_or_committed_rollback_fails() {
        let (mut run, id, decided) = rolled_back(Flush::Sync);
        let shown = run.deliver(seen(id, 0));
        run.assert_red(&[decided, shown]);
        let mut run = Run::new(RolledBackIsInvisible::default(), Flush::Sync);
        let (id, _) = run.half(0);
        let shown = run.deliver(seen(id, 0));
        let decided = run.event(What::Decided { id, commits: false, is_first: true });
        run.assert_red(&[shown, decided]);
        let (mut run, _, decided) = rolled_back(Flush::Sync);
        let mut log = HalfLog::default();
        let half = log.half(0, 1_000);
        log.commit(half, 2_000);
        run.quiet(&[log.disk()]);
        run.assert_red(&[decided]);
    }
}

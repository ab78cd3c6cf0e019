//! D2: a message with a `WEAK` outcome is as durable as an unflushed local append.

use super::required_messages::{at, on_disk, required_on};
use crate::disk::NodeDisk;
use crate::invariant::{Claim, Found, Invariant};
use crate::outcome::Class;
use crate::world::{Recovery, RecoveryEnd, World};

/// Checks invariant D2; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct WeakSurvivesKill;

const CLAIM: Claim = Claim {
    id: "D2",
    sentence: "Every WEAK message is as durable as an unflushed local append: it survives a \
               process kill, but may not survive a power loss.",
    source: "codes 10, 11 and 12 mean stored but not confirmed",
    limits: "Checks plain messages on the raw disk, after each startup and at the end of the run. \
             Does not check that they are visible.",
};

impl WeakSurvivesKill {
    fn check(world: &World<'_>, disk: &NodeDisk, found: &mut Found) {
        for (sent, placed) in required_on(world, &disk.node, Class::Weak) {
            let missing = on_disk(world, disk, sent, placed).err();
            found.check(missing.is_none(), sent.indices(), || {
                format!("{} was WEAK at {}, but {}", sent.id, at(placed), missing.unwrap_or(""))
            });
        }
    }
}

impl Invariant for WeakSurvivesKill {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_recovery(&mut self, world: &World<'_>, recovery: &Recovery, found: &mut Found) {
        if recovery.end == RecoveryEnd::Started {
            Self::check(world, &recovery.after, found);
        }
    }

    fn when_quiet(&mut self, world: &World<'_>, disks: &[NodeDisk], found: &mut Found) {
        for disk in disks {
            found.about(Some(&disk.node));
            Self::check(world, disk, found);
            found.about(None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Outcome;
    use crate::ledger::Fault;
    use crate::promise::Flush;
    use crate::testing::{Run, disk, placed};

    fn one_weak() -> (Run, crate::identity::Identity) {
        let mut run = Run::new(WeakSurvivesKill, Flush::Sync);
        let weak = run.begin(0);
        run.end(weak, Outcome::Weak(placed(0)));
        (run, weak)
    }

    #[test]
    fn surviving_a_kill_and_loss_in_a_power_failure_pass() {
        let (mut run, weak) = one_weak();
        run.restart(Fault::ProcessKill, disk(&[weak]), disk(&[weak]));
        run.restart(Fault::PowerLoss, disk(&[]), disk(&[]));
        run.quiet(&[disk(&[])]);
        run.assert_green();
    }

    #[test]
    fn loss_without_a_power_failure_fails() {
        let (mut run, _) = one_weak();
        run.restart(Fault::ProcessKill, disk(&[]), disk(&[]));
        run.assert_red(&[0, 1]);
        let (mut run, _) = one_weak();
        run.quiet(&[disk(&[])]);
        run.assert_red(&[0, 1]);
    }
}

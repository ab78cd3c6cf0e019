//! T12: a half message is discarded only after producers have received its transaction checks.

use std::collections::BTreeMap;

use super::checks;
use crate::disk::{Halves, NodeDisk};
use crate::history::{Event, What};
use crate::identity::Identity;
use crate::invariant::{Claim, Found, Invariant};
use crate::world::World;

/// The number of checks that may be lost because their producer is shutting down.
const LOST_MAX: u32 = 5;

/// The checker for invariant T12, which [`CLAIM`] states.
#[derive(Debug, Default)]
pub(crate) struct DiscardOnlyAfterChecks {
    asked: BTreeMap<Identity, u32>,
}

const CLAIM: Claim = Claim {
    id: "T12",
    sentence: "A half message is set aside only after producers of its group were asked \
               transactionCheckMax times: what reaches none does not count.",
    source: "RocketMQ #8311: half messages are discarded that nobody was ever asked about",
    limits: "Where no fault struck since it was stored, and while all clocks are right. Five \
             questions may reach producers that are just leaving.",
};

impl Invariant for DiscardOnlyAfterChecks {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, _world: &World<'_>, event: &Event, _found: &mut Found) {
        if let What::Checked(checked) = &event.what {
            *self.asked.entry(checked.id).or_default() += 1;
        }
    }

    fn when_quiet(&mut self, world: &World<'_>, disks: &[NodeDisk], found: &mut Found) {
        for record in disks.iter().flat_map(|disk| Halves::of(&disk.log).aside) {
            let aside_ms = record.store_timestamp;
            let Some(sent) = record.id.and_then(|id| world.history.sent(id)) else { continue };
            let is_calm = world.undisturbed_since(aside_ms) < sent.started_ms;
            if !is_calm || !world.clocks_hold(u64::MAX) {
                continue;
            }
            let asked = self.asked.get(&sent.id).copied().unwrap_or(0);
            found.check(asked + LOST_MAX >= checks(world).max, sent.indices(), || {
                format!("{} was set aside after {asked} questions", sent.id)
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::half_log::HalfLog;
    use crate::promise::Flush;
    use crate::testing::Run;

    fn aside(asked: usize) -> (Run, Identity) {
        let mut run = Run::new(DiscardOnlyAfterChecks::default(), Flush::Sync);
        let (id, _) = run.half(0);
        (0..asked).for_each(|_| {
            run.check(id, 1_000, None);
        });
        let mut log = HalfLog::default();
        let half = log.half(0, 1_000);
        log.aside(half, 9_000);
        run.quiet(&[log.disk()]);
        (run, id)
    }

    #[test]
    fn discard_after_enough_checks_passes() {
        aside(15).0.assert_green();
    }

    #[test]
    fn discard_after_too_few_checks_fails() {
        let (run, id) = aside(3);
        let events = run.with_world(|world| world.history.sent(id).map(|sent| sent.indices()));
        run.assert_red(&events.expect("it was sent"));
    }
}

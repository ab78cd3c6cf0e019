//! T7: a half message gets at most `transactionCheckMax` transaction checks (15 by default).

use std::collections::BTreeMap;

use super::checks;
use crate::history::{Event, What};
use crate::identity::Identity;
use crate::invariant::{Claim, Found, Invariant};
use crate::ledger::{Entry, Fault};
use crate::world::World;

/// The time before a process exit in which checks may be repeated later, in ms, because their count
/// was not yet persisted.
const WRITTEN_WITHIN_MS: u64 = 10_000;

/// Checks invariant T7; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct CheckLimit {
    /// The time and event index of each check, by half message.
    asked: BTreeMap<Identity, Vec<(u64, usize)>>,
}

const CLAIM: Claim = Claim {
    id: "T7",
    sentence: "A half message gets at most transactionCheckMax transaction checks, not counting \
               checks in the 10 s before its broker exits.",
    source: "internals.md §9.3; RocketMQ #7240, #9486: dozens of checks for one half message",
    limits: "Skipped if the broker's disk was ever slow, full or faulty, because the count is \
             persisted in the background.",
};

impl Invariant for CheckLimit {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, world: &World<'_>, event: &Event, found: &mut Found) {
        let What::Checked(checked) = &event.what else { return };
        let asked = self.asked.entry(checked.id).or_default();
        asked.push((event.at_ms, event.index));
        let sent = world.history.sent(checked.id);
        let Some(placed) = sent.and_then(|sent| sent.placed()) else { return };
        let slows = |fault: &Fault| {
            let is_slow = matches!(fault, Fault::Stall { .. } | Fault::NoSpace | Fault::DiskLost);
            is_slow || fault.is_disk_error() || fault.damage().is_some()
        };
        let copies = world.copies_of(&placed.queue);
        // A replica that was partitioned while another sent checks has a lower count when it later
        // leads.
        let cuts = |fault: &Fault| copies.len() > 1 && matches!(fault, Fault::Network { .. });
        if world.has_struck(&placed.queue, |fault| slows(fault) || cuts(fault)) {
            return;
        }
        let ends = |at: &&Entry| {
            // A new leader also knows only the persisted count.
            let is_end = at.fault.ends() || matches!(at.fault, Fault::GaveUp | Fault::Leads { .. });
            is_end && copies.iter().any(|copy| copy.node == at.node)
        };
        let ends: Vec<u64> =
            world.ledger.entries().iter().filter(ends).map(|at| at.at_ms).collect();
        let is_again = |(at_ms, _): &&(u64, usize)| {
            // A network fault can deliver a check long after the broker sent it.
            let delays = |it: &&Entry| {
                matches!(it.fault, Fault::Network { .. })
                    && (it.at_ms..=it.ends_ms()).contains(at_ms)
            };
            let sent_ms = world.ledger.entries().iter().find(delays).map_or(*at_ms, |it| it.at_ms);
            ends.iter().any(|end_ms| (sent_ms..=at_ms + WRITTEN_WITHIN_MS).contains(end_ms))
        };
        let count = asked.len() - asked.iter().filter(is_again).count();
        let (max, events) = (checks(world).max, asked.iter().map(|(_, event)| *event));
        found.check(count <= max as usize, events, || {
            format!("{} got {count} transaction checks", checked.id)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::promise::Flush;
    use crate::testing::Run;

    fn asked(before: usize, after: usize) -> (Run, Vec<usize>) {
        let mut run = Run::new(CheckLimit::default(), Flush::Sync);
        let (id, _) = run.half(0);
        let ask = |run: &mut Run| {
            run.pass(20_000);
            run.check(id, 1_000, None)
        };
        let mut events: Vec<usize> = (0..before).map(|_| ask(&mut run)).collect();
        run.fault(Fault::ProcessKill);
        events.extend((0..after).map(|_| ask(&mut run)));
        (run, events)
    }

    #[test]
    fn fifteen_checks_plus_unpersisted_checks_pass() {
        asked(7, 9).0.assert_green();
    }

    #[test]
    fn extra_check_fails() {
        let (run, events) = asked(7, 10);
        run.assert_red(&events);
    }

    #[test]
    fn check_that_the_network_delayed_past_an_exit_is_not_counted() {
        for later in [15, 16] {
            let mut run = Run::new(CheckLimit::default(), Flush::Sync);
            let (id, _) = run.half(0);
            run.fault(Fault::Network { what: "Clog".into(), for_ms: 5_000 });
            run.fault(Fault::ProcessKill);
            for _ in 0..=later {
                run.check(id, 1_000, None);
                run.pass(20_000);
            }
            assert_eq!(run.has_violation(), later == 16);
        }
    }
}

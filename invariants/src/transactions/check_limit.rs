//! T7: a half message gets at most `transactionCheckMax` transaction checks (15 by default).

use std::collections::BTreeMap;

use super::checks;
use crate::fault_free::Faults;
use crate::prelude::*;
use crate::world::SETTLE_MS;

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
    limits: "Counts the checks without a fault for 10 s afterwards, because the count is \
             persisted in the background.",
};

impl Invariant for CheckLimit {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_response(&mut self, model: &Model<'_>, event: &Event, found: &mut Found) {
        let What::Checked(checked) = &event.what else { return };
        let asked = self.asked.entry(checked.id).or_default();
        let period = (event.at_ms, event.at_ms + WRITTEN_WITHIN_MS);
        if model.is_fault_free(Faults::All, period)
            && model.is_fault_free(Faults::Delays, (period.0.saturating_sub(SETTLE_MS), period.1))
            && model.is_fault_free(Faults::Disks, period)
        {
            asked.push((event.at_ms, event.index));
        }
        let count = asked.len();
        let (max, events) = (checks(model).max, asked.iter().map(|(_, event)| *event));
        found.check(count <= max as usize, events, || {
            format!("{} got {count} transaction checks", checked.id)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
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
        run.fault(Fault::Started);
        events.extend((0..after).map(|_| ask(&mut run)));
        (run, events)
    }

    #[test]
    fn fifteen_checks_plus_unpersisted_checks_pass() {
        asked(7, 9).0.assert_green();
    }

    #[test]
    fn extra_check_fails() {
        let (run, mut events) = asked(7, 10);
        events.remove(6);
        run.assert_red(&events);
    }

    #[test]
    fn check_that_the_network_delayed_past_an_exit_is_not_counted() {
        for later in [15, 16] {
            let mut run = Run::new(CheckLimit::default(), Flush::Sync);
            let (id, _) = run.half(0);
            run.fault(Fault::Network { what: "Clog".into(), for_ms: 5_000 });
            run.fault(Fault::ProcessKill);
            run.fault(Fault::Started);
            for _ in 0..=later {
                run.check(id, 1_000, None);
                run.pass(20_000);
            }
            assert_eq!(run.has_violation(), later == 16);
        }
    }
}

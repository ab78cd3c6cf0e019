//! L13: a leader whose process or disk stalls is replaced.

use crate::history::Sent;
use crate::ledger::Entry;
use crate::outcome::Class;
use crate::prelude::*;
use crate::promise::Replication;

/// The maximum time from the start of a failed send until another replica leads, in ms.
const REPLACED_MS_MAX: u64 = 25_000;

/// Checks invariant L13; see [`CLAIM`].
pub(super) const CHECK: Stateless = Stateless { when_quiet, ..Stateless::new(&CLAIM) };

const CLAIM: Claim = Claim {
    id: "L13",
    sentence: "If an elected leader or its disk stalls and sends stop succeeding, another replica \
               becomes leader within 25 s.",
    source: "dledger #287: heartbeats do not reflect a faulty disk",
    limits: "Applies only if the stall is the first fault of a run with a single broker name, and \
             no other fault occurs during it.",
};

fn when_quiet(world: &World<'_>, _disks: &[NodeDisk], found: &mut Found) {
    let mut faults =
        world.ledger.entries().iter().filter(|entry| !world.ledger.is_role_change(entry));
    let Some(stall @ Entry { fault: Fault::Stall { .. }, .. }) = faults.next() else { return };
    let next_fault_ms = faults.next().map_or(u64::MAX, |next| next.at_ms);
    let alone_to_ms = next_fault_ms.min(world.ledger.removed_ms(stall));
    let events = world.history.events();
    let (before, after) = events.split_at(events.partition_point(|it| it.at_ms <= stall.at_ms));
    let elects = world.cluster.values().map(|broker| broker.replication).eq([Replication::Raft]);
    if !elects || before.iter().rev().find_map(leader) != Some(&stall.node) {
        return;
    }
    let meanwhile =
        || world.history.all_sent().filter(|sent| sent.started_ms > stall.at_ms && sent.waits);
    let failed =
        meanwhile().filter(|sent| sent.class() != Class::Ok).min_by_key(|sent| sent.started_ms);
    let Some(failed) = failed else { return };
    let due_ms = failed.started_ms + REPLACED_MS_MAX;
    if due_ms > alone_to_ms {
        return;
    }
    let is_served = |sent: &Sent| sent.class() == Class::Ok && sent.started_ms <= due_ms;
    let mut leaders = after.iter().take_while(|it| it.at_ms <= due_ms).filter_map(leader);
    // A slow disk can fail a single send although its leader still works.
    let still_fails =
        |sent: &Sent| sent.class() != Class::Ok && (due_ms..alone_to_ms).contains(&sent.started_ms);
    let goes_on = !meanwhile().any(still_fails)
        || leaders.any(|node| *node != stall.node)
        || meanwhile().any(is_served);
    found.check(goes_on, failed.indices(), || {
        format!("{} is stalled but remains the leader", stall.node)
    });
}

fn leader(event: &Event) -> Option<&String> {
    if let What::Led { node, .. } = &event.what { Some(node) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Run, led};

    fn replaced_after(ms: u64) -> Run {
        let mut run = Run::elected(CHECK);
        run.event(led("n", 1));
        run.fault(Fault::Stall { for_ms: 2 * REPLACED_MS_MAX });
        run.pass(1);
        run.begin(0);
        run.pass(ms);
        run.begin(1);
        run.event(led("slave", 2));
        run.quiet(&[]);
        run
    }

    #[test]
    fn stall_that_is_healed_early_needs_no_replacement() {
        let mut run = Run::elected(CHECK);
        run.event(led("n", 1));
        run.fault(Fault::Stall { for_ms: 2 * REPLACED_MS_MAX });
        run.pass(1);
        run.begin(0);
        run.heal();
        run.pass(REPLACED_MS_MAX + 1);
        run.begin(1);
        run.quiet(&[]);
        run.assert_no_violation();
    }

    #[test]
    fn timely_replacement_passes_and_late_replacement_fails() {
        replaced_after(REPLACED_MS_MAX / 2).assert_green();
        replaced_after(REPLACED_MS_MAX + 1).assert_red(&[1]);
    }
}

//! L10: a replica group does not replace a healthy leader.

use std::collections::{BTreeMap, BTreeSet};

use crate::ledger::Entry;
use crate::prelude::*;
use crate::promise::{Replica, Replication};

/// The required fault-free time, in ms. It exceeds every lease, election timeout and leadership
/// transfer.
const CALM_MS: u64 = 60_000;
/// The maximum age of the fault log entries that a leader change itself produces, in ms.
const CHANGE_MS_MAX: u64 = 10_000;

/// Checks invariant L10; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct LeaderStability {
    /// The index of the last event in which a replica became leader, by broker name.
    last: BTreeMap<String, usize>,
    /// Preferred leaders that were last seen as followers.
    waiting: BTreeSet<String>,
}

const CLAIM: Claim = Claim {
    id: "L10",
    sentence: "A replica group does not change its leader after it has converged, or more than a \
               minute after the last fault.",
    source: "dledger #37: needless elections after a partition has healed; dledger #85: a lagging \
             preferred leader",
    limits: "Relies on each replica's own report that it has become leader. Exempts the first \
             leader of a run, a preferred leader that regains leadership, and the successor of a \
             crashed leader if a replica has just returned.",
};

impl Invariant for LeaderStability {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, world: &World<'_>, event: &Event, found: &mut Found) {
        if let What::Stands { node, standing, .. } = &event.what
            && standing.is_preferred
            && !standing.leads
        {
            self.waiting.insert(node.clone());
        }
        let What::Led { broker, node, .. } = &event.what else { return };
        if world.cluster.get(broker).is_none_or(|it| it.replication != Replication::Raft) {
            return;
        }
        let before = self.last.insert(broker.clone(), event.index);
        let change_ms = event.at_ms.saturating_sub(CHANGE_MS_MAX);
        let (recent, earlier): (Vec<&Entry>, Vec<&Entry>) =
            world.ledger.entries().iter().partition(|entry| entry.at_ms > change_ms);
        let calm_ms = world.recovery_start_ms(change_ms, CALM_MS);
        let was_calm = earlier.iter().all(|entry| entry.ends_ms() <= calm_ms || entry.is_routine())
            && recent.iter().all(|entry| world.ledger.is_role_change(entry) || entry.is_routine());
        let was_calm = was_calm && !before.is_some_and(|it| ends_outage(world, it, event.at_ms));
        let takes_back = self.waiting.remove(node);
        found.check(
            before.is_none() || takes_back || !was_calm,
            before.into_iter().chain([event.index]),
            || format!("{node} became leader of {broker} although the group had recovered"),
        );
    }
}

/// Returns true if the leader of event `previous` has crashed, and a replica returned shortly before
/// `at_ms`. The election may have had to wait for that replica.
fn ends_outage(world: &World<'_>, previous: usize, at_ms: u64) -> bool {
    let previous = &world.history.events()[previous];
    let What::Led { node, .. } = &previous.what else { return false };
    let is_crash = |entry: &Entry| entry.fault.ends() && !world.ledger.is_role_change(entry);
    let has_returned = |copy: &Replica| {
        world.was_down(copy, at_ms.saturating_sub(CALM_MS)) && !world.was_down(copy, at_ms)
    };
    world.ledger.of(node).any(|entry| entry.at_ms >= previous.at_ms && is_crash(entry))
        && world.copies_with(node).iter().any(has_returned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Run, led};

    #[test]
    fn replacing_a_dead_leader_passes_and_replacing_a_healthy_leader_fails() {
        let mut run = Run::elected(LeaderStability::default());
        run.event(led("n", 1));
        run.pass(2 * CALM_MS);
        run.fault(Fault::ProcessKill);
        let second = run.event(led("slave", 2));
        run.assert_green();
        run.pass(2 * CALM_MS);
        run.fault(Fault::Stopped);
        let needless = run.event(led("n", 3));
        run.assert_green();
        run.pass(2 * CALM_MS);
        let again = run.event(led("slave", 4));
        run.assert_red(&[needless, again]);
        assert!(second < needless);
    }

    #[test]
    fn returning_replica_explains_an_election_only_after_the_leader_crashed() {
        for (crashed, is_violation) in [("n", false), ("slave", true)] {
            let mut run = Run::elected(LeaderStability::default());
            run.event(led("n", 1));
            run.fault_on(crashed, Fault::PowerLoss);
            run.pass(2 * CALM_MS);
            run.fault_on(crashed, Fault::Started);
            run.event(led("slave", 2));
            assert_eq!(run.has_violation(), is_violation, "{crashed}");
        }
    }
}

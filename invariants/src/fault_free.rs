//! The predicate for fault-free periods, on which time limits and the freshness of reads depend.

use crate::ledger::{Entry, Fault};
use crate::outcome::Class;
use crate::world::{SETTLE_MS, World};

/// How long a client may use a route to a former leader, in ms.
const ROUTE_MS: u64 = 60_000;
/// The maximum time from the start of the last failed send to the end of its finding, in ms.
const FAILURE_MEMORY_MS: u64 = 15_000;

/// A class of faults. Retention by age belongs to none.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Faults<'a> {
    /// Every fault and role change, on any node.
    All,
    /// Every fault and role change on this node.
    OnNode(&'a str),
    /// Every fault on this node or on a name server. A role change without a restart is excluded.
    OnRegistration(&'a str),
    /// Every fault, except graceful restarts and role changes.
    Unplanned,
    /// Every fault and role change on a replica of this broker name.
    OnBroker(&'a str),
    /// Exits, role changes, stalls and network faults on a replica of this broker name, any of which
    /// can remove the name from a route.
    OnRoute(&'a str),
    /// Every fault, except those on the followers of this broker name.
    ExceptOnFollowers(&'a str),
    /// Every fault and role change, except a disk that is only nearly full.
    Outages,
    /// Every fault and role change, except a wrong wall clock.
    ExceptClocks,
    /// Network faults and stalls, which delay requests and responses.
    Delays,
    /// Disk errors, corruption and lack of space. Each lasts until
    /// [`Ledger::excused_until_ms`](crate::ledger::Ledger::excused_until_ms).
    Disks,
}

impl World<'_> {
    /// Returns true if none of `faults` had an effect from `from_ms` to `to_ms` of true time.
    /// The exit of a broker has an effect until the broker starts again.
    pub fn is_fault_free(&self, faults: Faults<'_>, (from_ms, to_ms): (u64, u64)) -> bool {
        let entries = self.ledger.entries();
        let lasts = |entry: &&Entry| {
            let is_restart = |it: &&Entry| it.node == entry.node && it.fault == Fault::Started;
            entry.ends_ms() >= from_ms
                || matches!(faults, Faults::Disks) && self.ledger.excused_until_ms(entry) >= from_ms
                || entry.fault.ends()
                    && !self.copies_with(&entry.node).is_empty()
                    && entries[entry.index..]
                        .iter()
                        .find(is_restart)
                        .is_none_or(|it| it.at_ms >= from_ms)
        };
        let begun = entries.iter().take_while(|entry| entry.at_ms <= to_ms);
        !begun.filter(lasts).any(|entry| self.belongs_to(entry, faults))
    }

    /// Returns the start of the `margin_ms` before `at_ms` in which a fault can still affect the
    /// servers. A convergence shortens that margin.
    pub(crate) fn recovery_start_ms(&self, at_ms: u64, margin_ms: u64) -> u64 {
        let converged = self.ledger.convergences_ms.iter().rfind(|ms| **ms <= at_ms);
        at_ms.saturating_sub(margin_ms).max(converged.copied().unwrap_or(0))
    }

    /// Returns true if the servers have had no fault and no shutdown request since they converged, or
    /// else for `margin_ms`.
    pub(crate) fn has_recovered(&self, margin_ms: u64, (from_ms, to_ms): (u64, u64)) -> bool {
        let start_ms = self.recovery_start_ms(from_ms, margin_ms);
        let mut shutdowns_ms = self.ledger.shutdowns_ms.iter();
        let has_run = self.ledger.entries().first().is_some_and(|first| first.at_ms <= start_ms);
        has_run
            && self.is_fault_free(Faults::All, (start_ms, to_ms))
            && !shutdowns_ms.any(|at_ms| (start_ms..=to_ms).contains(at_ms))
    }

    /// Returns true if `hotfire chaos` can have failed a send to `topic` during `period`, or so shortly
    /// before it that the broker remembers the failure.
    pub(crate) fn has_injected_failure(&self, topic: &str, (from_ms, to_ms): (u64, u64)) -> bool {
        let period = from_ms.saturating_sub(FAILURE_MEMORY_MS)..=to_ms;
        let mut sends = self.history.all_sent().filter(|sent| sent.topic == topic);
        self.ledger.has_chaos
            && sends.any(|sent| period.contains(&sent.started_ms) && sent.class() != Class::Ok)
    }

    /// Returns true if only the leader of `broker_name` can have responded during `request`.
    pub(crate) fn is_from_leader(&self, broker_name: &str, request: (u64, u64)) -> bool {
        let period = (request.0.saturating_sub(ROUTE_MS), request.1);
        self.cluster.get(broker_name).is_none_or(|broker| broker.copies.len() == 1)
            || self.is_fault_free(Faults::ExceptOnFollowers(broker_name), period)
    }

    /// Returns true if no node had a fault during `period`, or shortly before it.
    pub(crate) fn is_settled(&self, period: (u64, u64)) -> bool {
        self.is_fault_free(Faults::All, (period.0.saturating_sub(SETTLE_MS), period.1))
    }

    fn belongs_to(&self, entry: &Entry, faults: Faults<'_>) -> bool {
        let (node, fault) = (entry.node.as_str(), &entry.fault);
        let is_first = || self.ledger.of(node).next().is_some_and(|it| it.index == entry.index);
        if entry.is_routine() || *fault == Fault::Started && is_first() {
            return false;
        }
        let broker_with_node = |name| {
            self.cluster.get(name).filter(|it| it.copies.iter().any(|copy| copy.node == node))
        };
        let is_role_change =
            matches!(fault, Fault::RoleChanged | Fault::Leads { .. } | Fault::SteppedDown { .. });
        match faults {
            Faults::All => true,
            Faults::OnNode(name) => node == name,
            Faults::OnRegistration(name) => {
                let has_namesrv =
                    node.starts_with("namesrv") || self.ledger.namesrv_hosts.contains(&entry.node);
                !is_role_change && (node == name || has_namesrv)
            }
            Faults::Unplanned => match fault {
                Fault::Network { what, .. } => what != "Transfer",
                _ => !is_role_change && !matches!(fault, Fault::Started | Fault::Stopped),
            },
            Faults::OnBroker(name) => broker_with_node(name).is_some(),
            Faults::OnRoute(name) => {
                let is_outage = fault.ends() || self.belongs_to(entry, Faults::Delays);
                (is_outage || is_role_change) && broker_with_node(name).is_some()
            }
            Faults::ExceptOnFollowers(name) => broker_with_node(name).is_none_or(|broker| {
                let led = broker.served_by(entry.at_ms.saturating_sub(1), self.ledger).node == node;
                match fault {
                    Fault::Leads { .. } => !led,
                    Fault::SteppedDown { .. } => true,
                    _ => led,
                }
            }),
            Faults::Outages => !matches!(fault, Fault::NoSpace | Fault::Deleted(_)),
            Faults::ExceptClocks => !matches!(fault, Fault::Clock { .. }),
            Faults::Delays => matches!(fault, Fault::Network { .. } | Fault::Stall { .. }),
            Faults::Disks => {
                matches!(fault, Fault::NoSpace | Fault::Deleted(_))
                    || fault.is_disk_error()
                    || fault.damage().is_some()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::promise::Flush;
    use crate::testing::{Run, deletion};

    #[test]
    fn a_disk_error_lasts_until_a_convergence_and_corruption_until_the_token_returns() {
        let path = || "store/commitlog/0".to_owned();
        let error = Fault::InputOutputError { path: path() };
        let corruption = Fault::BitRot { path: path(), offset: 0, len: 1 };
        for (fault, expected) in [(error, [false, true, true]), (corruption, [false, false, true])]
        {
            let mut run = Run::idle(Flush::Sync);
            run.fault(fault);
            run.pass(100_000);
            run.converge();
            run.pass(100_000);
            run.return_token("n");
            run.with_world(|world| {
                let is_free = |at_ms| world.is_fault_free(Faults::Disks, (at_ms, at_ms));
                assert_eq!([50_000, 150_000, 250_000].map(is_free), expected);
            });
        }
    }

    #[test]
    fn a_broker_is_faulty_from_its_exit_to_its_restart() {
        let mut run = Run::idle(Flush::Sync);
        for fault in
            [Fault::Started, Fault::Deleted(deletion()), Fault::ProcessKill, Fault::Started]
        {
            run.fault(fault);
            run.pass(999);
        }
        run.with_world(|world| {
            assert!(world.is_fault_free(Faults::All, (0, 3_000)));
            assert!(!world.is_fault_free(Faults::All, (3_500, 3_600)));
            assert!(world.is_fault_free(Faults::Delays, (3_500, 3_600)));
            assert!(world.is_fault_free(Faults::OnNode("other"), (3_500, 3_600)));
            assert!(world.is_fault_free(Faults::All, (4_002, 9_000)));
        });
    }
}

//! Decides whether a fault or a longer action may begin, from its precondition and its cost.

use invariants::ledger::Fault;
use sim::Node;
use sim_capsule::Strike;
use workloads::scenario::NemesisKind;

use super::super::budget::Cost;
use super::super::inject;
use super::super::network_faults::is_network_fault;
use super::super::servers::News;
use super::Director;

impl Director {
    /// Injects a fault that is a step of a longer action.
    pub(crate) fn inject(&mut self, strike: Strike) {
        self.strike(strike);
        // Wake the director, which may now have an earlier step. It owns the receiver.
        let _ = self.news.0.send(News::Health);
    }

    /// Returns true if the budget permits this fault, which may first be reduced to a kill.
    pub(super) fn fit_to_budget(&self, strike: &mut Strike) -> bool {
        if self.control.elapsed() < self.operations.snapshot_until {
            return false;
        }
        if self.admits(strike) {
            return true;
        }
        strike.kind = NemesisKind::Kill;
        strike.at_leader && self.admits(strike)
    }

    /// Returns true if the precondition of a single fault is true, and the budget covers its cost.
    pub(super) fn admits(&self, strike: &Strike) -> bool {
        let cost = match strike.kind {
            NemesisKind::RestoreGroup => Cost::AllTokens,
            _ if self.needs_peers(strike) => Cost::Token,
            _ => inject::worst_effect(strike).map_or(Cost::Free, Cost::Effect),
        };
        if self.is_reserved(&strike.node) {
            return keeps_files(strike.kind) && self.observer.is_free(&strike.node, &cost);
        }
        (strike.kind != NemesisKind::Promote || self.observer.permits_promotion())
            && self.can_afford(&strike.node, &cost)
    }

    fn can_afford(&self, node: &str, cost: &Cost) -> bool {
        match cost {
            Cost::Free => true,
            Cost::Effect(fault) => self.observer.permits(node, fault),
            Cost::Token => self.observer.permits(node, &Fault::DiskLost),
            Cost::AllTokens => self.observer.is_budget_unused(),
        }
    }

    /// Returns true if a running action has the tokens of the broker name of `node`.
    fn is_reserved(&self, node: &str) -> bool {
        self.group_of(node).iter().any(|replica| self.operations.reservations.contains(replica))
    }

    /// Reserves the tokens of the broker name of `node` until [`Director::release`], unless the
    /// action is free. Returns false if the action must wait.
    pub(crate) fn reserve(&mut self, node: &Node, cost: &Cost) -> bool {
        if *cost == Cost::Free {
            return true;
        }
        self.observer.catch_up();
        let is_permitted = self.control.elapsed() >= self.operations.snapshot_until
            && self.observer.watch().beyond_budget().is_none()
            && !self.is_reserved(node.name())
            && self.can_afford(node.name(), cost);
        if is_permitted {
            self.operations.reservations.insert(node.clone());
        }
        is_permitted
    }

    /// Ends a reservation.
    pub(crate) fn release(&mut self, node: &Node, cost: &Cost) {
        if *cost != Cost::Free {
            self.operations.reservations.remove(node);
        }
    }
}

/// Returns true if a fault damages no durable file, and changes neither a master nor the members.
fn keeps_files(kind: NemesisKind) -> bool {
    use NemesisKind::*;
    is_network_fault(kind)
        || matches!(kind, Kill | KillInRecovery | Stop | Pause | LateTask | Transfer | AtProbe)
        || matches!(kind, PowerFail | PowerFailAmid | PowerFailInDanger | PowerFailInRecovery)
        || matches!(kind, SlowDisk | SlowFiles | StalledDisk | Evict)
}

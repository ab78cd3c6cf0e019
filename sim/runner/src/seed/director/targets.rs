//! Records the resolved target of each planned fault, for the reproducer.

use invariants::ledger::Fault;
use sim::Node;
use sim_capsule::{Strike, Target};
use workloads::scenario::NemesisKind;

use super::Director;
use crate::seed::inject;

impl Director {
    /// Records that the fault at `index` in the plan has hit `node`, and returns the record.
    pub(crate) fn record_target(&mut self, index: usize, node: &Node) -> &mut Target {
        let target = self.targets.entry(index).or_default();
        node.name().clone_into(&mut target.node);
        target
    }

    /// Records the target of an injected fault. `faults` are its entries in the fault log.
    pub(super) fn record_injection(&mut self, strike: &Strike, node: &Node, faults: &[Fault]) {
        let Some(index) = strike.index else { return };
        let file = match (strike.kind, faults) {
            (NemesisKind::BadSector, _) => {
                inject::select_sector(&self.control, node, strike).map(|(path, _)| path)
            }
            (_, [Fault::BitRot { path, .. }]) => Some(path.clone()),
            _ => None,
        };
        self.record_target(index, node).file = file;
    }
}

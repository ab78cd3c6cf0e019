//! Lets an operator take servers out of the director's supervision.

use invariants::ledger::Fault;
use sim::Node;

use super::{Director, Step};

impl Director {
    /// Kills the server on `node`, which stays down until [`Director::add_server`].
    pub(crate) fn remove_server(&mut self, node: &Node) {
        self.end(node, Fault::ProcessKill);
        self.servers.remove(node);
        self.leading.remove(node);
        self.yielded.remove(node);
        self.starting_masters.remove(node);
        self.agenda.retain(|_, step| !matches!(step, Step::Start(other) if other == node));
    }

    /// Returns true if the server on `node` has completed its startup.
    pub(crate) fn is_up(&self, node: &Node) -> bool {
        self.up.contains(node)
    }
}

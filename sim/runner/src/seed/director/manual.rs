//! Lets an operator keep a broker down, or run it with a wrong configuration.

use std::collections::BTreeMap;

use broker::BrokerConfig;
use invariants::ledger::Fault;
use sim::Node;
use workloads::scenario::NemesisKind;

use super::super::inject;
use super::super::servers::{Role, Server};
use super::{Director, Step};

impl Director {
    /// Kills the broker on `node`, which gets no further faults until [`Director::switch_on`].
    pub(crate) fn switch_off(&mut self, node: &Node) {
        self.end(node, Fault::ProcessKill);
        self.operations.switched_off.insert(node.clone());
        self.operations.wrong_configs.remove(node);
    }

    /// Starts a broker that was switched off. It uses `wrong_config` until it is switched off again.
    pub(crate) fn switch_on(&mut self, node: &Node, wrong_config: Option<BrokerConfig>) {
        self.operations.switched_off.remove(node);
        self.operations.wrong_configs.extend(wrong_config.map(|config| (node.clone(), config)));
        self.start(node);
    }

    /// Replaces `dLegerPeers` for the next startups of the broker on `node`.
    pub(crate) fn set_peers(&mut self, node: &Node, addresses: BTreeMap<u64, String>) {
        if let Some(Role::Broker(config)) =
            self.servers.get_mut(node).map(|server| &mut server.role)
            && let Some(peers) = &mut config.peers
        {
            peers.addresses = addresses;
        }
    }

    /// Returns true if no replica of `node` currently has another volume.
    pub(crate) fn has_own_disks(&self, node: &str) -> bool {
        !self.group_of(node).iter().any(|replica| self.control.has_foreign_disk(replica))
    }

    /// Ends the temporary faults of `node`, which could not be undone while its disk is detached.
    pub(crate) fn end_faults(&mut self, node: &Node) {
        for step in self.agenda.values() {
            if let Step::Undo(strike) = step
                && strike.node == node.name()
                && strike.kind != NemesisKind::Restore
            {
                inject::undo(&self.control, strike);
            }
        }
    }

    /// Returns true if the server on `node` has completed its startup.
    pub(crate) fn is_up(&self, node: &Node) -> bool {
        self.up.contains(node)
    }

    /// Returns the server on `node` with the configuration of its next startup.
    pub(super) fn configured_server(&self, node: &Node) -> Option<Server> {
        let mut server = self.servers.get(node)?.clone();
        if let Some(config) = self.operations.wrong_configs.get(node) {
            server.role = Role::Broker(Box::new(config.clone()));
        }
        Some(server)
    }
}

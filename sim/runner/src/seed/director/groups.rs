//! Watches the replica groups: finds their defects, or restarts a stopped group.

use invariants::disk::LogScan;
use invariants::ledger::Fault;
use invariants::promise::Replication;
use sim::Node;

use super::super::servers::Server;
use super::Director;

/// How long a group is without a leader before an operator reads its status, in ms.
const ATTEND_MS: u64 = 20_000;
/// The age of a record that a slave of a converged pair has received, in ms.
const LAG_MS_MAX: u64 = 1_000;

impl Director {
    /// Returns the reachable members of each replica group.
    fn groups(&self) -> impl Iterator<Item = Vec<&Server>> {
        let groups = self
            .observer
            .watch()
            .cluster()
            .values()
            .filter(|it| it.replication == Replication::Raft);
        groups.map(|group| {
            self.servers()
                .filter(|server| group.copies.iter().any(|it| it.node == server.node.name()))
                .collect()
        })
    }

    /// Lets an operator run the command that the product prints for a pair without a master, or for a
    /// stopped group. Within the fault budget, a group must recover without an operator.
    pub(super) fn attend_stopped_groups(&mut self) {
        let now_ms = self.control.now_true_ms();
        if !self.healed.is_stopped() && !self.is_converging {
            self.attended_ms = now_ms;
        }
        if now_ms < self.attended_ms + ATTEND_MS {
            return;
        }
        self.attended_ms = now_ms;
        self.attend_pairs();
        self.stop_empty_retired_slaves();
        if self.observer.watch().beyond_budget().is_none() {
            return;
        }
        for group in self
            .groups()
            .filter(|group| group.iter().all(|it| it.served.get() + ATTEND_MS < now_ms))
        {
            let members =
                Vec::from_iter(group.iter().filter_map(|it| Some(self.broker_of(&it.node)?.1)));
            let stage = self.stage(&self.stagehand);
            self.operate(async move { workloads::operator::follow_status(&stage, &members).await });
        }
    }

    fn attend_pairs(&self) {
        let watch = self.observer.watch();
        for (name, broker) in watch.cluster().iter().filter(|_| self.all_up()) {
            let replicas = self.group_of(&broker.copies[0].node);
            if replicas.len() > 1
                && self.has_static_role(&replicas[0])
                && self.current_leader(&replicas[0]).is_none()
                && !watch.history().is_decommissioned(name)
            {
                self.ensure_master(&replicas);
            }
        }
    }

    /// Stops the slaves of a decommissioned pair that have not replicated since they lost their disk.
    /// Such a slave cannot find its unregistered master, so it stays listed until an operator stops it.
    fn stop_empty_retired_slaves(&mut self) {
        let (history, ledger) = (self.observer.watch().history(), self.observer.watch().ledger());
        let is_stranded = |node: &Node| {
            self.has_static_role(node)
                && ledger.of(node.name()).any(|entry| entry.fault == Fault::DiskLost)
                && self.broker_of(node).is_some_and(|(name, _)| history.is_decommissioned(&name))
                && LogScan::of(&self.control.disk_image(node).cache).records.is_empty()
        };
        let mut nodes = Vec::from_iter(self.servers.keys().cloned());
        nodes.retain(is_stranded);
        for node in nodes {
            self.kill_permanently(&node);
        }
    }

    /// Checks the readiness that the members have reported since the last call.
    pub(super) fn check_readiness(&mut self) {
        for Server { node, reports, .. } in self.servers.values() {
            let reports = std::mem::take(&mut *reports.lock());
            for readiness in reports {
                self.observer.catch_up();
                if let Some((broker, _)) = self.broker_of(node) {
                    let watch = self.observer.watch();
                    self.wholeness.report(watch, (&broker, node.name()), readiness);
                }
            }
        }
    }

    /// Describes a replica that is not whole, or that lacks records of its leader.
    pub(crate) fn defect(&self) -> Option<String> {
        self.lagging_replica().or_else(|| self.defect_of_group())
    }

    fn lagging_replica(&self) -> Option<String> {
        let watch = self.observer.watch();
        let before_ms = self.control.now_true_ms() - LAG_MS_MAX;
        self.servers().filter(|server| self.has_static_role(&server.node)).find_map(|server| {
            let (node, master) = (server.node.name(), &self.current_leader(&server.node)?);
            let is_retired = watch.history().is_decommissioned(&self.broker_of(master)?.0);
            let is_lagging = !is_retired && watch.lags(node, master.name(), before_ms);
            is_lagging.then(|| format!("{node} lacks records of {master}"))
        })
    }

    fn defect_of_group(&self) -> Option<String> {
        self.groups().find_map(|group| {
            let disks =
                group.iter().map(|it| (it.node.name(), self.control.disk_image(&it.node).cache));
            self.wholeness
                .defect(self.observer.watch(), &Vec::from_iter(disks))
                .or_else(|| self.unreplicated_edit(&group))
        })
    }
}

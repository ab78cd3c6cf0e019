//! Faults that take several steps: backup and restore, converting a single broker to a group,
//! accepting the loss of a majority, address changes, and faults that wait at a probe.

use std::sync::atomic::Ordering;
use std::time::Duration;

use invariants::disk::DiskImage;
use invariants::fault_free::Faults;
use invariants::ledger::Fault;
use runtime::sync::{Either, race};
use sim::Node;
use sim::fault::wiped_disk;
use sim_capsule::Strike;
use workloads::scenario::NemesisKind;

use super::super::bit_rot;
use super::super::servers::{self, News, Role, Server};
use super::{Backup, Director, Operations, Step};

/// The downtime of a group that restarts as a whole.
pub(super) const RESTART_DOWNTIME: Duration = Duration::from_millis(500);

/// The time in which a member that was restored from a disk snapshot starts and catches up.
pub(super) const RECOGNITION_TIME: Duration = Duration::from_secs(6);

/// The distance between a replica's old and new ports after an address change.
const PORT_STEP: u16 = 100;

impl Director {
    /// Destroys the disks of all other members of `survivor`'s group, and lets an operator run
    /// `accept-loss`. The other members return with empty stores after `downtime`.
    pub(super) fn lose_majority(&mut self, survivor: &Node, downtime: Duration) {
        let Some((_, address)) = self.broker_of(survivor) else { return };
        for member in self.group_of(survivor.name()).iter().filter(|it| *it != survivor) {
            self.lose_disk(member);
            self.ended_for(member, downtime);
        }
        let stage = self.stage(&self.stagehand);
        self.operate(async move {
            let accepted = workloads::operator::accept_loss(&stage, &address).await;
            runtime::sometimes!("runner: the loss of a majority was accepted", accepted);
        });
    }

    /// Lets an operator make another member of `leader`'s group the leader. `choice` selects it.
    pub(super) fn transfer(&self, leader: &Node, choice: u64) {
        let mut others = self.group_of(leader.name()).into_iter().filter(|it| it != leader).cycle();
        let Some((_, address)) = others.nth(choice as usize % 4).and_then(|it| self.broker_of(&it))
        else {
            return;
        };
        let stage = self.stage(&self.stagehand);
        self.operate(async move { workloads::operator::transfer(&stage, &address).await });
    }

    /// Replaces a group member with an empty one on other ports, and lets an operator add the new
    /// address under the old name.
    pub(super) fn change_address(&mut self, node: &Node) {
        let Some(Role::Broker(config)) = self.servers.get_mut(node).map(|it| &mut it.role) else {
            return;
        };
        let (Some(peers), Some(ha_listen)) = (&mut config.peers, &mut config.ha_listen) else {
            return;
        };
        (config.listen, *ha_listen) = (next_port(&config.listen), next_port(ha_listen));
        peers.addresses.insert(peers.own, ha_listen.clone());
        let member = (peers.own, ha_listen.clone());
        self.lose_disk(node);
        self.ended(node);
        let group = self.group_of(node.name());
        let brokers: Vec<String> =
            group.iter().filter_map(|it| self.broker_of(it)).map(|(_, listen)| listen).collect();
        let stage = self.stage(&self.stagehand);
        self.operate(async move {
            workloads::operator::change_address(&stage, &brokers, member).await;
            runtime::sometimes!("runner: a member voted at a new address");
        });
    }

    /// Returns true if the fault gives a decommissioned pair a new replica. An operator stops such a
    /// pair instead, and no name server lists its master.
    pub(super) fn replaces_retired_replica(&self, node: &Node, strike: &Strike) -> bool {
        let history = self.observer.watch().history();
        matches!(strike.kind, NemesisKind::WipeDisk | NemesisKind::ReplaceMachine)
            && self.has_static_role(node)
            && self.broker_of(node).is_some_and(|(name, _)| history.is_decommissioned(&name))
    }

    /// Follows the manual after a master or slave has lost its disk: the broker returns as a slave, and
    /// an operator promotes another replica unless one of them leads.
    pub(super) fn rejoin_as_slave(&mut self, node: &Node) {
        let mut others = self.group_of(node.name());
        others.retain(|other| other != node);
        if others.is_empty() || !self.has_static_role(node) {
            return;
        }
        // The former master can follow a promoted slave before that slave reports that it leads.
        let is_promoted = others.iter().any(|other| self.yielded.contains_key(other));
        if let Some(Role::Broker(config)) = self.servers.get_mut(node).map(|it| &mut it.role)
            && config.role != broker::Role::Slave
        {
            let id = others.len() as i64 + 1;
            (config.role, config.id, config.configured_id) = (broker::Role::Slave, id, id);
            config.store.copies = store::ReplicationMode::Followed;
        } else if !self.leading.contains_key(node) && !is_promoted {
            return;
        }
        self.leading.remove(node);
        self.starting_masters.remove(node);
        self.ensure_master(&others);
    }

    /// Lets an operator promote a replica if a peer has followed `node` since it was wrongly configured
    /// as a master. Its corrected file makes `node` a slave again, so the pair has no master.
    pub(crate) fn replace_mistaken_master(&self, node: &Node, since_ms: u64) {
        let replicas = self.group_of(node.name());
        let has_followed = |peer: &Node| peer != node && self.followed.get(peer) >= Some(&since_ms);
        if replicas.iter().any(has_followed) {
            self.ensure_master(&replicas);
        }
    }

    /// Simulates an operator who runs the promotion that `cluster check` prints for `replicas`.
    pub(super) fn ensure_master(&self, replicas: &[Node]) {
        let addresses: Vec<String> =
            replicas.iter().filter_map(|it| self.broker_of(it)).map(|(_, listen)| listen).collect();
        let stage = self.stage(&self.stagehand);
        self.operate(async move { workloads::operator::ensure_master(&stage, &addresses).await });
    }

    pub(super) fn lose_disk(&mut self, node: &Node) {
        self.log(node, "loses its disk");
        self.control.power_fail(node);
        wiped_disk::wipe(&self.control, node);
        self.observer.fault(node.name(), Fault::DiskLost);
    }

    /// Runs an operator's action in the background. The run does not settle before it completes.
    pub(super) fn operate(&self, action: impl Future<Output = ()> + Send + 'static) {
        let pending = self.removed_replicas.clone();
        pending.fetch_add(1, Ordering::Relaxed);
        self.control.spawn_on(&self.stagehand, async move {
            action.await;
            pending.fetch_sub(1, Ordering::Relaxed);
        });
    }

    /// Adds and starts the brokers. A group that is converted later starts as a single broker.
    pub(crate) fn add_brokers(&mut self, brokers: Vec<Server>, strikes: &[Strike]) {
        let group_of = |server: &Server| match &server.role {
            Role::Broker(config) if config.peers.is_some() => Some(config.name.clone()),
            _ => None,
        };
        let convert = strikes.iter().find(|strike| strike.kind == NemesisKind::Convert);
        let target =
            convert.and_then(|it| brokers.iter().find(|server| server.node.name() == it.node));
        let converted = target.and_then(group_of);
        for mut server in brokers {
            if converted.is_some() && group_of(&server) == converted {
                self.operations.unconverted.push(server.clone());
                let Role::Broker(config) = &mut server.role else { continue };
                if self.operations.unconverted.len() > 1 {
                    continue;
                }
                (config.peers, config.ha_listen) = (None, None);
            }
            self.add_server(server);
        }
    }

    /// Stops the single broker that becomes the first replica of a group.
    pub(super) fn convert(&mut self, strike: &Strike) {
        for member in &mut self.operations.unconverted {
            if let Role::Broker(config) = &mut member.role {
                config.slave_catch_up_rate = Some(strike.bytes);
            }
        }
        if let Some(node) = self.operations.unconverted.first().map(|it| it.node.clone()) {
            self.operations.is_converting |= self.request_shutdown(&node);
        }
    }

    /// Starts all replicas of the group, if `stopped` is the single broker that is being converted.
    pub(super) fn finish_conversion(&mut self, stopped: &Node) {
        let Operations { unconverted, is_converting, .. } = &mut self.operations;
        if *is_converting && unconverted.first().is_some_and(|first| first.node == *stopped) {
            for member in std::mem::take(unconverted) {
                self.add_server(member);
            }
        }
    }

    /// Backs up every store of a group, kills its leader so that the backups miss an election, and
    /// schedules the restore.
    pub(super) fn back_up(&mut self, strike: Strike) {
        if self.keeps_budget && !self.observer.is_budget_unused()
            || !self.has_own_disks(&strike.node)
        {
            return;
        }
        for node in self.group_of(&strike.node) {
            self.log(&node, "is backed up");
            let backup = Backup {
                files: self.control.disk_image(&node),
                identities: self.control.file_identities(&node),
                copied_ms: self.control.now_true_ms(),
            };
            self.operations.backups.insert(node, backup);
        }
        let mut kill =
            Strike::new(strike.at, NemesisKind::Kill, strike.node.clone(), Duration::ZERO);
        kill.at_leader = true;
        // A dense run has enough elections, and also restores backups from the current term.
        if !self.keeps_budget {
            self.strike(kill);
        }
        self.at(self.control.elapsed() + strike.lasts, Step::Undo(strike));
    }

    /// Returns true if all servers are up and can reach each other.
    pub(super) fn is_undisturbed(&self) -> bool {
        let now_ms = self.control.now_true_ms();
        self.all_up()
            && self.observer.watch().world().is_fault_free(Faults::Delays, (now_ms - 2_000, now_ms))
    }

    /// Replaces the store of one replica with its backup. A disk snapshot is indistinguishable from a
    /// restart except to a peer that saw the replica later, so the budget requires reachable peers.
    pub(super) fn restore(&mut self, strike: &Strike) {
        let leader = self.leader_beside(&strike.node).filter(|_| strike.at_leader).cloned();
        let Some(node) = leader.or_else(|| self.control.find(&strike.node)) else { return };
        let Some(backup) = self.operations.backups.remove(&node) else { return };
        let resolved = Strike::new(strike.at, strike.kind, node.name().to_owned(), strike.lasts);
        if self.keeps_budget && !self.admits(&resolved) {
            return;
        }
        // The manual replaces a lost master by a promotion instead of a restore.
        if self.has_static_role(&node) {
            let current = self.control.disk_image(&node).cache;
            if self.starts_as_master(&node, &backup.files.cache)
                || self.starts_as_master(&node, &current)
            {
                return;
            }
        }
        let is_snapshot = strike.place == 1 && self.is_undisturbed();
        self.log(
            &node,
            if is_snapshot {
                "is restored from a disk snapshot"
            } else {
                "is restored from a file copy"
            },
        );
        self.observer.count("restore");
        for member in self.group_of(&strike.node) {
            if member == node || strike.whole_group {
                self.end(&member, Fault::ProcessKill);
                self.ended_for(&member, RESTART_DOWNTIME);
            }
        }
        self.copy_files(&node, &backup.files.cache, backup.copied_ms);
        if is_snapshot {
            self.observer.count("restore_snapshot");
            self.control.set_file_identities(&node, &backup.identities);
            self.operations.snapshot_until = self.control.elapsed() + RECOGNITION_TIME;
        }
        self.observer.fault(node.name(), Fault::DiskLost);
        if !is_snapshot {
            self.observer.replace_disk(node.name());
        }
    }

    /// Returns true if a broker of a pair is the master when it starts with these files.
    fn starts_as_master(&self, node: &Node, files: &DiskImage) -> bool {
        let role = self.servers.get(node).map(|it| &it.role);
        match servers::replica_state(files).and_then(|it| it.seat) {
            Some(assigned) => assigned == ha::AssignedRole::Master,
            None => matches!(role, Some(Role::Broker(it)) if it.role != broker::Role::Slave),
        }
    }

    /// Kills a broker, and zeroes a sector of its log. After the checkpoint, that rolls the sector back
    /// to its state before the write, so the budget of a disk snapshot applies. Half of the faults
    /// truncate an older segment instead.
    pub(super) fn zero_sector(&mut self, node: &Node, strike: &Strike) {
        let may_roll_back = self.is_undisturbed();
        self.end(node, Fault::ProcessKill);
        self.ended_for(node, RESTART_DOWNTIME);
        if strike.place >> 16 & 1 == 1
            && let Some(fault) = bit_rot::truncate_segment(&self.control, node, strike.place)
        {
            self.log(node, "has a truncated segment");
            self.observer.count("truncated_segment");
            self.observer.fault(node.name(), fault);
        } else if let Some(fault) =
            bit_rot::zero_sector(&self.control, node, strike.place, may_roll_back)
        {
            self.log(node, "has a zeroed sector");
            self.observer.count("zeroed_sector");
            self.observer.fault(node.name(), fault);
            if may_roll_back {
                self.operations.snapshot_until = self.control.elapsed() + RECOGNITION_TIME;
            }
        }
    }

    /// Waits in the background until any broker reaches the probe that triggers this fault.
    pub(super) fn wait_at_probe(&self, strike: &Strike) {
        let reached = self.control.probe_reached(&strike.probe, strike.count);
        let (healed, news, strike) =
            (self.healed.clone(), self.news.0.clone(), Box::new(strike.clone()));
        self.control.spawn_on(&self.stagehand, async move {
            if let Either::Right(Some(node)) = race(healed.stopped(), reached).await {
                // The receiver is gone when the run is over.
                let _ = news.send(News::AtProbe { node, strike });
            }
        });
    }

    /// Injects the fault that was waiting at a probe. No simulated time has passed since `node` reached it.
    pub(super) fn strike_at_probe(&mut self, node: &Node, mut strike: Strike) {
        if self.healed.is_stopped() {
            return;
        }
        self.log(node, &format!("reached the probe `{}`", strike.probe));
        self.observer.count("at_probe");
        let kinds = [NemesisKind::Kill, NemesisKind::PowerFail, NemesisKind::Pause];
        (strike.kind, strike.at_leader) = (kinds[strike.place as usize % kinds.len()], false);
        node.name().clone_into(&mut strike.node);
        if strike.heals {
            self.agenda.retain(|_, step| !matches!(step, Step::Strike(_)));
            self.heals_at = self.heals_at.min(self.control.elapsed() + strike.lasts);
        }
        self.strike(strike);
    }

    /// Returns the brokers that have the same broker name as `node`.
    pub(super) fn group_of(&self, node: &str) -> Vec<Node> {
        let name = |at: &Node| self.broker_of(at).map(|(name, _)| name);
        let Some(wanted) = self.control.find(node).and_then(|node| name(&node)) else {
            return Vec::new();
        };
        self.servers.keys().filter(|at| name(at).as_ref() == Some(&wanted)).cloned().collect()
    }
}

/// Returns `address` with a higher port.
fn next_port(address: &str) -> String {
    let mut address: std::net::SocketAddr = address.parse().expect("the runner built the address");
    address.set_port(address.port() + PORT_STEP);
    address.to_string()
}

//! The faults of the health phase, and the reaction that each requires. None of them loses data, so
//! they take no token of the fault budget.

use std::fmt;
use std::time::Duration;

use hotfire_client::health::Kind;
use runtime::Rng;
use sim::Node;
use sim::fault::{firewall, partition, reset, slow_disk};
use sim_capsule::{Flush, Replication};

use super::cluster::Cluster;
use crate::seed::config::BROKER_PORT;

/// The duration of every operation of a slow disk.
const SLOW_OPERATION: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Defect {
    HungDisk,
    SlowDisk,
    /// The broker cannot reach any name server.
    Unregistered,
    BlockedClientPort,
    /// The two followers cannot reach each other.
    BlockedPeerLink,
    /// A name server is dead, or partitioned from all nodes.
    LostNamesrv,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    Leader,
    Follower,
    Namesrv,
}

/// The faults, with their weights for one, two and three replicas.
const WEIGHTS: [(Defect, Target, [usize; 3]); 8] = [
    (Defect::HungDisk, Target::Leader, [4, 2, 2]),
    (Defect::HungDisk, Target::Follower, [0, 6, 1]),
    (Defect::SlowDisk, Target::Leader, [1, 1, 4]),
    (Defect::SlowDisk, Target::Follower, [0, 1, 1]),
    (Defect::Unregistered, Target::Leader, [1, 1, 3]),
    (Defect::BlockedClientPort, Target::Leader, [1, 1, 2]),
    (Defect::BlockedPeerLink, Target::Follower, [0, 0, 2]),
    (Defect::LostNamesrv, Target::Namesrv, [1, 1, 1]),
];

pub(super) struct Fault<'a> {
    cluster: &'a Cluster,
    defect: Defect,
    target: Target,
    pub(super) node: Node,
    /// The followers at the start of the fault.
    followers: Vec<Node>,
    /// Whether the connections of a name server time out, instead of being closed.
    is_silent: bool,
}

pub(super) fn pick<T: Clone>(values: &[T], rng: &Rng) -> T {
    values[rng.below(values.len() as u64) as usize].clone()
}

impl<'a> Fault<'a> {
    pub(super) fn draw(cluster: &'a Cluster, leader: &Node, rng: &Rng) -> Self {
        let followers = cluster.brokers_except(leader);
        let choices = WEIGHTS
            .map(|(defect, target, weights)| vec![(defect, target); weights[followers.len()]])
            .concat();
        let (defect, target) = pick(&choices, rng);
        let node = match target {
            Target::Leader => leader.clone(),
            Target::Follower => pick(&followers, rng),
            Target::Namesrv => pick(&cluster.namesrvs, rng),
        };
        Self { cluster, defect, target, node, followers, is_silent: rng.chance(0.5) }
    }

    /// Returns the class in `ci/coverage-floor.toml`.
    pub(super) fn class(&self) -> &'static str {
        match self.defect {
            Defect::HungDisk => "health_hung_disk",
            Defect::SlowDisk => "health_slow_disk",
            Defect::Unregistered => "health_unregistered",
            Defect::BlockedClientPort => "health_client_port",
            Defect::BlockedPeerLink => "health_peer_link",
            Defect::LostNamesrv => "health_lost_namesrv",
        }
    }

    pub(super) fn inject(&self) {
        let control = &self.cluster.control;
        let node = &self.node;
        match self.defect {
            Defect::HungDisk => slow_disk::stall(control, node),
            Defect::SlowDisk => slow_disk::files(control, node, "", SLOW_OPERATION),
            Defect::Unregistered => {
                for namesrv in &self.cluster.namesrvs {
                    if !self.is_silent {
                        reset::between(control, node, namesrv);
                    }
                    partition::both_ways(control, node, namesrv);
                }
            }
            Defect::BlockedClientPort => {
                firewall::block(control, node, BROKER_PORT, true);
                for other in self.followers.iter().chain([&self.cluster.terminal]) {
                    reset::between(control, node, other);
                }
            }
            Defect::BlockedPeerLink => {
                partition::both_ways(control, &self.followers[0], &self.followers[1])
            }
            Defect::LostNamesrv if self.is_silent => {
                partition::split(control, std::slice::from_ref(node))
            }
            Defect::LostNamesrv => control.kill(node),
        }
    }

    pub(super) fn repair(&self) {
        let control = &self.cluster.control;
        let node = &self.node;
        match self.defect {
            Defect::HungDisk => slow_disk::release(control, node),
            Defect::SlowDisk => slow_disk::files(control, node, "", Duration::ZERO),
            Defect::BlockedClientPort => firewall::block(control, node, BROKER_PORT, false),
            Defect::LostNamesrv if !self.is_silent => self.cluster.restart(node),
            Defect::Unregistered | Defect::BlockedPeerLink | Defect::LostNamesrv => {
                partition::heal_all(control)
            }
        }
    }

    /// Returns true if a finding of `kind` reports this fault.
    pub(super) fn is_reported_by(&self, kind: Kind) -> bool {
        let is_absent = matches!(kind, Kind::BrokerMissing | Kind::ReplicaOutOfSync);
        match self.defect {
            // A member whose role change waits for the disk may not respond.
            Defect::HungDisk => kind == Kind::DiskStalled || is_absent && self.cluster.is_group(),
            Defect::SlowDisk => kind == Kind::DiskSlow,
            Defect::Unregistered => kind == Kind::NamesrvUnreachable || is_absent,
            Defect::BlockedClientPort => kind == Kind::PeerUnreachable || is_absent,
            Defect::BlockedPeerLink => kind == Kind::PeerUnreachable,
            Defect::LostNamesrv => kind == Kind::NamesrvUnreachable,
        }
    }

    /// Returns false for a slow disk with ASYNC_FLUSH, whose rare fsyncs delay no send.
    pub(super) fn requires_finding(&self) -> bool {
        self.defect != Defect::SlowDisk || self.cluster.flush == Flush::Sync
    }

    pub(super) fn requires_handover(&self) -> bool {
        self.cluster.is_group() && self.target == Target::Leader && self.requires_finding()
    }

    /// Returns true if both sends and deliveries must succeed despite the fault.
    pub(super) fn requires_service(&self) -> bool {
        self.cluster.is_group() || self.target == Target::Namesrv
    }

    /// Returns true if deliveries must succeed, although sends may return SLAVE_NOT_AVAILABLE.
    pub(super) fn requires_deliveries(&self) -> bool {
        self.cluster.replication == Replication::SyncMaster && self.target == Target::Follower
    }
}

impl fmt::Display for Fault<'_> {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "{} on {} ({:?})", self.class(), self.node, self.target)
    }
}

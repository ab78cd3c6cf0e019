//! The action that makes one disk, link, port, clock or bucket permission fail for minutes.
//!
//! The fault log receives ordinary stalls, network faults and clock jumps, so every check applies.

use std::time::Duration;

use futures_util::future::join;
use invariants::device::{DETECTION_MS, Device};
use invariants::history::{ClusterOp, What};
use invariants::ledger::Fault;
use sim::fault::{clock, firewall, latency, partition, reset, slow_disk};
use sim::{Bucket, Latency, Node};
use sim_capsule::{Replication, Strike};
use workloads::scenario::NemesisKind;

use super::config::{BROKER_PORT, NAMESRV_PORT, SLAVES_PORT};
use super::operator::{Operator, Step};

const SLOW_OPERATION: Duration = Duration::from_secs(1);
/// The delays of a log below and above the 500 ms from which a broker reports `disk-slow`.
const BUSY_LOG: Duration = Duration::from_millis(100);
const SLOW_LOG: Duration = Duration::from_millis(550);
const LOG_FILES: &str = "/commitlog/";
const LATENCY_MIN: Duration = Duration::from_secs(1);
const LATENCY_MAX: Duration = Duration::from_secs(8);
const DAY_MS: i64 = 86_400_000;
/// The shortest absence of a member that exceeds the group's time limit for a reaction.
const ABSENCE_MIN: Duration = Duration::from_secs(80);

/// Breaks the planned device of the leader or of a follower, and repairs it later.
pub(super) async fn run(operator: &Operator<'_>) -> Step {
    let mut node = operator.node.clone();
    let leader = operator.leader(&node).unwrap_or_else(|| node.clone());
    let replicas = operator.replicas(&node);
    if node == leader && !operator.strike.at_leader {
        node = operator.pick_other(replicas.clone(), &leader);
    }
    let device = operator.strike.device.unwrap_or_default();
    operator.director().observer.device_failed(node.name(), device, operator.strike.lasts);
    let failure = Failure { operator, device, node: node.clone() };
    match device {
        Device::HungDisk => failure.hang_disk().await,
        Device::SlowDisk => failure.delay_files(&[node], "", SLOW_OPERATION).await,
        Device::BusyLogs => failure.delay_files(&replicas, LOG_FILES, BUSY_LOG).await,
        Device::SlowLogs => failure.delay_files(&replicas, LOG_FILES, SLOW_LOG).await,
        Device::NamesrvLinks => failure.partition_from(&namesrvs(operator)).await,
        Device::PeerLink => {
            let followers = replicas.into_iter().filter(|replica| *replica != leader).collect();
            let peer = operator.pick_other(followers, &node);
            match operator.rng.chance(0.5) {
                true => failure.partition_from(&[peer]).await,
                false => failure.delay_link(&node, &peer).await,
            }
        }
        Device::ClientPort => failure.block_port(&node, BROKER_PORT).await,
        Device::ReplicationPort => failure.block_port(&node, SLAVES_PORT).await,
        Device::NamesrvPort => {
            failure.block_port(&operator.pick(&namesrvs(operator)), NAMESRV_PORT).await
        }
        Device::HungLink | Device::SlowLink => {
            let peer = operator.pick_other([replicas, namesrvs(operator)].concat(), &node);
            let (from, to) = operator.pick(&[(&node, &peer), (&peer, &node)]);
            failure.delay_link(from, to).await
        }
        Device::WrongClock => failure.move_clock().await,
        Device::BucketPermission => failure.deny_bucket().await,
        _ => return Err(format!("the runner cannot inject {device:?}")),
    }
    operator.log(&failure.node, &format!("{device:?} is repaired"));
    Ok(())
}

/// Returns the nodes that run a name server.
fn namesrvs(operator: &Operator<'_>) -> Vec<Node> {
    let addresses = operator.director().namesrv.clone();
    let mut nodes = operator.control.nodes();
    nodes.retain(|node| addresses.contains(&format!("{}:{NAMESRV_PORT}", node.ip())));
    nodes
}

struct Failure<'a, 'run> {
    operator: &'a Operator<'run>,
    device: Device,
    node: Node,
}

impl Failure<'_, '_> {
    /// Counts the failure as `class`, and waits until its repair is due.
    async fn wait(&self, class: &str, details: &str) {
        let description = format!("{:?} {details}", self.device);
        self.operator.report(&self.node, class, description.trim_end());
        let lasts = self.operator.strike.lasts;
        let repair = self.operator.sleep(lasts);
        let detection = Duration::from_millis(DETECTION_MS);
        let loss = async {
            if lasts >= detection + ABSENCE_MIN {
                self.operator.sleep(detection).await;
                self.lose_member_if_healthy(lasts - detection);
            }
        };
        join(repair, loss).await;
    }

    /// Powers off another member of a group in which the latest check has found no problem.
    fn lose_member_if_healthy(&self, absence: Duration) {
        let operator = self.operator;
        if operator.broker(&self.node).replication == Replication::Raft && self.looks_healthy() {
            let lost = operator.pick_other(operator.replicas(&self.node), &self.node);
            operator.report(&lost, "lost_healthy_member", "after a check without findings");
            let name = lost.name().to_owned();
            operator.inject(Strike::new(Duration::ZERO, NemesisKind::Absence, name, absence));
        }
    }

    fn looks_healthy(&self) -> bool {
        let director = self.operator.director();
        let mut events = director.observer.watch().history().events().iter().rev();
        let latest = events.find_map(|event| match &event.what {
            What::Cluster { op: ClusterOp::Reported(report), .. } => Some(report),
            _ => None,
        });
        latest.is_some_and(|report| report.has_healthy_servers())
    }

    fn record(&self, node: &Node, fault: Fault) {
        self.operator.director().observer.fault(node.name(), fault);
    }

    /// Returns the duration of the effect. An operation that starts just before the repair still
    /// takes `delay`.
    fn effect_ms(&self, delay: Duration) -> u64 {
        (self.operator.strike.lasts + delay).as_millis() as u64
    }

    /// Records a fault whose packets can still be in transit for `delay` after the repair.
    fn record_network_fault(&self, node: &Node, delay: Duration) {
        let what = format!("{:?}", self.device);
        self.record(node, Fault::Network { what, for_ms: self.effect_ms(delay) });
    }

    async fn hang_disk(&self) {
        slow_disk::stall(&self.operator.control, &self.node);
        self.record(&self.node, Fault::Stall { for_ms: self.effect_ms(Duration::ZERO) });
        self.wait("failing_disk", "").await;
        slow_disk::release(&self.operator.control, &self.node);
    }

    async fn delay_files(&self, nodes: &[Node], path_part: &str, delay: Duration) {
        for node in nodes {
            slow_disk::files(&self.operator.control, node, path_part, delay);
            self.record(node, Fault::Stall { for_ms: self.effect_ms(delay) });
        }
        self.wait(if self.device.is_shared() { "loaded_disks" } else { "failing_disk" }, "").await;
        for node in nodes {
            slow_disk::files(&self.operator.control, node, "", Duration::ZERO);
        }
    }

    async fn partition_from(&self, others: &[Node]) {
        let control = &self.operator.control;
        let closes_connections = self.operator.rng.chance(0.5);
        self.record_network_fault(&self.node, LATENCY_MAX);
        for other in others {
            if closes_connections {
                reset::between(control, &self.node, other);
            }
            partition::both_ways(control, &self.node, other);
            self.record_network_fault(other, LATENCY_MAX);
        }
        let names = Vec::from_iter(others.iter().map(Node::name)).join(", ");
        self.wait("failing_link", &format!("to {names}")).await;
        for other in others {
            partition::heal(control, &self.node, other);
        }
    }

    async fn block_port(&self, host: &Node, port: u16) {
        let control = &self.operator.control;
        firewall::block(control, host, port, true);
        for other in control.nodes() {
            reset::between(control, host, &other);
        }
        self.record_network_fault(host, Duration::ZERO);
        self.wait("blocked_port", &format!("of {host}")).await;
        firewall::block(control, host, port, false);
    }

    async fn delay_link(&self, from: &Node, to: &Node) {
        let control = &self.operator.control;
        if self.device == Device::HungLink {
            partition::one_way(control, from, to);
        } else {
            latency::one_way(control, from, to, Some(Latency::between(LATENCY_MIN, LATENCY_MAX)));
        }
        self.record_network_fault(from, LATENCY_MAX);
        self.record_network_fault(to, LATENCY_MAX);
        self.wait("failing_link", &format!("from {from} to {to}")).await;
        partition::heal(control, from, to);
        latency::one_way(control, from, to, None);
    }

    async fn move_clock(&self) {
        let control = &self.operator.control;
        let days = self.operator.pick(&[-400, -1, 1, 400]);
        clock::jump(control, &self.node, days * DAY_MS);
        self.record(&self.node, Fault::Clock { off_by_ms: clock::error_ms(control, &self.node) });
        self.wait("wrong_clock", &format!("by {days} days")).await;
        clock::repair(control, &self.node);
        self.record(&self.node, Fault::Clock { off_by_ms: 0 });
    }

    /// Adds no entry to the fault log, because the faults of a bucket excuse nothing.
    async fn deny_bucket(&self) {
        let Some(bucket) = &self.operator.bucket else { return };
        let permission = self.operator.pick(&Bucket::PERMISSIONS);
        bucket.deny(Some(permission));
        self.wait("denied_bucket", permission).await;
        bucket.deny(None);
    }
}

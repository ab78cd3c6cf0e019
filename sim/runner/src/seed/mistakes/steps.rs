//! The preconditions and steps that the mistakes with brokers share.

use std::time::Duration;

use broker::BrokerConfig;
use invariants::disk::LogScan;
use invariants::ledger::Fault;
use sim::Node;
use sim::fault::firewall;
use sim_capsule::Replication;

use crate::seed::config::BROKER_PORT;
use crate::seed::operator::Operator;

/// How long a replica is down so that it lags.
pub(super) const LAG_TIME: Duration = Duration::from_secs(5);
/// The time in which a corrected broker starts, and compares its log with its leader's.
const REJOIN_TIME: Duration = Duration::from_secs(5);

/// Returns true if the target is a broker, and all of its replicas are running. The runner's
/// inspection of a recovery assumes the correct configuration and store, so it must be disabled.
pub(crate) fn is_running(operator: &Operator<'_>) -> bool {
    operator.plan.starts_directly
        && operator.brokers().contains(&operator.node)
        && operator.replicas(&operator.node).iter().all(|node| operator.director().is_up(node))
}

pub(super) fn is_member(operator: &Operator<'_>) -> bool {
    operator.broker(&operator.node).replication == Replication::Raft
}

/// Returns true if the target's log has filled a segment some time ago. From then on, the log
/// contains its start and its retention.
pub(super) fn has_closed_segment(operator: &Operator<'_>) -> bool {
    let log = LogScan::of(&operator.control.disk_image(&operator.node).cache);
    log.end >= 2 * operator.broker(&operator.node).segment_size
}

pub(super) fn correct_config(operator: &Operator<'_>, node: &Node) -> BrokerConfig {
    operator.config(node).expect("the node runs a broker")
}

/// Returns the other replicas of the target.
pub(super) fn peers(operator: &Operator<'_>) -> Vec<Node> {
    let mut replicas = operator.replicas(&operator.node);
    replicas.retain(|replica| *replica != operator.node);
    replicas
}

/// Lets the mistake last. The fault log shows that clients and peers may get no service from the
/// target meanwhile, which excuses no loss and no wrong response.
pub(super) async fn endure(operator: &Operator<'_>) {
    let for_ms = operator.strike.lasts.as_millis() as u64;
    let what = format!("{:?} for {for_ms} ms", operator.strike.kind);
    operator.director().observer.fault(operator.node.name(), Fault::Network { what, for_ms });
    operator.sleep(operator.strike.lasts).await;
}

/// Closes or opens the client ports of a broker whose names or log the model does not know.
pub(super) fn block_clients(operator: &Operator<'_>, node: &Node, is_blocked: bool) {
    for port in [BROKER_PORT, workloads::grpc::PORT, workloads::admin::METRICS_PORT] {
        firewall::block(&operator.control, node, port, is_blocked);
    }
}

/// Starts the stopped `nodes` with their correct configuration. A member has a token of the fault
/// budget until it is whole.
pub(super) async fn correct(operator: &Operator<'_>, nodes: &[Node]) {
    for node in nodes {
        operator.log(node, "is corrected");
        operator.director().switch_on(node, None);
        if is_member(operator) {
            operator.director().observer.reserve_token(node.name(), Duration::ZERO);
        }
    }
    operator.sleep(REJOIN_TIME).await;
}

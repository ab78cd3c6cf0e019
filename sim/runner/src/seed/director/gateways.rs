//! Starts the gateways and injects their faults.
//!
//! A gateway stores nothing, so clients and brokers cannot distinguish its failure from a failure
//! of the network. The fault log therefore has only [`Fault::Network`] entries for a gateway.

use std::collections::BTreeSet;
use std::time::Duration;

use invariants::ledger::Fault;
use runtime::sync::{Either, Stop, race};
use sim::Node;
use sim_capsule::{Plan, Strike};
use workloads::scenario::NemesisKind;

use super::{Director, Step};
use crate::seed::gateways::{GatewayNode, find_wrong_reports, watch_registration};
use crate::seed::inject;

/// The time from SIGTERM to the end of a gateway's process.
const GRACE_PERIOD: Duration = Duration::from_secs(4);
/// The time limit for the check of the reports, which has its own shorter limit.
const REPORT_CHECK_MAX: Duration = Duration::from_secs(300);

impl Director {
    /// Adds the gateways of `plan` and starts them.
    pub(crate) fn add_gateways(&mut self, plan: &Plan) {
        let names: BTreeSet<String> =
            plan.brokers.iter().map(|broker| broker.name().to_owned()).collect();
        for planned in &plan.gateways {
            let node = self.control.node(&planned.node);
            let mut gateway = GatewayNode {
                node: node.clone(),
                plan: planned.clone(),
                brokers: names.iter().cloned().collect(),
                stop: Stop::new(),
            };
            gateway.start(&self.control, &self.stage(&node));
            self.gateways.insert(node, gateway);
        }
    }

    /// Reads the gateways' reports from `node`, and returns a description if they stay wrong.
    pub(crate) async fn check_gateway_reports(&mut self, node: &Node) -> Option<String> {
        if self.gateways.is_empty() {
            return None;
        }
        let addresses = self.gateways.values().map(GatewayNode::address).collect();
        let control = self.control.clone();
        let check = control.on(node, find_wrong_reports(self.stage(node), addresses));
        match race(self.run_for(REPORT_CHECK_MAX, |_| false), check).await {
            Either::Right(Some(problem)) => problem,
            _ => Some("the query of the gateways did not complete".to_owned()),
        }
    }

    /// Ends the gateways after their clients have left. This is not a fault.
    pub(crate) fn remove_gateways(&mut self) {
        for node in std::mem::take(&mut self.gateways).into_keys() {
            self.control.kill(&node);
        }
    }

    /// Returns the name server addresses of a workload's client.
    pub(super) fn namesrv_of(&self, client: &str) -> Vec<String> {
        let mut gateways = self.gateways.values();
        let gateway =
            gateways.find(|gateway| gateway.plan.clients.iter().any(|name| name == client));
        gateway.map_or_else(|| self.namesrv.clone(), |gateway| vec![gateway.address()])
    }

    /// Returns the start of the initial ACL file, which exempts some gateways from authentication.
    pub(super) fn white_list(&self) -> String {
        let listed = self.gateways.values().filter(|gateway| gateway.plan.is_white_listed);
        let addresses: Vec<String> = listed.map(|gateway| gateway.node.ip().to_string()).collect();
        if addresses.is_empty() {
            return String::new();
        }
        format!("globalWhiteRemoteAddresses: [{}]\n", addresses.join(", "))
    }

    /// Injects a fault into the gateway on `node`, unless the gateway is down.
    pub(super) fn strike_gateway(&mut self, node: &Node, mut strike: Strike) {
        if !self.lives(node) {
            return;
        }
        let kind = strike.kind;
        let now = self.control.elapsed();
        let (class, outage) = match kind {
            NemesisKind::Stop => {
                self.gateways[node].stop.stop();
                strike.kind = NemesisKind::Kill;
                self.at(now + GRACE_PERIOD, Step::Strike(strike));
                ("gateway_stop", GRACE_PERIOD)
            }
            NemesisKind::Kill | NemesisKind::PowerFail => {
                if kind == NemesisKind::Kill {
                    self.control.kill(node);
                } else {
                    self.control.power_fail(node);
                }
                self.ended_for(node, strike.lasts);
                ("gateway_exit", strike.lasts)
            }
            _ => {
                if inject::apply(&self.control, &strike).is_none() {
                    return;
                }
                // Data that is sent just before the fault ends is still delayed.
                let outage = strike.lasts + Duration::from_millis(strike.delay_ms);
                self.at(now + strike.lasts, Step::Undo(strike));
                ("gateway_network", outage)
            }
        };
        self.observer.count(class);
        self.record_outage(node, format!("{kind:?}"), outage);
    }

    /// Starts a new process of the gateway on `node`.
    pub(super) fn restart_gateway(&mut self, node: &Node) {
        self.control.restart(node);
        self.record_outage(node, "Restart".to_owned(), Duration::ZERO);
        let stage = self.stage(node);
        if let Some(gateway) = self.gateways.get_mut(node) {
            gateway.start(&self.control, &stage);
        }
    }

    /// Restarts the gateways that are down or shutting down.
    pub(super) fn heal_gateways(&mut self) {
        let nodes: Vec<Node> = self.gateways.keys().cloned().collect();
        for node in nodes {
            if !self.lives(&node) || self.gateways[&node].stop.is_stopped() {
                self.restart_gateway(&node);
            }
        }
    }

    /// Observes the registration of the broker on `node`, if gateways must switch to that broker.
    pub(super) fn watch_leader(&self, node: &Node) {
        let Some(broker) = self.broker_of(node).filter(|_| !self.gateways.is_empty()) else {
            return;
        };
        let watch = watch_registration(self.stage(&self.stagehand), node.name().to_owned(), broker);
        self.control.spawn_on(&self.stagehand, watch);
    }

    fn record_outage(&mut self, node: &Node, what: String, lasts: Duration) {
        self.log(node, &what);
        self.observer.fault(node.name(), Fault::Network { what, for_ms: lasts.as_millis() as u64 });
    }
}

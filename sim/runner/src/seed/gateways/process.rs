//! Starts a gateway on its node.

use gateway::{Gateway, GatewayConfig};
use runtime::sync::Stop;
use runtime::{Net, Runtime};
use sim::{Control, Node};
use sim_capsule::GatewayPlan;
use workloads::Stage;

use super::frames::{FIRST_PORT, Tap};
use super::tap::TappedNet;

/// A gateway and the node that it runs on.
pub(crate) struct GatewayNode {
    pub(crate) node: Node,
    pub(crate) plan: GatewayPlan,
    /// The broker name of each port.
    pub(crate) brokers: Vec<String>,
    /// Requests a graceful shutdown of the current process.
    pub(crate) stop: Stop,
}

impl GatewayNode {
    /// Returns the address that clients use as their name server address.
    pub(crate) fn address(&self) -> String {
        format!("{}:{FIRST_PORT}", self.node.ip())
    }

    /// Starts the gateway in the node's idle process, whose environment is `stage`.
    pub(crate) fn start(&mut self, control: &Control, stage: &Stage) {
        let mut config = GatewayConfig::new(self.address(), stage.namesrv.clone());
        // The list is optional with one name, so restarts alternate between both forms.
        if self.brokers.len() > 1 || !stage.incarnation.is_multiple_of(2) {
            config.brokers.clone_from(&self.brokers);
        }
        // The later names of a series need no entry.
        let mut names = self.brokers.iter().enumerate();
        if stage.incarnation.is_multiple_of(2)
            && names.all(|(index, name)| *name == format!("broker-{index}"))
        {
            config.brokers.truncate(1);
            config.auto_add_brokers = !config.brokers.is_empty();
        }
        // A run cannot fill the default budget.
        if stage.incarnation > 0 {
            config.response_bytes_max = 0;
        }
        let tap = Tap::new(control, &self.node, stage, self.brokers.clone());
        let net = Net::new(TappedNet { inner: stage.runtime.net.clone(), tap });
        let runtime = Runtime { net, ..stage.runtime.clone() };
        self.stop = Stop::new();
        let stop = self.stop.clone();
        control.spawn_on(&self.node, async move {
            let started = Gateway::start(&runtime, config).await;
            let gateway = started.expect("the configuration is valid and the ports are free");
            stop.stopped().await;
            gateway.shutdown().await;
        });
    }
}

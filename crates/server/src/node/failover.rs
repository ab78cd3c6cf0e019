//! The `failover` fault: restarts the leader of a replica group that runs behind a gateway.

use std::time::Duration;

use broker::chaos::Chaos;
use broker::{Broker, StartAttempt, StartError, Supervisor};
use gateway::Gateway;
use runtime::sync::{Stop, race};

use super::broker::{RunningBroker, ServerSupervisor, to_failure};
use super::control::Control;
use super::gateway::PreparedGateway;
use crate::failure::Failure;

/// How long a former leader stays down, so that another replica wins the election.
const DOWNTIME: Duration = Duration::from_secs(1);
/// The maximum wait for the first leader and the gateway.
const READY_MAX: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The state that the replicas share.
#[derive(Clone)]
pub(super) struct Failover {
    chaos: Chaos,
    /// Raised when the first leader is ready.
    elected: Stop,
}

impl Failover {
    pub(super) fn new(chaos: Chaos) -> Self {
        Self { chaos, elected: Stop::new() }
    }

    /// Starts the gateway after the first election, and waits until it reaches the leader.
    pub(super) async fn start_gateway(
        &self,
        prepared: &PreparedGateway,
    ) -> Result<Gateway, Failure> {
        let starting = async {
            self.elected.stopped().await;
            let gateway = prepared.start().await?;
            while gateway.not_ready_reason().is_some() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            Ok::<Gateway, Failure>(gateway)
        };
        tokio::time::timeout(READY_MAX, starting).await.unwrap_or_else(|_| {
            Err(Failure::new("failed to start the replica group")
                .because("the gateway reached no leader within a minute"))
        })
    }

    /// Runs a replica until `control` requests a stop, and restarts it after each injected failover.
    pub(super) async fn run_replica(
        &self,
        mut replica: RunningBroker,
        control: &Control,
    ) -> Result<(), Failure> {
        // gRPC clients know only the port of the first startup.
        replica.config.grpc_listen = replica.broker.grpc_addr().map(|address| address.to_string());
        loop {
            let RunningBroker { runtime, config, broker } = replica;
            let supervisor = ReplicaSupervisor {
                server: ServerSupervisor { runtime: &runtime, control, namesrv: None },
                failover: self,
                injected: Stop::new(),
            };
            broker.supervise(&runtime, &config, &supervisor).await.map_err(to_failure)?;
            if tokio::time::timeout(DOWNTIME, control.stop_requested()).await.is_ok() {
                return Ok(());
            }
            replica = match RunningBroker::start(runtime.clone(), config, control).await? {
                Some(restarted) => restarted,
                None => return Ok(()),
            };
        }
    }
}

/// Stops a replica if it is the leader when the plan requests a failover.
struct ReplicaSupervisor<'a> {
    server: ServerSupervisor<'a>,
    failover: &'a Failover,
    injected: Stop,
}

impl Supervisor for ReplicaSupervisor<'_> {
    async fn stop_requested(&self) {
        let _ = race(self.server.stop_requested(), self.injected.stopped()).await;
    }

    /// Completes immediately, because a leadership transfer would hide the fault from clients.
    async fn drain_cancelled(&self) {}

    async fn start(&self, attempt: StartAttempt<'_>) -> Result<Option<Broker>, StartError> {
        self.server.start(attempt).await
    }

    async fn serving(&self, broker: &Broker) {
        while !is_ready_leader(broker) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.failover.elected.stop();
        self.failover.chaos.failover_requested().await;
        self.injected.stop();
    }

    async fn failed(&self, reason: &str) {
        self.server.failed(reason).await;
    }
}

fn is_ready_leader(broker: &Broker) -> bool {
    broker.copies().is_some_and(|status| status.leads) && broker.not_ready_reason().is_none()
}

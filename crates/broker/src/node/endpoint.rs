//! Starts the gRPC endpoint, and gives it access to this broker.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use acl::{Authorizer, Denial};
use grpc::proto::Method;
use grpc::{Host, HostConnection, Leader, Server, ServerConfig};
use protocol::{ExtFields, RemotingCommand};
use rejections::Rejections;
use remoting::{Connection, LocalConnector, Relay, RemotingError, Service};
use runtime::sync::Watermark;
use runtime::{Boxed, Runtime, Tasks};

use crate::base::{Limits, StartError};
use crate::handlers::authorize::audit_denial;
use crate::handlers::context::{ActiveRole, GrpcStatus};
use crate::handlers::typed::TypedCalls;
use crate::node::service::BrokerService;

/// Starts the endpoint. Returns `None` if it is disabled, or if it is optional and its port is in use.
pub(crate) async fn start(
    runtime: &Runtime,
    service: &Arc<BrokerService>,
    remoting: &remoting::Server,
) -> Result<Option<Server>, StartError> {
    let cx = service.context();
    let Some(listen) = cx.config().grpc_listen.clone() else { return Ok(None) };
    let config = ServerConfig {
        listen: listen.clone(),
        broker_name: cx.name.clone(),
        cluster: cx.cluster.clone(),
        broker_addr: cx.advertised.get().copied().unwrap_or(remoting.local_addr()),
        connections_max: cx.config().connections_max,
    };
    let host = BrokerHost {
        service: service.clone(),
        connector: remoting.local_connector(),
        address: config.broker_addr,
    };
    match Server::start(runtime, config, Arc::new(host)).await {
        Ok(server) => {
            let (address, connections) =
                (server.local_addr(), Box::new(server.connection_counter()));
            let _ = cx.shared.grpc.set(GrpcStatus { port: address.port(), connections });
            tracing::info!(%address, "listening for gRPC clients");
            Ok(Some(server))
        }
        Err(error) if cx.config().grpc_optional => {
            tracing::warn!(
                %error,
                "failed to open the gRPC port; starting without gRPC. Set grpcServerPort to a free \
                 port, or set grpcEnable=false"
            );
            Ok(None)
        }
        Err(source) => Err(StartError::Listen { address: listen, source }),
    }
}

struct BrokerHost {
    service: Arc<BrokerService>,
    connector: LocalConnector,
    /// The address on which the broker serves remoting clients.
    address: SocketAddr,
}

impl Host for BrokerHost {
    fn connect(
        &self,
        peer: SocketAddr,
        client: Arc<dyn Service>,
        tasks: &Tasks,
    ) -> Option<Arc<dyn HostConnection>> {
        let connection = self.connector.connect(peer, self.address, client, tasks)?;
        Some(Arc::new(TypedCalls::new(self.service.context(), connection)))
    }

    fn introduce(
        &self,
        connection: Connection,
        wanted: Relay,
    ) -> Boxed<'static, Result<ExtFields, RemotingError>> {
        let auth = self.service.context().shared.forward_auth.clone();
        Box::pin(auth.introduce(connection, wanted))
    }

    fn leader(&self) -> Option<Leader> {
        let cx = self.service.context();
        match cx.active {
            ActiveRole::Leader(_) => Some(Leader::Host),
            ActiveRole::Follower(_) => cx.ha.as_ref()?.master_for_clients().map(Leader::At),
        }
    }

    fn name_servers(&self) -> Vec<String> {
        let cx = self.service.context();
        if cx.config().site.is_empty() {
            return cx.registrar.servers.addresses();
        }
        // The lookup of a missing topic visits every name server, and must not wait for the other site.
        cx.registrar.servers.responsive().iter().map(|server| server.address.clone()).collect()
    }

    fn acl(&self) -> Option<Arc<Authorizer>> {
        self.service.0.lock().shared.access.as_ref().map(|access| access.acl())
    }

    fn has_current_accounts(&self) -> bool {
        let cx = self.service.context();
        cx.shared.access.as_ref().is_none_or(|access| access.confirmed.is_stopped())
    }

    fn acl_version(&self) -> Watermark {
        let cx = self.service.context();
        cx.shared.access.as_ref().map(|access| access.version.clone()).unwrap_or_default()
    }

    fn budget_len(&self) -> usize {
        Limits::current().grpc_budget_len
    }

    fn speed(&self) -> u32 {
        self.service.0.lock().config().speed()
    }

    fn is_ready(&self) -> bool {
        self.service.serves_grpc()
    }

    fn body_len_max(&self) -> usize {
        self.service.0.lock().config().body_size_max
    }

    fn record_denial(&self, peer: SocketAddr, request: &RemotingCommand, denied: &Denial) {
        audit_denial(&self.service.context(), peer, request, denied);
    }

    fn rejections(&self) -> Arc<Rejections> {
        self.service.context().machine.rejections.clone()
    }

    fn record_call(&self, method: Method, status: &'static str, took: Duration) {
        self.service.context().activity.lock().record_grpc_call(method.name(), status, took);
    }
}

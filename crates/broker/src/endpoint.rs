//! Starts the gRPC endpoint, and gives it access to this broker.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use acl::{Acl, Denied};
use grpc::proto::Method;
use grpc::{Host, Leader, Server, ServerConfig};
use protocol::RemotingCommand;
use runtime::{Runtime, Stream, Tasks};

use crate::config::limits::Limits;
use crate::error::StartError;
use crate::service::BrokerService;
use crate::state::GrpcStatus;

/// Starts the endpoint. Returns `None` if it is disabled, or if it is optional and its port is in use.
pub(crate) async fn start(
    runtime: &Runtime,
    service: &Arc<BrokerService>,
    remoting: &remoting::Server,
) -> Result<Option<Server>, StartError> {
    let state = service.state();
    let Some(listen) = state.config.grpc_listen.clone() else { return Ok(None) };
    let config = ServerConfig {
        listen: listen.clone(),
        broker_name: state.config.name.clone(),
        cluster: state.config.cluster.clone(),
        broker_addr: state.advertised.get().copied().unwrap_or(remoting.local_addr()),
        connections_max: state.config.connections_max,
    };
    let host = BrokerHost { service: service.clone(), accept: remoting.acceptor() };
    match Server::start(runtime, config, Arc::new(host)).await {
        Ok(server) => {
            let (address, connections) =
                (server.local_addr(), Box::new(server.connection_counter()));
            let _ = state.grpc.set(GrpcStatus { port: address.port(), connections });
            tracing::info!(%address, "listening for gRPC clients");
            Ok(Some(server))
        }
        Err(error) if state.config.grpc_optional => {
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

struct BrokerHost<A> {
    service: Arc<BrokerService>,
    accept: A,
}

impl<A: Fn(Stream, &Tasks) + Send + Sync + 'static> Host for BrokerHost<A> {
    fn accept(&self, stream: Stream, tasks: &Tasks) {
        (self.accept)(stream, tasks);
    }

    fn leader(&self) -> Option<Leader> {
        let state = self.service.state();
        match state.config.is_slave() {
            true => state.ha.as_ref()?.master_for_clients().map(Leader::At),
            false => Some(Leader::Host),
        }
    }

    fn name_servers(&self) -> Vec<String> {
        let servers = self.service.state().registered.current();
        servers.iter().map(|server| server.address.clone()).collect()
    }

    fn acl(&self) -> Option<Arc<Acl>> {
        self.service.0.lock().access.as_ref().map(|access| access.acl())
    }

    fn budget_len(&self) -> usize {
        Limits::current().grpc_budget_len
    }

    fn body_len_max(&self) -> usize {
        self.service.0.lock().config.body_size_max
    }

    fn record_denial(&self, peer: SocketAddr, request: &RemotingCommand, denied: &Denied) {
        let state = self.service.state();
        state.audit.record_denial(state.clock.monotonic(), peer, request, denied);
    }

    fn record_call(&self, method: Method, status: &'static str, took: Duration) {
        self.service.state().activity.lock().record_grpc_call(method.name(), status, took);
    }
}

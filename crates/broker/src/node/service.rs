//! The broker's implementation of the remoting `Service` trait.

use std::sync::Arc;
use std::time::Duration;

use protocol::limits::{self, LimitError};
use protocol::{Frame, RemotingCommand};
use remoting::{Connection, FastPath, Reply, Service};
use runtime::Boxed;
use runtime::sync::Mutex;

use crate::handlers::context::Context;
use crate::handlers::fast_path::connection::ConnectionPath;
use crate::handlers::requests;
use crate::services::cluster::forward_auth::take_client;
use crate::services::send::prepare::Hosts;

/// Connects the remoting server to the broker's fast path and request handlers.
pub(crate) struct BrokerService(pub(crate) Mutex<Arc<Context>>);

impl BrokerService {
    /// Returns the context of the latest role.
    pub(crate) fn context(&self) -> Arc<Context> {
        self.0.lock().clone()
    }
}

impl Service for BrokerService {
    fn opened(&self, connection: &Connection) {
        self.context().clients.opened(connection);
    }

    fn check_limits(&self, frame: &Frame) -> Result<(), LimitError> {
        limits::check(frame)
    }

    fn fast_path(&self, connection: &Connection) -> Option<Box<dyn FastPath>> {
        let cx = self.context();
        let (born, store) = (connection.peer_addr(), cx.store_host(connection.local_addr()));
        Some(Box::new(ConnectionPath::new(cx, connection.clone(), Hosts { born, store })))
    }

    fn serve(
        &self,
        connection: Connection,
        mut request: RemotingCommand,
    ) -> Boxed<'static, Option<Reply>> {
        let connection = take_client(connection, &mut request);
        Box::pin(requests::serve(self.context(), connection, request))
    }

    fn patience(&self, request: &RemotingCommand) -> Option<Duration> {
        requests::route(request.request_code()).queue_time_max(&self.0.lock().config())
    }

    fn is_quick(&self, request: &RemotingCommand) -> bool {
        requests::route(request.request_code()).starts_inline()
    }

    fn grpc_port(&self) -> Option<u16> {
        self.context().shared.grpc.get().map(|grpc| grpc.port)
    }

    fn tls_failed(&self, connection: &Connection, error: &std::io::Error) {
        let cx = self.context();
        cx.machine.rejections.record_handshake(cx.clock.monotonic(), connection.peer_addr(), error);
    }

    fn closed(&self, connection: &Connection) {
        let cx = self.context();
        cx.remove_connection(connection.id());
        if let Some(access) = &cx.shared.access {
            access.recipients.remove(connection.id());
        }
    }
}

//! The broker's implementation of the remoting `Service` trait.

use std::sync::Arc;
use std::time::Duration;

use protocol::limits::{self, LimitError};
use protocol::{Frame, RemotingCommand};
use remoting::{Connection, FastPath, Reply, Service};
use runtime::Boxed;
use runtime::sync::Mutex;

use crate::requests;
use crate::send::fast_path::FastSendPath;
use crate::state::State;

/// Connects the remoting server to the broker's fast path and request handlers.
pub(crate) struct BrokerService(pub(crate) Mutex<Arc<State>>);

impl BrokerService {
    /// Returns the state of the latest role.
    pub(crate) fn state(&self) -> Arc<State> {
        self.0.lock().clone()
    }
}

impl Service for BrokerService {
    fn opened(&self, connection: &Connection) {
        self.state().clients.opened(connection);
    }

    fn check_limits(&self, frame: &Frame) -> Result<(), LimitError> {
        limits::check(frame)
    }

    fn fast_path(&self, connection: &Connection) -> Option<Box<dyn FastPath>> {
        Some(Box::new(FastSendPath::new(self.state(), connection)))
    }

    fn serve(
        &self,
        connection: Connection,
        request: RemotingCommand,
    ) -> Boxed<'static, Option<Reply>> {
        let state = self.state();
        Box::pin(async move {
            let state = state.current().await;
            let (code, is_oneway) = (request.request_code(), request.is_oneway());
            let begun = state.clock.monotonic();
            let reply = requests::serve(state.clone(), connection, request).await;
            let response = reply.as_ref().map(|reply| reply.command.response_code());
            if response.is_some() || is_oneway {
                let took = state.clock.monotonic().since(begun);
                state.activity.lock().record_requests(code, response, took, 1);
            }
            reply
        })
    }

    fn patience(&self, request: &RemotingCommand) -> Option<Duration> {
        requests::route(request.request_code()).queue_time_max(&self.0.lock().config)
    }

    fn is_quick(&self, request: &RemotingCommand) -> bool {
        requests::route(request.request_code()).starts_inline()
    }

    fn grpc_port(&self) -> Option<u16> {
        self.state().grpc.get().map(|grpc| grpc.port)
    }

    fn closed(&self, connection: &Connection) {
        let state = self.state();
        state.client_context().remove_connection(connection.id());
        if let Some(access) = &state.access {
            access.recipients.remove(connection.id());
        }
    }
}

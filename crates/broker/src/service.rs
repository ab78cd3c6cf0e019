//! The broker's implementation of the remoting `Service` trait.

use std::sync::Arc;
use std::time::Duration;

use protocol::{RemotingCommand, RequestCode};
use remoting::{Connection, FastPath, Reply, Service};
use runtime::Boxed;

use crate::requests;
use crate::send::fast_path::FastSendPath;
use crate::state::State;

/// Connects the remoting server to the broker's fast path and request handlers.
pub(crate) struct BrokerService(pub(crate) Arc<State>);

impl Service for BrokerService {
    fn opened(&self, connection: &Connection) {
        self.0.clients.opened(connection);
    }

    fn fast_path(&self, connection: &Connection) -> Option<Box<dyn FastPath>> {
        Some(Box::new(FastSendPath::new(self.0.clone(), connection)))
    }

    fn serve(
        &self,
        connection: Connection,
        request: RemotingCommand,
    ) -> Boxed<'static, Option<Reply>> {
        Box::pin(requests::serve(self.0.clone(), connection, request))
    }

    fn patience(&self, request: &RemotingCommand) -> Option<Duration> {
        let config = &self.0.config;
        let ms = match request.request_code() {
            RequestCode::SEND_MESSAGE
            | RequestCode::SEND_MESSAGE_V2
            | RequestCode::SEND_BATCH_MESSAGE => config.send_wait_ms_max,
            RequestCode::PULL_MESSAGE | RequestCode::LITE_PULL_MESSAGE => config.pull_wait_ms_max,
            RequestCode::HEART_BEAT => config.heartbeat_wait_ms_max,
            RequestCode::END_TRANSACTION => config.transaction_wait_ms_max,
            _ => return None,
        };
        config.fast_failure.then(|| Duration::from_millis(ms))
    }

    fn is_quick(&self, request: &RemotingCommand) -> bool {
        matches!(request.request_code(), RequestCode::PULL_MESSAGE | RequestCode::LITE_PULL_MESSAGE)
    }

    fn closed(&self, connection: &Connection) {
        self.0.client_context().remove_connection(connection.id());
    }
}

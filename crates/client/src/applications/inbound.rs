//! Handles the requests that brokers send over the client's connections.

use std::sync::Arc;

use acl::Credentials;
use bytes::Bytes;
use protocol::header::NotifyConsumerIdsChangedRequestHeader;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::{Connection, Reply, Service};
use runtime::Boxed;
use tokio::sync::Notify;

use crate::applications::registry::Registry;
use crate::applications::replies::Replies;
use crate::applications::transaction_check;

/// The service that dispatches requests from brokers.
pub(crate) struct Inbound {
    /// The client's consumers and transaction listeners.
    pub(crate) registry: Arc<Registry>,
    /// Request-reply calls that are waiting for their reply.
    pub(crate) replies: Arc<Replies>,
    /// Triggers a heartbeat, which registers the client on a newly opened connection.
    pub(crate) heartbeat: Arc<Notify>,
    /// The credentials used to sign the results of transaction checks.
    pub(crate) credentials: Option<Credentials>,
}

impl Service for Inbound {
    fn opened(&self, _connection: &Connection) {
        self.heartbeat.notify_one();
    }

    fn serve(
        &self,
        connection: Connection,
        request: RemotingCommand,
    ) -> Boxed<'static, Option<Reply>> {
        if request.request_code() == RequestCode::CHECK_TRANSACTION_STATE {
            let (registry, credentials) = (self.registry.clone(), self.credentials.clone());
            return Box::pin(async move {
                let find = |group: &str| registry.transactions(group);
                transaction_check::check(find, connection, request, credentials).await;
                None
            });
        }
        if request.request_code() == RequestCode::NOTIFY_CONSUMER_IDS_CHANGED {
            // If the header is malformed, the affected group is unknown, so rebalance all groups.
            let header = request.header::<NotifyConsumerIdsChangedRequestHeader>();
            let group = header.ok().map(|header| header.consumer_group);
            self.registry.wake_rebalance(group.as_deref());
        }
        if request.request_code() == RequestCode::PUSH_REPLY_MESSAGE_TO_CLIENT {
            let reply = build_response(&request, self.replies.arrived(&request));
            return Box::pin(async move { Some(reply.into()) });
        }
        let consumer = target_group(&request).map(|group| {
            let consumer = self.registry.admin_handler(group);
            consumer.ok_or_else(|| format!("this client has no consumer in group {group:?}"))
        });
        Box::pin(async move {
            let response = match consumer {
                Some(Ok(consumer)) => {
                    build_response(&request, consumer.handle(request.clone()).await)
                }
                Some(Err(error)) => build_response(&request, Err(error)),
                None => default_response(&request),
            };
            (!request.is_oneway()).then(|| Reply::from(response))
        })
    }
}

/// Returns the consumer group that an admin request targets, or `None` for other requests.
fn target_group(request: &RemotingCommand) -> Option<&str> {
    let field = match request.request_code() {
        RequestCode::RESET_CONSUMER_CLIENT_OFFSET
        | RequestCode::GET_CONSUMER_STATUS_FROM_CLIENT => "group",
        RequestCode::GET_CONSUMER_RUNNING_INFO | RequestCode::CONSUME_MESSAGE_DIRECTLY => {
            "consumerGroup"
        }
        _ => return None,
    };
    Some(request.ext_fields.get(field).unwrap_or_default())
}

/// Builds a success response with a body, or a `SYSTEM_ERROR` response with the error message.
fn build_response(request: &RemotingCommand, served: Result<Bytes, String>) -> RemotingCommand {
    match served {
        Ok(body) => RemotingCommand::response_to(request, ResponseCode::SUCCESS).with_body(body),
        Err(remark) => {
            tracing::warn!(code = %request.request_code(), remark, "failed to handle a broker request");
            RemotingCommand::response_to(request, ResponseCode::SYSTEM_ERROR).with_remark(remark)
        }
    }
}

/// Acknowledges a rebalance notification, and rejects any other request as unsupported.
fn default_response(request: &RemotingCommand) -> RemotingCommand {
    if request.request_code() == RequestCode::NOTIFY_CONSUMER_IDS_CHANGED {
        return RemotingCommand::response_to(request, ResponseCode::SUCCESS);
    }
    let code = ResponseCode::REQUEST_CODE_NOT_SUPPORTED;
    let remark = format!(" request type {} not supported", request.code);
    RemotingCommand::response_to(request, code).with_remark(remark)
}

//! EndTransaction, and the transaction checks that brokers send to gRPC producers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use message::record::View;
use protocol::header::{CheckTransactionStateRequestHeader, EndTransactionRequestHeader};
use protocol::{RemotingCommand, RequestCode};
use remoting::{Connection, Reply, Service};
use runtime::Boxed;

use super::names;
use crate::call::{Call, Repeat, status_of};
use crate::convert::outbound;
use crate::handles::TransactionId;
use crate::host::Host;
use crate::proto::{
    Code, Command, EndTransactionRequest, Resolution, Status, StatusResponse, TransactionCheck,
    TransactionSource,
};
use crate::sessions::{Sessions, Telemetry};

/// The values of `commitOrRollback`.
const COMMIT: i32 = 8;
const ROLL_BACK: i32 = 12;

/// Commits or rolls back a half message, and responds once the decision is stored.
pub(super) async fn end(
    call: &Call<'_>,
    request: EndTransactionRequest,
) -> Result<StatusResponse, Status> {
    let topic = names::topic(request.topic.as_ref())?;
    let id = TransactionId::parse(&request.transaction_id)?;
    // The broker verifies the message ID only if the request has one.
    if request.message_id.is_empty() {
        return Err(Status::new(Code::ILLEGAL_MESSAGE_ID, "the message ID is missing"));
    }
    call.check(RequestCode::END_TRANSACTION, |caller| caller.check_send(topic))?;
    let commit_or_rollback = match request.resolution() {
        Resolution::Commit => COMMIT,
        Resolution::Rollback => ROLL_BACK,
        // The transaction stays pending until the next check.
        Resolution::Unknown => return Ok(StatusResponse { status: Some(Status::ok()) }),
    };
    let header = EndTransactionRequestHeader {
        producer_group: topic.to_owned(),
        tran_state_table_offset: id.queue_offset,
        commit_log_offset: id.log_offset,
        commit_or_rollback,
        from_transaction_check: request.source() == TransactionSource::Check,
        msg_id: request.message_id.clone(),
        topic: Some(topic.to_owned()),
        ..EndTransactionRequestHeader::default()
    };
    let target = call.target(topic, id.broker_name, Code::INVALID_TRANSACTION_ID).await?;
    let end = RemotingCommand::request(RequestCode::END_TRANSACTION, &header);
    let response = call.request(target, end, Repeat::IfNoEffect).await?;
    Ok(StatusResponse { status: Some(status_of(&response)) })
}

/// Receives the brokers' transaction checks for one gRPC connection.
pub(crate) struct Checks {
    pub(crate) host: Arc<dyn Host>,
    pub(crate) sessions: Arc<Sessions>,
    /// Rotates the checks between the producers that share the connection.
    pub(crate) turn: AtomicUsize,
}

impl Checks {
    /// Writes a check to the Telemetry stream of a producer that may send to the message's topic.
    /// If there is no such producer, the broker repeats the check later.
    fn deliver(&self, connection: &Connection, request: &RemotingCommand) -> Option<()> {
        let header: CheckTransactionStateRequestHeader = request.header().ok()?;
        let view = View::parse(&request.body).ok()?;
        let acl = self.host.acl();
        let may_send = |producer: &Telemetry| {
            acl.as_ref().is_none_or(|acl| {
                let caller = producer.identity.as_ref().and_then(|it| acl.caller(it));
                caller.is_some_and(|caller| caller.check_send(view.topic).is_ok())
            })
        };
        let mut producers = self.sessions.producers_of(view.topic);
        producers.retain(may_send);
        let index = self.turn.fetch_add(1, Ordering::Relaxed).checked_rem(producers.len())?;
        let id = TransactionId {
            queue_offset: header.tran_state_table_offset,
            log_offset: header.commit_log_offset,
            broker_name: &self.sessions.brokers.lock().get(&connection.id())?.clone(),
        };
        let check = TransactionCheck {
            message: Some(outbound::convert(&view, &request.body, view.topic)),
            transaction_id: id.to_string(),
        };
        producers[index].push(Command { check: Some(check), ..Command::default() })
    }
}

impl Service for Checks {
    fn serve(
        &self,
        connection: Connection,
        request: RemotingCommand,
    ) -> Boxed<'static, Option<Reply>> {
        if request.request_code() == RequestCode::CHECK_TRANSACTION_STATE
            && self.deliver(&connection, &request).is_none()
        {
            tracing::debug!("failed to deliver a transaction check to a gRPC producer");
        }
        let response = (!request.is_oneway()).then(|| {
            let code = protocol::ResponseCode::REQUEST_CODE_NOT_SUPPORTED;
            let remark = "gRPC clients do not support this request";
            RemotingCommand::response_to(&request, code).with_remark(remark).into()
        });
        Box::pin(std::future::ready(response))
    }

    fn closed(&self, connection: &Connection) {
        self.sessions.brokers.lock().remove(&connection.id());
    }
}

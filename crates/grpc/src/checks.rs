//! Passes the brokers' transaction checks to a producer's Telemetry stream.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use message::record::View;
use protocol::header::CheckTransactionStateRequestHeader;
use protocol::{Language, RemotingCommand, RequestCode};
use remoting::{Connection, Relay, RemotingError, Reply, Service};
use runtime::Boxed;
use runtime::sync::Mutex;

use crate::convert::outbound::{self, Recipient};
use crate::handles::TransactionId;
use crate::host::{EXTENDED_POPS_FIELD, Host};
use crate::pop_hints::PopHints;
use crate::proto::{Command, TransactionCheck};
use crate::sessions::Telemetry;

/// Receives the brokers' transaction checks for one link.
pub(crate) struct Checks {
    pub(crate) host: Arc<dyn Host>,
    /// The address of the gRPC client.
    pub(crate) peer: SocketAddr,
    /// The stream whose client is registered on the link's remoting connections.
    pub(crate) stream: Mutex<Option<Telemetry>>,
    /// The broker name of each remoting connection on which a client has been registered.
    pub(crate) brokers: Mutex<BTreeMap<u64, String>>,
    /// Receives the results of the handshakes.
    pub(crate) pop_hints: Arc<PopHints>,
}

impl Checks {
    /// Writes a check to the Telemetry stream, if the producer may send to the message's topic.
    /// Otherwise the broker repeats the check later.
    fn deliver(&self, connection: &Connection, request: &RemotingCommand) -> Option<()> {
        let header: CheckTransactionStateRequestHeader = request.header().ok()?;
        let view = View::parse(&request.body).ok()?;
        let producer = self.stream.lock().clone()?;
        if let Some(acl) = self.host.acl() {
            acl.resume(producer.login.as_ref()?, None).ok()?.check_send(view.topic).ok()?;
        }
        let id = TransactionId {
            queue_offset: header.tran_state_table_offset,
            log_offset: header.commit_log_offset,
            broker_name: &self.brokers.lock().get(&connection.id())?.clone(),
        };
        let recipient = &mut Recipient::new(Language::OTHER);
        let check = TransactionCheck {
            message: Some(outbound::convert(&view, &request.body, view.topic, recipient)),
            transaction_id: id.to_string(),
        };
        producer.push(&Command { check: Some(check), ..Command::default() })
    }
}

impl Service for Checks {
    fn handshake(
        &self,
        address: String,
        connection: Connection,
    ) -> Boxed<'static, Result<(), RemotingError>> {
        let introducing = self.host.introduce(connection.clone(), Relay::Client(self.peer));
        let pop_hints = self.pop_hints.clone();
        Box::pin(async move {
            if introducing.await?.get(EXTENDED_POPS_FIELD).is_some() {
                pop_hints.add_extended(address, connection);
            }
            Ok(())
        })
    }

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
        // A leader also needs this response to its probe, before it completes a waiting pop.
        let response = (!request.is_oneway()).then(|| {
            let code = protocol::ResponseCode::REQUEST_CODE_NOT_SUPPORTED;
            let remark = "gRPC clients do not support this request";
            RemotingCommand::response_to(&request, code).with_remark(remark).into()
        });
        Box::pin(std::future::ready(response))
    }

    fn closed(&self, connection: &Connection) {
        self.brokers.lock().remove(&connection.id());
    }
}

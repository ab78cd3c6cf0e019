//! The transaction listener interface, and the handling of transaction checks from brokers.

use std::sync::Weak;

use acl::Credentials;
use bytes::Bytes;
use message::record::View;
use message::{Message, MessageExt, property};
use protocol::header::{CheckTransactionStateRequestHeader, EndTransactionRequestHeader};
use protocol::{RemotingCommand, RequestCode};
use remoting::Connection;
use runtime::Boxed;

use crate::decompress::decompress;

/// The outcome of a local transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionState {
    /// The transaction succeeded. The message is delivered to consumers.
    Commit,
    /// The transaction failed or never ran. The message is discarded.
    RollBack,
    /// The outcome is not known yet. The broker sends a transaction check later.
    Unknown,
}

impl TransactionState {
    /// Returns the `commitOrRollback` value for an `END_TRANSACTION` request.
    pub(crate) fn code(self) -> i32 {
        match self {
            Self::Commit => 0x8,
            Self::RollBack => 0xC,
            Self::Unknown => 0,
        }
    }

    /// Returns the name used in message traces.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Commit => "COMMIT_MESSAGE",
            Self::RollBack => "ROLLBACK_MESSAGE",
            Self::Unknown => "UNKNOW",
        }
    }
}

/// Callbacks that run local transactions and report their outcomes for a
/// [`TransactionProducer`](crate::TransactionProducer).
pub trait TransactionListener: Send + Sync + 'static {
    /// Runs the local transaction for `message`, which has been stored as a half message.
    ///
    /// Record the message's unique key with the transaction, because [`TransactionListener::check`]
    /// may be called for it in another process.
    fn execute<'a>(&'a self, message: &'a Message) -> Boxed<'a, TransactionState>;
    /// Returns the outcome of the local transaction for a pending half message. The message may
    /// have been sent by another producer in the group.
    fn check<'a>(&'a self, message: &'a MessageExt) -> Boxed<'a, TransactionState>;
}

/// A weak reference to a transaction listener, valid while its producer exists.
pub(crate) type WeakTransactionListener = Weak<dyn TransactionListener>;

/// Handles a broker's `CHECK_TRANSACTION_STATE` request and logs any failure.
pub(crate) async fn check(
    find: impl Fn(&str) -> Option<WeakTransactionListener>,
    connection: Connection,
    request: RemotingCommand,
    credentials: Option<Credentials>,
) {
    let result = respond(find, &connection, &request, credentials).await;
    if let Err(reason) = result {
        tracing::warn!(reason, broker = %connection.peer_addr(), "failed to handle a transaction check");
    }
}

async fn respond(
    find: impl Fn(&str) -> Option<WeakTransactionListener>,
    connection: &Connection,
    request: &RemotingCommand,
    credentials: Option<Credentials>,
) -> Result<(), String> {
    let header: CheckTransactionStateRequestHeader =
        request.header().map_err(|error| error.to_string())?;
    let record: Bytes = request.body.clone();
    let view = View::parse(&record).map_err(|error| error.to_string())?;
    let mut message = view.to_ext(&record);
    decompress(std::slice::from_mut(&mut message));
    let group = message.message.properties.get(property::PGROUP).unwrap_or_default().to_owned();
    let listener = find(&group).and_then(|listener| listener.upgrade());
    let listener =
        listener.ok_or_else(|| format!("this client has no transactional producer in {group}"))?;
    let state = listener.check(&message).await;
    if state == TransactionState::Unknown {
        return Ok(());
    }
    let unique_id = message.message.unique_key().unwrap_or_default().to_owned();
    let header = EndTransactionRequestHeader {
        producer_group: group,
        tran_state_table_offset: header.tran_state_table_offset,
        commit_log_offset: header.commit_log_offset,
        commit_or_rollback: state.code(),
        from_transaction_check: true,
        msg_id: unique_id,
        transaction_id: header.transaction_id,
        topic: header.topic,
        broker_name: None,
    };
    let mut command = RemotingCommand::request(RequestCode::END_TRANSACTION, &header);
    if let Some(credentials) = credentials {
        credentials.sign(&mut command);
    }
    connection.oneway(command.into_oneway()).map_err(|error| error.to_string())
}

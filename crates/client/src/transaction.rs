//! Messages that are sent only if a local transaction succeeds.
//!
//! The message is stored where no consumer sees it. Then the listener runs the local transaction, and
//! what it says commits the message or takes it back. If the answer gets lost, or the listener does
//! not know yet, the broker asks any producer of the group, and that one's listener looks the
//! transaction up.

use std::sync::Arc;

use message::{Message, message_id, property, topic};
use protocol::body::{TransactionList, UndecidedTransaction};
use protocol::header::{
    EndTransactionRequestHeader, ListTransactionsRequestHeader, ResumeCheckHalfMessageRequestHeader,
};
use protocol::{RemotingCommand, RequestCode};

use crate::client::Client;
use crate::config::ProducerConfig;
use crate::error::{ClientError, SendError};
use crate::link::unreadable;
use crate::producer::{Producer, SendResult, SendStatus};
use crate::trace::{self, Call};
use crate::transaction_check::{TransactionListener, TransactionState};

/// What became of a send with a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionResult {
    /// Where the half message is stored.
    pub half: SendResult,
    /// What the listener said.
    pub state: TransactionState,
    /// Whether the broker confirmed that this decision stands. If not, it asks the listener later, or
    /// somebody has decided before: a listener that was asked meanwhile, or an operator.
    pub is_confirmed: bool,
}

/// A producer whose messages depend on local transactions.
pub struct TransactionProducer {
    client: Client,
    group: String,
    producer: Producer,
    listener: Arc<dyn TransactionListener>,
}

impl TransactionProducer {
    /// Starts one. Brokers ask it about undecided messages of its group from now on.
    ///
    /// # Errors
    /// As [`Producer::start`]; [`ClientError::GroupTaken`] when this client has a transaction producer
    /// of the group already.
    pub fn start(
        client: &Client,
        group: &str,
        config: ProducerConfig,
        listener: Arc<dyn TransactionListener>,
    ) -> Result<Self, ClientError> {
        if !client.0.registry.add_transactions(group, Arc::downgrade(&listener)) {
            return Err(ClientError::GroupTaken { name: group.to_owned() });
        }
        let producer = Producer::start(client, group, config);
        let producer = producer.inspect_err(|_| client.0.registry.remove_transactions(group))?;
        client.doubt_routes();
        Ok(Self { client: client.clone(), group: group.to_owned(), producer, listener })
    }

    /// Stores the message, runs the listener's local transaction, and commits the message or takes it
    /// back as that says.
    ///
    /// # Errors
    /// The message could not be stored: the local transaction was not run. After
    /// [`SendError::Unknown`] it may be stored all the same, and the listener be asked about it.
    pub async fn send(&self, mut message: Message) -> Result<TransactionResult, SendError> {
        if message.unique_key().is_none() {
            message.properties.set(property::UNIQ_KEY, self.client.unique_id());
        }
        message.properties.set(property::TRAN_MSG, "true");
        message.properties.set(property::PGROUP, self.group.as_str());
        // A level would delay the half message; a time counts from the commit.
        message.properties.remove(property::DELAY);
        let half = self.producer.send(message.clone()).await?;
        let state = match half.status {
            SendStatus::Ok => self.listener.execute(&message).await,
            // It may be lost with its broker: the local transaction must not depend on it.
            _ => TransactionState::RollBack,
        };
        self.trace(&message, &half, state);
        let is_confirmed = match self.end(&half, state).await {
            Ok(stands) => stands && state != TransactionState::Unknown,
            Err(error) => {
                tracing::warn!(%error, ?state, "a transaction's end was not confirmed; its broker asks");
                false
            }
        };
        Ok(TransactionResult { half, state, is_confirmed })
    }

    /// Leaves the group: brokers ask its other members.
    pub async fn shutdown(&self) {
        self.client.0.registry.remove_transactions(&self.group);
        self.producer.shutdown().await;
    }

    fn trace(&self, message: &Message, half: &SendResult, state: TransactionState) {
        let shared = &self.client.0;
        let Some(traces) = &shared.traces else { return };
        let broker =
            message_id::decode(&half.offset_message_id).map(|(broker, _)| broker.to_string());
        let address = broker.unwrap_or_default();
        let (host, began_ms) = (&*traces.host, shared.clock.now_ms());
        let call = Call { group: &self.group, host, began_ms };
        traces.add(trace::ended(&call, message, &address, state.name()));
    }

    /// Tells the broker; false when another decision stands.
    async fn end(&self, half: &SendResult, state: TransactionState) -> Result<bool, ClientError> {
        let (broker, physical) = message_id::decode(&half.offset_message_id).map_err(|error| {
            let address = half.queue.broker_name.clone();
            ClientError::Answer { address, reason: error.to_string() }
        })?;
        let header = EndTransactionRequestHeader {
            producer_group: self.group.clone(),
            tran_state_table_offset: half.queue_offset.0 as i64,
            commit_log_offset: physical.0 as i64,
            commit_or_rollback: state.code(),
            from_transaction_check: false,
            msg_id: half.message_id.clone(),
            transaction_id: Some(half.message_id.clone()),
            topic: Some(half.queue.topic.clone()),
            broker_name: Some(half.queue.broker_name.clone()),
        };
        let command = RemotingCommand::request(RequestCode::END_TRANSACTION, &header);
        self.client.0.link.ask(&broker.to_string(), command).await.map(|answer| stands(&answer))
    }
}

/// Whether a decision that was answered with success is the one that stands: of a later one the answer
/// says so.
fn stands(answer: &RemotingCommand) -> bool {
    answer.remark.as_deref().is_none_or(str::is_empty)
}

impl Client {
    /// The undecided transactions of each broker of the cluster, by the broker's name, the oldest
    /// first: of one producer group, or with one id, if asked for. RocketMQ's brokers refuse it.
    ///
    /// # Errors
    /// No route, or the first broker that refused or did not answer: what waits there is unknown.
    pub async fn undecided(
        &self,
        group: Option<&str>,
        id: Option<&str>,
        count_max: u32,
    ) -> Result<Vec<(String, TransactionList)>, ClientError> {
        // Every broker has this topic.
        let route = self.route_to_read(topic::SELF_TEST).await?;
        let mut lists = Vec::new();
        for broker_name in route.broker_names() {
            let Some(address) = route.master(broker_name) else { continue };
            let list = self.undecided_at(address, group, id, count_max).await?;
            lists.push((broker_name.to_owned(), list));
        }
        Ok(lists)
    }

    /// The undecided transactions of one broker.
    ///
    /// # Errors
    /// It refuses, as RocketMQ's do, or does not answer.
    pub async fn undecided_at(
        &self,
        address: &str,
        group: Option<&str>,
        id: Option<&str>,
        count_max: u32,
    ) -> Result<TransactionList, ClientError> {
        let header = ListTransactionsRequestHeader {
            producer_group: group.map(str::to_owned),
            msg_id: id.map(str::to_owned),
            max_num: i32::try_from(count_max).unwrap_or(i32::MAX),
        };
        let command = RemotingCommand::request(RequestCode::LIST_TRANSACTIONS, &header);
        let answer = self.0.link.ask(address, command).await?;
        TransactionList::decode(&answer.body).map_err(|error| unreadable(address, error))
    }

    /// Decides a transaction in its producers' place. True when it was undecided until now.
    ///
    /// # Errors
    /// The broker refused or did not answer: then the decision may stand all the same.
    pub async fn decide(
        &self,
        broker_name: &str,
        transaction: &UndecidedTransaction,
        state: TransactionState,
    ) -> Result<bool, ClientError> {
        let header = EndTransactionRequestHeader {
            producer_group: transaction.producer_group.clone(),
            tran_state_table_offset: transaction.queue_offset as i64,
            commit_log_offset: transaction.physical_offset as i64,
            commit_or_rollback: state.code(),
            msg_id: transaction.msg_id.clone(),
            ..EndTransactionRequestHeader::default()
        };
        let command = RemotingCommand::request(RequestCode::END_TRANSACTION, &header);
        let answer = self.ask_broker(broker_name, command).await?;
        Ok(stands(&answer))
    }

    /// Lets a half message that was set aside be checked again, by its offset message id.
    ///
    /// # Errors
    /// It is none, or the broker did not answer.
    pub async fn resume_transaction(&self, offset_message_id: &str) -> Result<(), ClientError> {
        let (broker, _) = message_id::decode(offset_message_id)
            .map_err(|error| unreadable("the caller", error))?;
        let header = ResumeCheckHalfMessageRequestHeader {
            msg_id: offset_message_id.to_owned(),
            topic: None,
        };
        let command = RemotingCommand::request(RequestCode::RESUME_CHECK_HALF_MESSAGE, &header);
        self.0.link.ask(&broker.to_string(), command).await.map(drop)
    }

    async fn ask_broker(
        &self,
        broker_name: &str,
        command: RemotingCommand,
    ) -> Result<RemotingCommand, ClientError> {
        let route = self.route_to_read(topic::SELF_TEST).await?;
        let address = route.master(broker_name).ok_or_else(|| ClientError::BrokerUnknown {
            broker_name: broker_name.to_owned(),
            topic: topic::SELF_TEST.to_owned(),
        })?;
        self.0.link.ask(address, command).await
    }
}

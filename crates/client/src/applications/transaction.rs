//! The transactional producer, and admin operations on pending transactions.

use std::sync::Arc;

use message::{Message, message_id, property, topic};
use protocol::body::{TransactionList, UndecidedTransaction};
use protocol::header::{
    EndTransactionRequestHeader, ListTransactionsRequestHeader, ResumeCheckHalfMessageRequestHeader,
};
use protocol::{RemotingCommand, RequestCode};

use crate::applications::producer::{Producer, SendResult, SendStatus};
use crate::applications::trace::{self, Call};
use crate::applications::transaction_check::{TransactionListener, TransactionState};
use crate::client::Client;
use crate::config::ProducerConfig;
use crate::error::{ClientError, SendError};
use crate::transport::invalid_response;

/// The result of [`TransactionProducer::send`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionResult {
    /// The send result of the half message.
    pub half: SendResult,
    /// The outcome of the local transaction.
    pub state: TransactionState,
    /// Whether the broker confirmed that this commit or rollback took effect. If false, either the
    /// broker will run a transaction check later, or an earlier check or an operator has already
    /// resolved the transaction.
    pub is_confirmed: bool,
}

/// A producer whose messages are delivered only if a local transaction commits.
///
/// Each message is first stored as a half message, which consumers cannot see. The
/// [`TransactionListener`] then runs the local transaction, and its result commits or rolls back
/// the message.
///
/// If that result is lost or is [`TransactionState::Unknown`], the broker later sends a transaction
/// check to any producer in the group, which calls [`TransactionListener::check`].
pub struct TransactionProducer {
    client: Client,
    group: String,
    producer: Producer,
    listener: Arc<dyn TransactionListener>,
}

impl TransactionProducer {
    /// Starts a transactional producer. From then on, brokers can send it transaction checks for
    /// the group's pending transactions.
    ///
    /// # Errors
    /// See [`Producer::start`]. Returns [`ClientError::GroupTaken`] if this client already has a
    /// transactional producer in the group.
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
        client.request_route_refresh();
        Ok(Self { client: client.clone(), group: group.to_owned(), producer, listener })
    }

    /// Sends a half message, runs the local transaction with [`TransactionListener::execute`], and
    /// commits or rolls back the message according to the result.
    ///
    /// If the half message's status is not [`SendStatus::Ok`], it is rolled back without running
    /// the local transaction.
    ///
    /// # Errors
    /// Returns an error if sending the half message fails. The local transaction is then not run.
    /// After [`SendError::Unknown`], the half message may still be stored, and the listener may
    /// receive a transaction check for it.
    pub async fn send(&self, mut message: Message) -> Result<TransactionResult, SendError> {
        if message.unique_key().is_none() {
            message.properties.set(property::UNIQ_KEY, self.client.unique_id());
        }
        message.properties.set(property::TRAN_MSG, "true");
        message.properties.set(property::PGROUP, self.group.as_str());
        // A delay level would delay the half message itself. Timer properties apply after the
        // commit.
        message.properties.remove(property::DELAY);
        let half = self.producer.send(message.clone()).await?;
        let state = match half.status {
            SendStatus::Ok => self.listener.execute(&message).await,
            // The half message is not known to be durable, so do not run the local transaction.
            _ => TransactionState::RollBack,
        };
        self.trace(&message, &half, state);
        let is_confirmed = match self.end(&half, state).await {
            Ok(took_effect) => took_effect && state != TransactionState::Unknown,
            Err(error) => {
                tracing::warn!(%error, ?state, "failed to end a transaction; the broker will check it");
                false
            }
        };
        Ok(TransactionResult { half, state, is_confirmed })
    }

    /// Leaves the producer group. Brokers then send transaction checks to its other producers.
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

    /// Sends the outcome to the broker. Returns false if the transaction was already resolved.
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
        let address = self.routed_address(half, broker.to_string());
        let response = self.client.0.transport.request(&address, command).await?;
        Ok(took_effect(&response))
    }

    /// Returns the address for ending a transaction. Behind a gateway, the route does not list the
    /// store host, which may be unreachable.
    fn routed_address(&self, half: &SendResult, store_host: String) -> String {
        let Some(route) = self.client.0.routes.cached(&half.queue.topic) else { return store_host };
        if route.addresses().any(|address| address == store_host) {
            return store_host;
        }
        route.master(&half.queue.broker_name).map_or(store_host, str::to_owned)
    }
}

/// Returns true if a successful `END_TRANSACTION` response means that this request resolved the
/// transaction. The broker adds a remark if it was already resolved.
fn took_effect(response: &RemotingCommand) -> bool {
    response.remark.as_deref().is_none_or(str::is_empty)
}

impl Client {
    /// Lists the pending transactions on every broker, oldest first, paired with the broker name.
    /// `group` and `id` optionally filter by producer group and message ID. RocketMQ brokers do not
    /// support this request.
    ///
    /// # Errors
    /// Returns an error if the route lookup fails, or if any broker has no master, rejects the
    /// request or does not respond.
    pub async fn undecided(
        &self,
        group: Option<&str>,
        id: Option<&str>,
        count_max: u32,
    ) -> Result<Vec<(String, TransactionList)>, ClientError> {
        // Every broker has this topic, so its route lists all brokers.
        let route = self.route_to_read(topic::SELF_TEST).await?;
        let mut lists = Vec::new();
        for broker_name in route.broker_names() {
            let address =
                route.master(broker_name).ok_or_else(|| ClientError::no_master(broker_name))?;
            let list = self.undecided_at(address, group, id, count_max).await?;
            lists.push((broker_name.to_owned(), list));
        }
        Ok(lists)
    }

    /// Lists the pending transactions on the broker at `address`.
    ///
    /// # Errors
    /// Returns an error if the broker does not respond or rejects the request, as RocketMQ brokers
    /// do.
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
        let response = self.0.transport.request(address, command).await?;
        TransactionList::decode(&response.body).map_err(|error| invalid_response(address, error))
    }

    /// Commits or rolls back a pending transaction on behalf of its producer group. Returns false
    /// if the transaction was already resolved.
    ///
    /// # Errors
    /// Returns an error if the broker rejects the request or does not respond. Without a response,
    /// the request may still have taken effect.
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
        let response = self.request_broker(broker_name, command).await?;
        Ok(took_effect(&response))
    }

    /// Resumes transaction checks for a half message that the broker has stopped checking, for
    /// example because it reached the check limit.
    ///
    /// # Errors
    /// Returns an error if the ID does not identify such a message or the broker does not respond.
    pub async fn resume_transaction(&self, offset_message_id: &str) -> Result<(), ClientError> {
        let (host, offset) = message_id::decode(offset_message_id)
            .map_err(|error| invalid_response("the caller", error))?;
        let broker = self.master_with_message(host, offset).await;
        let header = ResumeCheckHalfMessageRequestHeader {
            msg_id: offset_message_id.to_owned(),
            topic: None,
        };
        let command = RemotingCommand::request(RequestCode::RESUME_CHECK_HALF_MESSAGE, &header);
        self.0.transport.request(&broker, command).await.map(drop)
    }

    async fn request_broker(
        &self,
        broker_name: &str,
        command: RemotingCommand,
    ) -> Result<RemotingCommand, ClientError> {
        let route = self.route_to_read(topic::SELF_TEST).await?;
        let address = route.master(broker_name).ok_or_else(|| ClientError::BrokerUnknown {
            broker_name: broker_name.to_owned(),
            topic: topic::SELF_TEST.to_owned(),
        })?;
        self.0.transport.request(address, command).await
    }
}

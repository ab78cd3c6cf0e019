//! Delayed messages that wait in brokers.

use message::topic;
use protocol::body::DelayedList;
use protocol::header::{ListDelayedRequestHeader, RecallMessageRequestHeader};
use protocol::{RecallHandle, RemotingCommand, RequestCode};

use crate::client::Client;
use crate::error::ClientError;
use crate::link::unreadable;

/// Which waiting messages are wanted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DelayedQuery {
    /// Only those meant for this topic.
    pub topic: Option<String>,
    /// Only the one with this id.
    pub id: Option<String>,
    /// Not due before this time, in ms.
    pub from_ms: u64,
    /// The most messages wanted of each broker; it gives 1000 at most.
    pub count_max: u32,
}

impl Client {
    /// What waits in each broker of the cluster, by the broker's name. RocketMQ's brokers refuse it.
    ///
    /// # Errors
    /// No route, or the first broker that refused or did not answer: what waits there is unknown.
    pub async fn delayed(
        &self,
        query: &DelayedQuery,
    ) -> Result<Vec<(String, DelayedList)>, ClientError> {
        // Every broker has this topic.
        let route = self.route_to_read(topic::SCHEDULE).await?;
        let mut lists = Vec::new();
        for broker_name in route.broker_names() {
            let Some(address) = route.master(broker_name) else { continue };
            lists.push((broker_name.to_owned(), self.delayed_at(address, query).await?));
        }
        Ok(lists)
    }

    /// What waits in one broker.
    ///
    /// # Errors
    /// It refuses, as RocketMQ's do, or does not answer.
    pub async fn delayed_at(
        &self,
        address: &str,
        query: &DelayedQuery,
    ) -> Result<DelayedList, ClientError> {
        let header = ListDelayedRequestHeader {
            topic: query.topic.clone(),
            msg_id: query.id.clone(),
            from_ms: i64::try_from(query.from_ms).unwrap_or(i64::MAX),
            max_num: i32::try_from(query.count_max).unwrap_or(i32::MAX),
        };
        let command = RemotingCommand::request(RequestCode::LIST_DELAYED, &header);
        let answer = self.0.link.ask(address, command).await?;
        DelayedList::decode(&answer.body).map_err(|error| unreadable(address, error))
    }

    /// Takes a delayed message back, by the handle that the answer to its send, or a list, named.
    ///
    /// # Errors
    /// The handle is none, the message is delivered, or the broker did not answer: then it is
    /// unknown whether it will be delivered.
    pub async fn recall(&self, recall_handle: &str) -> Result<(), ClientError> {
        let handle = RecallHandle::decode(recall_handle);
        let handle = handle.map_err(|error| unreadable("the caller", error))?;
        let route = self.route_to_read(topic::SCHEDULE).await?;
        let address = route.master(&handle.broker_name);
        let address = address.ok_or_else(|| ClientError::BrokerUnknown {
            broker_name: handle.broker_name.clone(),
            topic: handle.topic.clone(),
        })?;
        let header = RecallMessageRequestHeader {
            topic: handle.topic,
            recall_handle: recall_handle.to_owned(),
            ..RecallMessageRequestHeader::default()
        };
        let command = RemotingCommand::request(RequestCode::RECALL_MESSAGE, &header);
        self.0.link.ask(address, command).await.map(drop)
    }
}

//! Lists and recalls pending delayed messages.

use message::topic;
use protocol::body::DelayedList;
use protocol::header::{ListDelayedRequestHeader, RecallMessageRequestHeader};
use protocol::{RecallHandle, RemotingCommand, RequestCode};

use crate::client::Client;
use crate::error::ClientError;
use crate::transport::invalid_response;

/// A filter for listing pending delayed messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DelayedQuery {
    /// If set, matches only messages for this topic.
    pub topic: Option<String>,
    /// If set, matches only the message with this ID.
    pub id: Option<String>,
    /// Matches only messages that are due at or after this time, in milliseconds since the Unix
    /// epoch.
    pub from_ms: u64,
    /// The maximum number of messages per broker. A broker returns at most 1,000.
    pub count_max: u32,
}

impl Client {
    /// Lists the pending delayed messages on every broker, paired with the broker name. RocketMQ
    /// brokers do not support this request.
    ///
    /// # Errors
    /// Returns an error if the route lookup fails, or if any broker has no master, rejects the
    /// request or does not respond.
    pub async fn delayed(
        &self,
        query: &DelayedQuery,
    ) -> Result<Vec<(String, DelayedList)>, ClientError> {
        // Every broker has this topic, so its route lists all brokers.
        let route = self.route_to_read(topic::SCHEDULE).await?;
        let mut lists = Vec::new();
        for broker_name in route.broker_names() {
            let address =
                route.master(broker_name).ok_or_else(|| ClientError::no_master(broker_name))?;
            lists.push((broker_name.to_owned(), self.delayed_at(address, query).await?));
        }
        Ok(lists)
    }

    /// Lists the pending delayed messages on the broker at `address`.
    ///
    /// # Errors
    /// Returns an error if the broker does not respond or rejects the request, as RocketMQ brokers
    /// do.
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
        let response = self.0.transport.request(address, command).await?;
        DelayedList::decode(&response.body).map_err(|error| invalid_response(address, error))
    }

    /// Cancels a pending delayed message. The recall handle comes from the broker's send response
    /// or from [`Client::delayed`].
    ///
    /// # Errors
    /// Returns an error if the handle is invalid, the message has already been delivered, or the
    /// broker does not respond. Without a response, the message may or may not be delivered.
    pub async fn recall(&self, recall_handle: &str) -> Result<(), ClientError> {
        let handle = RecallHandle::decode(recall_handle);
        let handle = handle.map_err(|error| invalid_response("the caller", error))?;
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
        self.0.transport.request(address, command).await.map(drop)
    }
}

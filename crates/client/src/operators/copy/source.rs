//! The requests to the source cluster. They need only the permissions of a consumer, and also work
//! through RocketMQ's proxy.

use std::time::Duration;

use message::{MessageQueue, QueueOffset};
use protocol::body::GetConsumerListByGroupResponseBody;
use protocol::header::GetConsumerListByGroupRequestHeader;
use protocol::{RemotingCommand, RequestCode, ResponseCode};

use super::pacing::Pacing;
use super::requests::TIMEOUT;
use crate::applications::consumer::{PullRequest, PullResponse};
use crate::applications::subscription::Subscription;
use crate::client::Client;
use crate::error::ClientError;
use crate::route::MASTER_ID;

/// The remark with which hotfire and RocketMQ report an empty list of consumers.
const NO_CONSUMER_REMARK: &str = "no consumer for this group";

/// A topic, as one consumer group reads it.
pub(super) struct Source {
    pub(super) client: Client,
    pub(super) topic: String,
    pub(super) group: String,
    pub(super) pacing: Pacing,
}

impl Source {
    pub(super) fn new(client: &Client, topic: String, group: String) -> Self {
        Self { client: client.clone(), topic, group, pacing: Pacing::new(client.0.clock.clone()) }
    }

    /// Returns the address of a broker's master. A slave could report an outdated end or offset.
    async fn master(&self, broker_name: &str) -> Result<String, ClientError> {
        let route = self.client.route_to_read(&self.topic).await?;
        route.master(broker_name).map(str::to_owned).ok_or_else(|| ClientError::BrokerUnknown {
            broker_name: broker_name.to_owned(),
            topic: self.topic.clone(),
        })
    }

    /// Pulls as the group, so that the broker applies the group's pending reset or rewind.
    pub(super) async fn pull(
        &self,
        queue: &MessageQueue,
        from: u64,
        count_max: u32,
    ) -> Result<PullResponse, ClientError> {
        self.master(&queue.broker_name).await?;
        let subscription = Subscription::all(self.topic.as_str());
        let request = PullRequest {
            group: &self.group,
            queue,
            from: QueueOffset(from),
            count_max,
            hold: Duration::ZERO,
            timeout: TIMEOUT,
            subscription: Some(&subscription),
            version: 0,
            broker_id: MASTER_ID,
        };
        let response = self.pacing.run(self.client.pull(&request)).await?;
        match response.code {
            ResponseCode::SUCCESS
            | ResponseCode::PULL_NOT_FOUND
            | ResponseCode::PULL_RETRY_IMMEDIATELY
            | ResponseCode::PULL_OFFSET_MOVED => Ok(response),
            code => {
                let address = queue.broker_name.clone();
                Err(ClientError::Refused { address, code, remark: response.remark })
            }
        }
    }

    pub(super) async fn committed(&self, queue: &MessageQueue) -> Result<Option<u64>, ClientError> {
        self.master(&queue.broker_name).await?;
        let offset = self.pacing.run(self.client.start_offset(&self.group, queue, true)).await?;
        Ok(offset.map(|offset| offset.0))
    }

    pub(super) async fn commit(
        &self,
        queue: &MessageQueue,
        offset: u64,
    ) -> Result<(), ClientError> {
        self.master(&queue.broker_name).await?;
        self.pacing.run(self.client.commit(&self.group, queue, QueueOffset(offset))).await
    }

    /// Returns the client ID of one of the group's consumers, if any broker of the topic has one.
    pub(super) async fn find_consumer(&self) -> Result<Option<String>, ClientError> {
        let route = self.client.route_to_read(&self.topic).await?;
        let broker_names: Vec<&str> = route.broker_names().collect();
        for broker_name in broker_names {
            let address = self.master(broker_name).await?;
            if let Some(client_id) = self.pacing.run(self.find_consumer_at(&address)).await? {
                return Ok(Some(client_id));
            }
        }
        Ok(None)
    }

    async fn find_consumer_at(&self, address: &str) -> Result<Option<String>, ClientError> {
        let header = GetConsumerListByGroupRequestHeader {
            consumer_group: self.group.clone(),
            ..GetConsumerListByGroupRequestHeader::default()
        };
        let request = RemotingCommand::request(RequestCode::GET_CONSUMER_LIST_BY_GROUP, &header);
        let admin = self.client.admin();
        match admin.get(address, request).await {
            Ok(response) => {
                let list = response.body(GetConsumerListByGroupResponseBody::decode)?;
                Ok(list.consumer_id_list.into_iter().min())
            }
            Err(ClientError::Refused { remark, .. }) if remark.contains(NO_CONSUMER_REMARK) => {
                Ok(None)
            }
            // RocketMQ's proxy throws an exception for a group without consumers. The second request
            // is not the default, because it needs more than a consumer's permission.
            Err(error @ ClientError::Refused { code: ResponseCode::SYSTEM_ERROR, .. }) => {
                let members = admin.members_at(address, &self.group).await.map_err(|_| error)?;
                let connections = members.into_iter().flat_map(|members| members.connection_set);
                Ok(connections.map(|connection| connection.client_id).min())
            }
            Err(error) => Err(error),
        }
    }
}

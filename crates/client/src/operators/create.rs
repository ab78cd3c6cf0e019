//! Creates topics and consumer groups on a broker identified by name.

use message::topic;
use protocol::body::{SubscriptionGroupConfig, TopicConfig};
use protocol::header::CreateTopicRequestHeader;
use protocol::{RemotingCommand, RequestCode};

use crate::client::Client;
use crate::error::ClientError;

impl Client {
    /// Creates a readable and writable topic with `queue_nums` queues on the named broker, or
    /// updates the topic if it exists. The broker has persisted the topic when this method returns.
    ///
    /// # Errors
    /// Returns an error if the broker has no route, does not respond, or rejects the request.
    pub async fn create_topic_at(
        &self,
        broker_name: &str,
        topic: &str,
        queue_nums: i32,
    ) -> Result<(), ClientError> {
        let header = CreateTopicRequestHeader {
            topic: topic.to_owned(),
            default_topic: topic::AUTO_CREATE.to_owned(),
            read_queue_nums: queue_nums,
            write_queue_nums: queue_nums,
            perm: 6,
            topic_filter_type: TopicConfig::SINGLE_TAG.to_owned(),
            ..CreateTopicRequestHeader::default()
        };
        let command = RemotingCommand::request(RequestCode::UPDATE_AND_CREATE_TOPIC, &header);
        self.request_master(broker_name, command).await
    }

    /// Creates a consumer group with the default configuration on the named broker, or resets an
    /// existing group to the defaults, except for its attributes. The broker has persisted the group
    /// when this method returns.
    ///
    /// # Errors
    /// See [`Client::create_topic_at`].
    pub async fn create_group_at(&self, broker_name: &str, group: &str) -> Result<(), ClientError> {
        let group_name = group.to_owned();
        let config = SubscriptionGroupConfig { group_name, ..SubscriptionGroupConfig::default() };
        let code = RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP;
        let command = RemotingCommand::request_without_header(code).with_body(config.encode());
        self.request_master(broker_name, command).await
    }

    /// Sends a request to the master named `broker_name`. The address comes from the route of the
    /// auto-create template topic, which lists every broker that allows topic auto-creation.
    async fn request_master(
        &self,
        broker_name: &str,
        command: RemotingCommand,
    ) -> Result<(), ClientError> {
        let template = topic::AUTO_CREATE;
        let route = self.route_to_read(template).await?;
        let address = route.master(broker_name).ok_or_else(|| ClientError::BrokerUnknown {
            broker_name: broker_name.to_owned(),
            topic: template.to_owned(),
        })?;
        self.0.transport.request(address, command).await.map(drop)
    }
}

//! Reads and changes the settings of a consumer group: retries, ordering and the consumption mode.

use std::collections::BTreeSet;

use protocol::body::{
    GroupRetryPolicy, MessageModel, MessageQueueAssignment, OnMismatch, QueryAssignmentRequestBody,
    QueryAssignmentResponseBody, SetMessageRequestModeRequestBody, SubscriptionGroupConfig,
};
use protocol::{RemotingCommand, RequestCode, ResponseCode};

use crate::error::ClientError;
use crate::operators::admin::Admin;
use crate::operators::definitions::{Definitions, Table};

/// A change to a consumer group's settings. Fields that are `None` keep their current values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupChange {
    /// The number of retries after which a message becomes a dead letter.
    pub max_retries: Option<u32>,
    /// The number of queues in the retry topic. If 0, failed messages are dropped.
    pub retry_queues: Option<u32>,
    /// The delays between retries. RocketMQ 4.9 ignores this setting.
    pub retry_policy: Option<GroupRetryPolicy>,
    /// Whether the group uses ordered consumption. RocketMQ 4.9 ignores this setting.
    pub ordered: Option<bool>,
    /// Whether the group may consume messages.
    pub consume_enabled: Option<bool>,
    /// Whether the group may use broadcast consumption.
    pub broadcast_enabled: Option<bool>,
}

impl GroupChange {
    /// Applies the change to a configuration.
    pub fn apply(&self, config: &mut SubscriptionGroupConfig) {
        let to_wire = |number: u32| i32::try_from(number).unwrap_or(i32::MAX);
        config.retry_max_times = self.max_retries.map_or(config.retry_max_times, to_wire);
        config.retry_queue_nums = self.retry_queues.map_or(config.retry_queue_nums, to_wire);
        config.consume_message_orderly = self.ordered.unwrap_or(config.consume_message_orderly);
        config.consume_enable = self.consume_enabled.unwrap_or(config.consume_enable);
        config.consume_broadcast_enable =
            self.broadcast_enabled.unwrap_or(config.consume_broadcast_enable);
        if let Some(policy) = &self.retry_policy {
            config.set_retry_policy(policy);
        }
    }
}

/// Returns the retry limit that a broker applies. A consumer's limit overrides the group's limit,
/// and a negative limit selects the default.
pub fn effective_retry_limit(group: &SubscriptionGroupConfig, client_limit: Option<i32>) -> i32 {
    let limit = client_limit.unwrap_or(group.retry_max_times);
    if limit < 0 { SubscriptionGroupConfig::default().retry_max_times } else { limit }
}

/// The way in which a group consumes a topic, if its consumers let the broker assign their queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsumeMode {
    /// Each queue is assigned to one consumer, which commits offsets.
    Pull,
    /// Consumers share all queues and acknowledge each message individually.
    Pop,
}

impl ConsumeMode {
    /// Returns the mode's name in the protocol: `PULL` or `POP`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Pull => MessageQueueAssignment::PULL,
            Self::Pop => MessageQueueAssignment::POP,
        }
    }
}

impl Admin {
    /// Returns a consumer group's configuration on one broker, or `None` if the broker has none.
    ///
    /// # Errors
    /// See [`Admin::topics_at`].
    pub async fn group_at(
        &self,
        address: &str,
        group: &str,
    ) -> Result<Option<SubscriptionGroupConfig>, ClientError> {
        // RocketMQ 4.9 has no request for a single group, and that of 5.x creates a missing group.
        Ok(self.groups_at(address).await?.remove(group))
    }

    /// Changes a consumer group's settings on one broker, and returns the configuration that was
    /// sent. A missing group is created with the default settings first.
    ///
    /// The configuration is read and then written, so a concurrent change can be overwritten.
    ///
    /// # Errors
    /// Returns [`ClientError::Group`] if the name is invalid. See also [`Admin::topics_at`].
    pub async fn change_group_at(
        &self,
        address: &str,
        group: &str,
        change: &GroupChange,
    ) -> Result<SubscriptionGroupConfig, ClientError> {
        crate::group::validate(group)?;
        let mut config = self.group_at(address, group).await?.unwrap_or_default();
        config.group_name = group.to_owned();
        change.apply(&mut config);
        self.put_group_at(address, &config).await?;
        Ok(config)
    }

    /// Sets a group's treatment of messages that only some of its consumers subscribe to. Returns
    /// false if the broker dropped the setting, as RocketMQ 4.9 does. A missing group is created.
    ///
    /// # Errors
    /// Returns an error if the broker rejects the attribute. See also [`Admin::change_group_at`].
    pub async fn set_on_mismatch_at(
        &self,
        address: &str,
        group: &str,
        value: OnMismatch,
    ) -> Result<bool, ClientError> {
        crate::group::validate(group)?;
        let mut config = self.group_at(address, group).await?.unwrap_or_default();
        config.group_name = group.to_owned();
        config.attributes.insert(OnMismatch::KEY.to_owned(), value.name().to_owned());
        self.put_group_at(address, &config).await?;
        let stored = self.group_at(address, group).await?.unwrap_or_default();
        Ok(stored.attributes.contains_key(OnMismatch::KEY))
    }

    /// Sets the mode in which a group consumes a topic from one broker.
    ///
    /// # Errors
    /// Returns an error if the broker does not have the topic, or is RocketMQ 4.9, which has no POP
    /// mode. See also [`Admin::topics_at`].
    pub async fn set_consume_mode_at(
        &self,
        address: &str,
        group: &str,
        topic: &str,
        mode: ConsumeMode,
    ) -> Result<(), ClientError> {
        let body = SetMessageRequestModeRequestBody {
            consumer_group: group.to_owned(),
            mode: mode.name().to_owned(),
            pop_share_queue_num: 0,
            topic: topic.to_owned(),
        };
        let command =
            RemotingCommand::request_without_header(RequestCode::SET_MESSAGE_REQUEST_MODE);
        self.get(address, command.with_body(body.encode())).await.map(drop)
    }

    /// Returns the (group, topic) pairs that are in POP mode on one broker, or `None` if the broker
    /// cannot list them. [`Admin::consume_mode_at`] works with every broker.
    ///
    /// # Errors
    /// See [`Admin::topics_at`].
    pub async fn pop_subscriptions_at(
        &self,
        address: &str,
    ) -> Result<Option<BTreeSet<(String, String)>>, ClientError> {
        Ok(Definitions::read(self, address, &[Table::Modes]).await.complete()?.popped())
    }

    /// Returns the mode in which a group consumes a topic from one broker, or `None` if the mode is
    /// unknown because the topic has no readable queue.
    ///
    /// # Errors
    /// See [`Admin::topics_at`].
    pub async fn consume_mode_at(
        &self,
        address: &str,
        group: &str,
        topic: &str,
    ) -> Result<Option<ConsumeMode>, ClientError> {
        // A broadcast query reports the mode even if the group has no connected consumer.
        let body = QueryAssignmentRequestBody {
            client_id: "admin".to_owned(),
            consumer_group: group.to_owned(),
            message_model: MessageModel::Broadcasting,
            strategy_name: "AVG".to_owned(),
            topic: topic.to_owned(),
        };
        let command = RemotingCommand::request_without_header(RequestCode::QUERY_ASSIGNMENT);
        let response = match self.get(address, command.with_body(body.encode())).await {
            Err(ClientError::Refused {
                code: ResponseCode::REQUEST_CODE_NOT_SUPPORTED, ..
            }) => return Ok(Some(ConsumeMode::Pull)),
            response => response?.body(QueryAssignmentResponseBody::decode)?,
        };
        let assignments = response.message_queue_assignments.unwrap_or_default();
        Ok(assignments.first().map(|assignment| match assignment.mode.as_str() {
            MessageQueueAssignment::POP => ConsumeMode::Pop,
            _ => ConsumeMode::Pull,
        }))
    }
}

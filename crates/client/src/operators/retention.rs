//! Previews a change of retention.

use protocol::body::TopicConfig;
use protocol::retention::{APPLIES_AT, CONSUMED_MESSAGES, MESSAGES, PREVIEW, PREVIOUS};
use protocol::{RemotingCommand, RequestCode, ResponseCode};

use crate::error::ClientError;
use crate::operators::admin::Admin;

/// The effect of a proposed retention on one broker.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RetentionPreview {
    /// The number of unconsumed or tiered messages that the retention would delete if it applied
    /// now, or `None` if the broker failed to count them.
    pub messages: Option<u64>,
    /// The number of other messages that it would delete, or `None` if the broker has not counted them.
    pub consumed_messages: Option<u64>,
    /// The change of this retention that the broker has postponed, if any.
    pub pending: Option<PendingRetention>,
}

/// A shorter retention that has not taken effect yet.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PendingRetention {
    /// When the retention takes effect, in ms since the Unix epoch.
    pub applies_at_ms: u64,
    /// The value that undoes the change, or a placeholder in capitals if that value is unknown.
    pub previous: String,
}

impl Admin {
    /// Returns the effect of the retention in `config`, without changing the topic. Returns `None` if
    /// the broker lacks the topic, or is RocketMQ or an older version.
    ///
    /// # Errors
    /// See [`Admin::topics_at`].
    pub async fn preview_topic_retention_at(
        &self,
        address: &str,
        config: &TopicConfig,
    ) -> Result<Option<RetentionPreview>, ClientError> {
        let value = config.attributes.get(TopicConfig::RETENTION_KEY);
        let value = value.map_or(TopicConfig::DEFAULT_RETENTION, String::as_str);
        let mut request = RemotingCommand::request_without_header(RequestCode::GET_TOPIC_CONFIG);
        request.ext_fields.insert("topic", config.topic_name.as_str());
        self.preview_retention(address, request, value).await
    }

    /// Like [`Admin::preview_topic_retention_at`], for a value of `fileReservedTime`.
    ///
    /// # Errors
    /// See [`Admin::topics_at`].
    pub async fn preview_default_retention_at(
        &self,
        address: &str,
        hours: &str,
    ) -> Result<Option<RetentionPreview>, ClientError> {
        let request = RemotingCommand::request_without_header(RequestCode::GET_BROKER_CONFIG);
        self.preview_retention(address, request, hours).await
    }

    async fn preview_retention(
        &self,
        address: &str,
        mut request: RemotingCommand,
        value: &str,
    ) -> Result<Option<RetentionPreview>, ClientError> {
        request.ext_fields.insert(PREVIEW, value);
        let fields = match self.0.0.transport.request(address, request).await {
            Err(ClientError::Refused {
                code: ResponseCode::REQUEST_CODE_NOT_SUPPORTED | ResponseCode::TOPIC_NOT_EXIST,
                ..
            }) => return Ok(None),
            response => response?.ext_fields,
        };
        let applies_at_ms = fields.get(APPLIES_AT).and_then(|time| time.parse().ok());
        let previous = fields.get(PREVIOUS).unwrap_or_default().to_owned();
        let pending =
            applies_at_ms.map(|applies_at_ms| PendingRetention { applies_at_ms, previous });
        let consumed_messages = fields.get(CONSUMED_MESSAGES).and_then(|count| count.parse().ok());
        Ok(fields.get(MESSAGES).map(|count| RetentionPreview {
            messages: count.parse().ok(),
            consumed_messages,
            pending,
        }))
    }
}

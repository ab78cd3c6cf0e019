//! Deletes messages before retention does. RocketMQ's brokers do not support these requests.

use std::collections::BTreeMap;

use protocol::header::PurgeTopicRequestHeader;
use protocol::{RequestCode, ResponseCode};

use crate::error::ClientError;
use crate::operators::admin::Admin;
use crate::operators::dead_letters::DeadLetter;

impl Admin {
    /// Deletes a topic's stored and delayed messages and its pending transactions from one broker.
    /// The topic, the offsets of its groups, and their retries and dead letters remain.
    ///
    /// # Errors
    /// See [`Admin::topics_at`]. A broker without the topic is not an error. A repeated call also
    /// deletes the messages that were sent in between.
    pub async fn purge_topic_at(&self, address: &str, topic: &str) -> Result<(), ClientError> {
        let mut header = PurgeTopicRequestHeader::default();
        header.topic = topic.to_owned();
        match self.execute(address, RequestCode::PURGE_TOPIC, &header).await {
            Err(ClientError::Refused { code: ResponseCode::TOPIC_NOT_EXIST, .. }) => Ok(()),
            result => result,
        }
    }

    /// Deletes the given dead letters **and all older dead letters of their queues**, because a
    /// queue cannot have gaps. Newer dead letters remain.
    ///
    /// # Errors
    /// See [`Admin::topics_at`]. The call is safe to retry.
    pub async fn delete_dead_letters_through(
        &self,
        dead: &[DeadLetter],
    ) -> Result<(), ClientError> {
        let mut ends = BTreeMap::new();
        for letter in dead {
            let end = ends.entry(&letter.queue).or_insert(0);
            *end = letter.message.queue_offset.0.saturating_add(1).max(*end);
        }
        let masters = self.masters().await?;
        for (queue, end) in ends {
            let master = masters.iter().find(|master| master.name == queue.broker_name);
            let master = master.ok_or_else(|| ClientError::no_master(&queue.broker_name))?;
            let mut header = PurgeTopicRequestHeader::default();
            header.topic.clone_from(&queue.topic);
            (header.queue_id, header.offset) = (Some(queue.queue_id as i32), Some(end as i64));
            self.execute(&master.address, RequestCode::PURGE_TOPIC, &header).await?;
        }
        Ok(())
    }
}

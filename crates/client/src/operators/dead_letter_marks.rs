//! Reads the marks of handled dead letters, and deletes individual dead letters.

use std::collections::{BTreeMap, BTreeSet};

use message::{MessageQueue, topic};
use protocol::body::{DeadLetterMarks, TopicStatsTable};
use protocol::header::{
    ConsumerSendMsgBackRequestHeader, GetMaxOffsetRequestHeader, PurgeTopicRequestHeader,
    TopicRequestHeader,
};
use protocol::{RemotingCommand, RequestCode, ResponseCode};

use crate::client::Client;
use crate::error::ClientError;
use crate::operators::dead_letters::DeadLetter;
use crate::transport::invalid_response;

impl Client {
    /// Returns the marks of the queues of `dead`. Omits the queues whose brokers record no marks.
    ///
    /// # Errors
    /// Returns an error if a broker rejects the request or does not respond.
    pub async fn dead_letter_marks(
        &self,
        dead: &[DeadLetter],
    ) -> Result<BTreeMap<MessageQueue, DeadLetterMarks>, ClientError> {
        let mut all = BTreeMap::new();
        for queue in offsets_by_queue(dead).into_keys() {
            if let Some(marks) = self.marks_of(&queue).await? {
                all.insert(queue, marks);
            }
        }
        Ok(all)
    }

    /// Returns a topic's offsets on one broker, for counting its messages. Each first offset is raised
    /// by the number of individually deleted dead letters, so it is not a position to read from.
    ///
    /// # Errors
    /// Returns an error if the broker rejects the request or does not respond.
    pub async fn message_counts_at(
        &self,
        address: &str,
        name: &str,
    ) -> Result<TopicStatsTable, ClientError> {
        let header = TopicRequestHeader { topic: name.to_owned() };
        let mut request = RemotingCommand::request(RequestCode::GET_TOPIC_STATS_INFO, &header);
        request.ext_fields.insert(DeadLetterMarks::FIELD, "true");
        match self.admin().get(address, request).await {
            Err(ClientError::Refused { code: ResponseCode::TOPIC_NOT_EXIST, .. }) => {
                Ok(TopicStatsTable::default())
            }
            response => response?.body(TopicStatsTable::decode),
        }
    }

    /// Checks the permission to delete these dead letters, and changes nothing. RocketMQ and older
    /// brokers do not support the check, so they can still deny the deletion.
    ///
    /// # Errors
    /// Returns an error if a broker would deny the deletion or does not respond.
    pub async fn check_dead_letter_deletion(&self, dead: &[DeadLetter]) -> Result<(), ClientError> {
        for queue in offsets_by_queue(dead).into_keys() {
            let address = self.address_of(&queue).await?;
            self.admin().check_permissions(&address, &[purge_request(&queue, None)]).await?;
        }
        Ok(())
    }

    /// Deletes exactly these dead letters. While older dead letters remain, a deleted message is hidden
    /// from [`Client::dead_letters`], but consumers of the dead-letter topic can still read it.
    ///
    /// # Errors
    /// Returns an error if a broker rejects a request or does not respond. The call is safe to retry.
    pub async fn delete_dead_letters(&self, dead: &[DeadLetter]) -> Result<(), ClientError> {
        for (queue, offsets) in offsets_by_queue(dead) {
            let marks = self.marks_of(&queue).await?.unwrap_or_default();
            let first = self.min_offset(&queue).await?.0;
            let mut kept = first;
            while offsets.contains(&kept) || marks.is_deleted(kept) {
                kept += 1;
            }
            let address = self.address_of(&queue).await?;
            if kept > first {
                self.0
                    .transport
                    .request(&address, purge_request(&queue, Some(kept as i64)))
                    .await?;
            }
            for offset in offsets.range(kept..) {
                // An older broker rejects a queue without an offset, so it deletes nothing.
                let mut request = purge_request(&queue, None);
                request.ext_fields.insert(DeadLetterMarks::DELETE_FIELD, offset.to_string());
                self.0.transport.request(&address, request).await?;
            }
        }
        Ok(())
    }

    pub(crate) async fn marks_of(
        &self,
        queue: &MessageQueue,
    ) -> Result<Option<DeadLetterMarks>, ClientError> {
        let header = GetMaxOffsetRequestHeader {
            topic: queue.topic.clone(),
            queue_id: queue.queue_id as i32,
            ..GetMaxOffsetRequestHeader::default()
        };
        let mut request = RemotingCommand::request(RequestCode::GET_MAX_OFFSET, &header);
        request.ext_fields.insert(DeadLetterMarks::FIELD, "true");
        let address = self.address_of(queue).await?;
        let body = self.0.transport.request(&address, request).await?.body;
        if body.is_empty() {
            return Ok(None);
        }
        DeadLetterMarks::decode(&body).map(Some).map_err(|error| invalid_response(&address, error))
    }

    /// Marks the dead letters that have an original topic as resent.
    pub(crate) async fn mark_resent(&self, dead: &[DeadLetter]) -> Result<(), ClientError> {
        let supported = self.dead_letter_marks(dead).await?;
        for letter in dead {
            let DeadLetter { queue, message } = letter;
            // A broker without marks would ignore the field and store a retry.
            if letter.origin().is_none() || !supported.contains_key(queue) {
                continue;
            }
            let header = ConsumerSendMsgBackRequestHeader {
                offset: message.physical_offset.0 as i64,
                group: queue.topic.strip_prefix(topic::DLQ_PREFIX).unwrap_or_default().to_owned(),
                origin_msg_id: Some(message.message_id()),
                origin_topic: Some(queue.topic.clone()),
                ..ConsumerSendMsgBackRequestHeader::default()
            };
            let mut request =
                RemotingCommand::request(RequestCode::CONSUMER_SEND_MSG_BACK, &header);
            request.ext_fields.insert(DeadLetterMarks::RESENT_FIELD, "true");
            let address = self.address_of(queue).await?;
            self.0.transport.request(&address, request).await?;
        }
        Ok(())
    }
}

fn offsets_by_queue(dead: &[DeadLetter]) -> BTreeMap<MessageQueue, BTreeSet<u64>> {
    let mut offsets = BTreeMap::<MessageQueue, BTreeSet<u64>>::new();
    for letter in dead {
        offsets.entry(letter.queue.clone()).or_default().insert(letter.message.queue_offset.0);
    }
    offsets
}

fn purge_request(queue: &MessageQueue, offset: Option<i64>) -> RemotingCommand {
    let mut header = PurgeTopicRequestHeader::default();
    header.topic.clone_from(&queue.topic);
    header.queue_id = Some(queue.queue_id as i32);
    header.offset = offset;
    RemotingCommand::request(RequestCode::PURGE_TOPIC, &header)
}

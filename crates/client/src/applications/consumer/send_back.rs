//! Sends failed messages back to the broker, which redelivers them to the group later and
//! eventually makes them dead letters.
//!
//! The request goes to the broker that stores the message. If that broker rejects it, for example
//! because it has lost the message or is not accepting writes, the consumer publishes a copy to the
//! group's retry topic instead, as RocketMQ's consumers do.

use message::{Message, MessageExt, MessageQueue, delay, property, topic};
use protocol::body::SubscriptionGroupConfig;
use protocol::header::{ConsumerSendMsgBackRequestHeader, GetSubscriptionGroupConfigRequestHeader};
use protocol::{RemotingCommand, RequestCode, ResponseCode};

use super::member::Member;
use crate::applications::producer::{Producer, SendStatus};
use crate::config::ProducerConfig;
use crate::error::ClientError;

/// The producer group that RocketMQ's consumers use to republish failed messages.
const PRODUCER_GROUP: &str = "CLIENT_INNER_PRODUCER";

/// Properties removed from a republished message, because the copy is neither transactional nor
/// dispatched to other queues.
const STRIPPED_PROPERTIES: [&str; 3] =
    [property::TRAN_MSG, property::INNER_MULTI_DISPATCH, property::INNER_MULTI_QUEUE_OFFSET];

/// Sends a failed message from `queue` back for retry. The group's offset may advance past the
/// message only if this succeeds, because only then is the retry copy known to be durable.
///
/// # Errors
/// Returns a description of the failure if no broker confirmed storing the copy.
pub(crate) async fn send_for_retry(
    member: &Member,
    queue: &MessageQueue,
    message: &MessageExt,
) -> Result<(), String> {
    match request_send_back(member, queue, message).await {
        Ok(()) => Ok(()),
        Err(refused @ ClientError::Refused { code, .. })
            if code != ResponseCode::SLAVE_NOT_AVAILABLE =>
        {
            let offset = message.queue_offset;
            tracing::info!(%queue, %offset, %refused, "send-back rejected; republishing to the retry topic");
            let sent = republish(member, queue, message).await;
            sent.map_err(|error| format!("{refused}; failed to republish the message: {error}"))
        }
        // The broker may have stored a retry copy, so republishing could create a duplicate.
        Err(error) => Err(error.to_string()),
    }
}

/// Sends a `CONSUMER_SEND_MSG_BACK` request to the broker of `queue`.
async fn request_send_back(
    member: &Member,
    queue: &MessageQueue,
    message: &MessageExt,
) -> Result<(), ClientError> {
    let client = &member.client;
    let header = ConsumerSendMsgBackRequestHeader {
        offset: message.physical_offset.0 as i64,
        group: member.config.group.clone(),
        // Level 0 lets the broker choose the delay from the message's retry count.
        delay_level: 0,
        origin_msg_id: Some(message.message_id()),
        origin_topic: Some(queue.topic.clone()),
        unit_mode: false,
        max_reconsume_times: member
            .config
            .retries_max
            .map(|it| i32::try_from(it).unwrap_or(i32::MAX)),
        broker_name: Some(queue.broker_name.clone()),
    };
    let address = client.address_of(queue).await?;
    let request = RemotingCommand::request(RequestCode::CONSUMER_SEND_MSG_BACK, &header);
    client.0.transport.request(&address, request).await?;
    Ok(())
}

/// Sends a message that has exhausted its `retries_max` retries to the dead-letter topic.
///
/// # Errors
/// Returns a description of the failure if no broker confirmed storing the message.
pub(crate) async fn send_dead_letter(
    member: &Member,
    message: &MessageExt,
    retries_max: u32,
) -> Result<(), String> {
    let mut copy = retry_copy(message, &member.config.group);
    copy.properties.remove(property::DELAY);
    // The broker moves a retry message to the dead-letter topic once its count reaches the limit.
    let failures = message.reconsume_times.max(retries_max);
    send(member, message, copy, failures, Some(retries_max)).await
}

/// Publishes a copy of a message to the group's retry topic, on any broker that accepts it.
async fn republish(
    member: &Member,
    queue: &MessageQueue,
    message: &MessageExt,
) -> Result<(), String> {
    let failures = message.reconsume_times.saturating_add(1);
    let copy = retry_copy(message, &member.config.group);
    // The broker makes a sent message a dead letter once its count reaches the limit. `failures`
    // already includes the upcoming retry, so raise the limit by one.
    let limit = retries_max(member, queue).await.map(|retries| retries.saturating_add(1));
    send(member, message, copy, failures, limit).await
}

/// Returns the consumer's configured retry limit, or else the group's limit on the broker of
/// `queue`. Returns `None` if the broker query fails.
async fn retries_max(member: &Member, queue: &MessageQueue) -> Option<u32> {
    if member.config.retries_max.is_some() {
        return member.config.retries_max;
    }
    let header = GetSubscriptionGroupConfigRequestHeader { group: member.config.group.clone() };
    let request = RemotingCommand::request(RequestCode::GET_SUBSCRIPTIONGROUP_CONFIG, &header);
    let address = member.client.address_of(queue).await.ok()?;
    let response = member.client.0.transport.request(&address, request).await.ok()?;
    let limit = SubscriptionGroupConfig::decode(&response.body).ok()?.retry_max_times;
    // A negative limit means the default.
    let default = SubscriptionGroupConfig::default().retry_max_times;
    u32::try_from(limit).or(u32::try_from(default)).ok()
}

async fn send(
    member: &Member,
    message: &MessageExt,
    copy: Message,
    failures: u32,
    retries_max: Option<u32>,
) -> Result<(), String> {
    if let Some(compression) = message.sys_flag.compression() {
        return Err(format!("the body could not be decompressed ({compression:?})"));
    }
    // Disable the producer's body checks, because a broker has already accepted this message.
    let config = ProducerConfig {
        body_size_max: usize::MAX,
        empty_bodies: true,
        ..ProducerConfig::default()
    };
    let producer = Producer::unregistered(&member.client, PRODUCER_GROUP, config);
    let sent = producer.send_retry(copy, failures, retries_max).await;
    match sent.map_err(|error| error.to_string())?.status {
        SendStatus::FlushDiskTimeout => {
            Err("the message is stored but not yet flushed to disk".to_owned())
        }
        SendStatus::FlushSlaveTimeout | SendStatus::SlaveNotAvailable => {
            Err("the message is stored, but no slave has confirmed it".to_owned())
        }
        _ => Ok(()),
    }
}

/// Builds the copy of a message that is published to the group's retry topic.
fn retry_copy(message: &MessageExt, group: &str) -> Message {
    let sent = &message.message;
    let mut copy = Message { topic: topic::retry(group), ..sent.clone() };
    STRIPPED_PROPERTIES.iter().for_each(|name| drop(copy.properties.remove(name)));
    let level = delay::FIRST_RETRY_LEVEL.saturating_add(message.reconsume_times);
    copy.properties.set(property::DELAY, level.to_string());
    copy.properties.set(property::RETRY_TOPIC, sent.topic.clone());
    if copy.properties.get(property::ORIGIN_MESSAGE_ID).is_none() {
        copy.properties.set(property::ORIGIN_MESSAGE_ID, message.message_id());
    }
    // The offset advances once this send succeeds, so wait for durability even if the original
    // producer did not.
    copy.properties.set(property::WAIT, "true");
    copy
}

#[cfg(test)]
mod tests {
    use message::record::{Fields, View, body_crc};
    use message::{PhysicalOffset, QueueOffset, SysFlag};

    use super::*;

    fn stored(topic: &str, failures: u32, properties: &str) -> MessageExt {
        let host = "127.0.0.1:10911".parse().unwrap();
        let fields = Fields {
            queue_id: 0,
            flag: 7,
            queue_offset: QueueOffset(3),
            physical_offset: PhysicalOffset(64),
            sys_flag: SysFlag(0),
            born_timestamp: 1,
            born_host: host,
            store_timestamp: 2,
            store_host: host,
            reconsume_times: failures,
            prepared_transaction_offset: PhysicalOffset(0),
            body_crc: body_crc(b"body"),
            body: b"body",
            topic,
            properties: &[properties.as_bytes()],
        };
        let record = bytes::Bytes::from(fields.encode());
        View::parse(&record).unwrap().to_ext(&record)
    }

    #[test]
    fn retry_copy_records_its_origin_and_increases_the_delay() {
        let sent = "KEYS\u{1}k\u{2}WAIT\u{1}false\u{2}TRAN_MSG\u{1}true\u{2}UNIQ_KEY\u{1}id";
        let first = retry_copy(&stored("T", 0, sent), "g");
        assert_eq!(
            (first.topic.as_str(), first.flag, &first.body[..]),
            ("%RETRY%g", 7, &b"body"[..])
        );
        let expected = "KEYS\u{1}k\u{2}WAIT\u{1}true\u{2}UNIQ_KEY\u{1}id\u{2}DELAY\u{1}3\u{2}\
                        RETRY_TOPIC\u{1}T\u{2}ORIGIN_MESSAGE_ID\u{1}id";
        assert_eq!(first.properties.encode(), expected);
        let again = "ORIGIN_MESSAGE_ID\u{1}first\u{2}DELAY\u{1}3\u{2}UNIQ_KEY\u{1}id";
        let second = retry_copy(&stored("T", 1, again), "g").properties;
        assert_eq!(
            (second.get("DELAY"), second.get("ORIGIN_MESSAGE_ID")),
            (Some("4"), Some("first"))
        );
    }
}

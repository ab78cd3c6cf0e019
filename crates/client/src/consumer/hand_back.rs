//! Gives messages back that the listener failed on: they come to the group again later, and are dead
//! letters in the end.
//!
//! The broker that has the message does this. One that refuses, because it has lost the message or
//! takes no more, is passed over: the message is sent as a new one to the group's retry topic, as
//! RocketMQ's consumers do.

use message::{Message, MessageExt, MessageQueue, delay, property, topic};
use protocol::body::SubscriptionGroupConfig;
use protocol::header::{ConsumerSendMsgBackRequestHeader, GetSubscriptionGroupConfigRequestHeader};
use protocol::{RemotingCommand, RequestCode};

use super::member::Member;
use crate::config::ProducerConfig;
use crate::error::ClientError;
use crate::producer::{Producer, SendStatus};

/// The producer group that RocketMQ's consumers name for such messages.
const PRODUCER_GROUP: &str = "CLIENT_INNER_PRODUCER";

/// What a message that is sent as a new one does not take along: it is no part of a transaction, and
/// is in no other queue.
const LEFT_OUT: [&str; 3] =
    [property::TRAN_MSG, property::INNER_MULTI_DISPATCH, property::INNER_MULTI_QUEUE_OFFSET];

/// Gives a message back that came from `queue`. Only its success says that the copy is as durable as
/// promised, and that the group may pass the message.
///
/// # Errors
/// Why nobody is known to have a copy.
pub(crate) async fn give(
    member: &Member,
    queue: &MessageQueue,
    message: &MessageExt,
) -> Result<(), String> {
    match ask(member, queue, message).await {
        Ok(()) => Ok(()),
        Err(refused @ ClientError::Refused { .. }) => {
            let offset = message.queue_offset;
            tracing::info!(%queue, %offset, %refused, "a failed message is sent as a new one");
            let sent = send_anew(member, queue, message).await;
            sent.map_err(|error| format!("{refused}; sent as a new one: {error}"))
        }
        // The broker may have it: a copy of our own would come to the group as well.
        Err(error) => Err(error.to_string()),
    }
}

/// Asks the broker of `queue` to take a message back.
async fn ask(
    member: &Member,
    queue: &MessageQueue,
    message: &MessageExt,
) -> Result<(), ClientError> {
    let client = &member.client;
    let header = ConsumerSendMsgBackRequestHeader {
        offset: message.physical_offset.0 as i64,
        group: member.config.group.clone(),
        // The broker knows how often it failed, and when it is due again.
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
    client.0.link.ask(&address, request).await?;
    Ok(())
}

/// Makes a message a dead letter that was tried again `retries_max` times.
///
/// # Errors
/// Why nobody is known to have it.
pub(crate) async fn send_dead_letter(
    member: &Member,
    message: &MessageExt,
    retries_max: u32,
) -> Result<(), String> {
    let mut copy = copy_of(message, &member.config.group);
    copy.properties.remove(property::DELAY);
    // A message to the retry topic that has failed so often goes to the dead letters instead.
    let failures = message.reconsume_times.max(retries_max);
    send(member, message, copy, failures, Some(retries_max)).await
}

/// Sends a message to the group's retry topic, on whatever broker takes it.
async fn send_anew(
    member: &Member,
    queue: &MessageQueue,
    message: &MessageExt,
) -> Result<(), String> {
    let failures = message.reconsume_times.saturating_add(1);
    let copy = copy_of(message, &member.config.group);
    // A send is a dead letter once its count reaches the limit, and this count includes the retry to come.
    let limit = retries_max(member, queue).await.map(|retries| retries.saturating_add(1));
    send(member, message, copy, failures, limit).await
}

/// The member's own limit, or its group's at the broker of `queue`. `None` where that does not say.
async fn retries_max(member: &Member, queue: &MessageQueue) -> Option<u32> {
    if member.config.retries_max.is_some() {
        return member.config.retries_max;
    }
    let header = GetSubscriptionGroupConfigRequestHeader { group: member.config.group.clone() };
    let request = RemotingCommand::request(RequestCode::GET_SUBSCRIPTIONGROUP_CONFIG, &header);
    let address = member.client.address_of(queue).await.ok()?;
    let answer = member.client.0.link.ask(&address, request).await.ok()?;
    let limit = SubscriptionGroupConfig::decode(&answer.body).ok()?.retry_max_times;
    // A negative number stands for the default.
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
        return Err(format!("its body could not be decompressed ({compression:?})"));
    }
    // What a broker has given it may take again, whatever a producer's own limits are.
    let config = ProducerConfig {
        body_size_max: usize::MAX,
        empty_bodies: true,
        ..ProducerConfig::default()
    };
    let producer = Producer::unannounced(&member.client, PRODUCER_GROUP, config);
    let sent = producer.send_retry(copy, failures, retries_max).await;
    match sent.map_err(|error| error.to_string())?.status {
        SendStatus::FlushDiskTimeout => Err("it is stored, but not yet on the disk".to_owned()),
        _ => Ok(()),
    }
}

/// What is sent to the retry topic in place of a message.
fn copy_of(message: &MessageExt, group: &str) -> Message {
    let sent = &message.message;
    let mut copy = Message { topic: topic::retry(group), ..sent.clone() };
    LEFT_OUT.iter().for_each(|name| drop(copy.properties.remove(name)));
    let level = delay::FIRST_RETRY_LEVEL.saturating_add(message.reconsume_times);
    copy.properties.set(property::DELAY, level.to_string());
    copy.properties.set(property::RETRY_TOPIC, sent.topic.clone());
    if copy.properties.get(property::ORIGIN_MESSAGE_ID).is_none() {
        copy.properties.set(property::ORIGIN_MESSAGE_ID, message.message_id());
    }
    // The group passes the message once the copy is durable, whatever its first sender waited for.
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
    fn a_copy_says_what_it_is_a_copy_of_and_waits_longer_each_time() {
        let sent = "KEYS\u{1}k\u{2}WAIT\u{1}false\u{2}TRAN_MSG\u{1}true\u{2}UNIQ_KEY\u{1}id";
        let first = copy_of(&stored("T", 0, sent), "g");
        assert_eq!(
            (first.topic.as_str(), first.flag, &first.body[..]),
            ("%RETRY%g", 7, &b"body"[..])
        );
        let expected = "KEYS\u{1}k\u{2}WAIT\u{1}true\u{2}UNIQ_KEY\u{1}id\u{2}DELAY\u{1}3\u{2}\
                        RETRY_TOPIC\u{1}T\u{2}ORIGIN_MESSAGE_ID\u{1}id";
        assert_eq!(first.properties.encode(), expected);
        let again = "ORIGIN_MESSAGE_ID\u{1}first\u{2}DELAY\u{1}3\u{2}UNIQ_KEY\u{1}id";
        let second = copy_of(&stored("T", 1, again), "g").properties;
        assert_eq!(
            (second.get("DELAY"), second.get("ORIGIN_MESSAGE_ID")),
            (Some("4"), Some("first"))
        );
    }
}

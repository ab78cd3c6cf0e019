//! Admission checks for sends. This module performs no I/O.
//!
//! The order of the checks and their response codes match RocketMQ (protocol.md §2.3), so that
//! clients react in the same way. A message with contradictory transaction markers is rejected,
//! because storing it as an ordinary message would deliver it immediately.

use message::{SysFlag, TransactionType, permission, property, topic};
use protocol::ResponseCode;
use protocol::body::TopicConfig;

use crate::base::properties::SendOptions;
use crate::base::{BrokerConfig, Refusal};

/// The suffix that RocketMQ appends to some remarks.
pub(crate) const SEE_FAQ: &str = "\nSee http://rocketmq.apache.org/docs/faq/ for further details.";

/// The maximum size of a message's body and properties, or of the records of a pull. The rest of a
/// frame is for the headers, and for the properties that a retry adds.
pub(crate) const DELIVERABLE_LEN_MAX: usize = protocol::frame::FRAME_SIZE_MAX - (4 << 10);

/// Checks that the topic name is valid and that producers may send to it.
pub(crate) fn check_name(name: &str) -> Result<(), Refusal> {
    topic::validate(name).map_err(Refusal::invalid)?;
    if topic::is_closed_to_producers(name) {
        let remark = format!("Sending message to topic[{name}] is forbidden.");
        return Err(Refusal::new(ResponseCode::NO_PERMISSION, remark));
    }
    Ok(())
}

/// Checks that a producer may write to the topic.
///
/// Removing the write permission from a broker or topic drains it: the route changes, and producers
/// switch to other brokers within 30 s. Their sends are accepted until then, because a rejection
/// would surface as an error in the application. Only ordered topics are rejected immediately,
/// because their messages would be appended to a queue that consumers have already left.
pub(crate) fn check_permission(config: &BrokerConfig, topic: &TopicConfig) -> Result<(), Refusal> {
    if !permission::is_writable(config.permission) && topic.order {
        let remark = format!("the broker[{}] sending message is forbidden", config.name);
        return Err(Refusal::new(ResponseCode::NO_PERMISSION, remark));
    }
    Ok(())
}

/// Checks that the broker may write to the topic on behalf of a consumer that sends a message back.
/// A rejection is harmless here, because the consumer keeps the message and retries.
pub(crate) fn check_writable(config: &BrokerConfig, topic: &TopicConfig) -> Result<(), Refusal> {
    let refused = |remark| Err(Refusal::new(ResponseCode::NO_PERMISSION, remark));
    if !permission::is_writable(config.permission) {
        return refused(format!("the broker[{}] sending message is forbidden", config.name));
    }
    if !permission::is_writable(topic.perm) {
        return refused(format!("the topic[{}] sending message is forbidden", topic.topic_name));
    }
    Ok(())
}

/// Validates the requested queue ID. Returns `None` if the producer lets the broker choose the
/// queue.
pub(crate) fn check_queue(topic: &TopicConfig, queue_id: i32) -> Result<Option<u32>, Refusal> {
    let Ok(queue_id) = u32::try_from(queue_id) else { return Ok(None) };
    if queue_id < queue_nums(topic) {
        return Ok(Some(queue_id));
    }
    let remark = format!(
        "request queueId[{queue_id}] is illegal, topic {} has {} write queues and {} read queues",
        topic.topic_name, topic.write_queue_nums, topic.read_queue_nums
    );
    Err(Refusal::invalid(remark))
}

/// Returns the number of queues that a producer may address. As in RocketMQ, read-only queues are
/// included.
pub(crate) fn queue_nums(topic: &TopicConfig) -> u32 {
    topic.write_queue_nums.max(topic.read_queue_nums)
}

/// Returns the error for a send to a topic that does not exist.
pub(crate) fn unknown_topic(name: &str) -> Refusal {
    let remark = format!("topic[{name}] not exist, apply first please!{SEE_FAQ}");
    Refusal::new(ResponseCode::TOPIC_NOT_EXIST, remark)
}

/// Checks the body and the properties against their size limits.
pub(crate) fn check_size(
    config: &BrokerConfig,
    body_len: usize,
    properties_len: usize,
) -> Result<(), Refusal> {
    let body_len_max = config.body_size_max.min(DELIVERABLE_LEN_MAX.saturating_sub(properties_len));
    if body_len <= body_len_max && properties_len <= property::LEN_MAX {
        return Ok(());
    }
    let remark = format!(
        "the message is illegal, maybe msg body or properties length not matched. msg body length \
         limit {}, msg properties length limit 32k (they have {body_len} and {properties_len})",
        body_len_max
    );
    Err(Refusal::new(ResponseCode::MESSAGE_ILLEGAL, remark))
}

/// Checks that the transaction type in `sys_flag` is consistent with the message's properties.
pub(crate) fn check_kind(options: SendOptions, sys_flag: i32) -> Result<(), Refusal> {
    let is_consistent = match SysFlag(sys_flag as u32).transaction() {
        TransactionType::None => true,
        TransactionType::Prepared => options.transactional,
        TransactionType::Commit | TransactionType::Rollback => false,
    };
    if is_consistent {
        return Ok(());
    }
    let remark = "the transaction type in sysFlag is invalid for this send; a half message needs \
         TRAN_MSG=true and flag 4, and is committed or rolled back with END_TRANSACTION";
    Err(Refusal::new(ResponseCode::MESSAGE_ILLEGAL, remark))
}

#[cfg(test)]
mod tests {
    use store::StoreConfig;

    use state::topics::plain;

    use super::*;

    fn config() -> BrokerConfig {
        BrokerConfig::new("b", StoreConfig::default())
    }

    fn code<T>(result: Result<T, Refusal>) -> Option<ResponseCode> {
        result.err().map(|refusal| refusal.code)
    }

    #[test]
    fn rejects_invalid_and_internal_topic_names() {
        assert_eq!(code(check_name("T")), None);
        assert_eq!(code(check_name("")), Some(ResponseCode::SYSTEM_ERROR));
        assert_eq!(code(check_name("a/b")), Some(ResponseCode::SYSTEM_ERROR));
        assert_eq!(code(check_name(topic::SCHEDULE)), Some(ResponseCode::NO_PERMISSION));
    }

    #[test]
    fn read_only_broker_rejects_only_ordered_topics() {
        let ordered = |perm| TopicConfig { order: true, ..plain("T", 4, perm) };
        let read_only = BrokerConfig { permission: 4, ..config() };
        for topic in [plain("T", 4, 6), plain("T", 4, 4), ordered(6), ordered(4)] {
            assert_eq!(code(check_permission(&config(), &topic)), None);
        }
        assert_eq!(code(check_permission(&read_only, &plain("T", 4, 6))), None);
        let forbidden = Some(ResponseCode::NO_PERMISSION);
        assert_eq!(code(check_permission(&read_only, &ordered(6))), forbidden);
        assert_eq!(code(check_writable(&config(), &plain("T", 4, 6))), None);
        assert_eq!(code(check_writable(&config(), &plain("T", 4, 4))), forbidden);
        assert_eq!(code(check_writable(&read_only, &plain("T", 4, 6))), forbidden);
    }

    #[test]
    fn rejects_out_of_range_queue_and_lets_broker_choose_for_negative_id() {
        let topic = plain("T", 4, 6);
        assert_eq!(check_queue(&topic, 3), Ok(Some(3)));
        assert_eq!(check_queue(&topic, -1), Ok(None));
        assert_eq!(code(check_queue(&topic, 4)), Some(ResponseCode::SYSTEM_ERROR));
    }

    #[test]
    fn size_limits_are_exact() {
        let illegal = Some(ResponseCode::MESSAGE_ILLEGAL);
        assert_eq!(code(check_size(&config(), 4 << 20, 32_767)), None);
        assert_eq!(code(check_size(&config(), (4 << 20) + 1, 0)), illegal);
        assert_eq!(code(check_size(&config(), 0, 32_768)), illegal);
    }

    #[test]
    fn rejects_inconsistent_transaction_flags() {
        let illegal = Some(ResponseCode::MESSAGE_ILLEGAL);
        let ordinary = SendOptions { no_wait: true, ..SendOptions::default() };
        assert_eq!(code(check_kind(ordinary, 0x301)), None);
        assert_eq!(code(check_kind(SendOptions { delayed: true, ..ordinary }, 0)), None);
        assert_eq!(code(check_kind(SendOptions { transactional: true, ..ordinary }, 4)), None);
        assert_eq!(code(check_kind(SendOptions { transactional: true, ..ordinary }, 8)), illegal);
        for prepared_or_later in [0x4, 0x8, 0xC] {
            assert_eq!(code(check_kind(ordinary, prepared_or_later)), illegal);
        }
    }
}

//! Relates a stored record to the message that its producer sent. Performs no I/O.

use message::{MessageExt, property, topic};

/// Returns true for the record in which a message waits until it is due or committed.
pub fn is_staged(record: &MessageExt) -> bool {
    topic::STAGING.contains(&record.message.topic.as_str())
}

/// Returns true for the record in which a message or a retry waits until it is due.
pub fn is_delayed(record: &MessageExt) -> bool {
    [topic::SCHEDULE, topic::TIMER].contains(&record.message.topic.as_str())
}

/// Returns the topic to which a delayed or half message will be delivered, or else its own topic.
pub fn destination(record: &MessageExt) -> &str {
    let real_topic = record.message.properties.get(property::REAL_TOPIC);
    real_topic.filter(|_| is_staged(record)).unwrap_or(&record.message.topic)
}

/// Returns the topic to which the producer sent a message, even for a retry or a dead letter.
pub fn original_topic(record: &MessageExt) -> &str {
    let destination = destination(record);
    let properties = &record.message.properties;
    let origin =
        properties.get(property::DLQ_ORIGIN_TOPIC).or(properties.get(property::RETRY_TOPIC));
    origin.filter(|_| is_group_topic(destination)).unwrap_or(destination)
}

/// Returns true for a retry topic or a dead-letter topic.
pub(super) fn is_group_topic(name: &str) -> bool {
    topic::is_retry(name) || topic::is_dead_letter(name)
}

/// Returns the due time of a timer record. A record with a delay level does not contain its due time.
pub(super) fn timer_due_ms(record: &MessageExt) -> Option<u64> {
    let due = record.message.properties.get(property::TIMER_OUT_MS);
    due.filter(|_| record.message.topic == topic::TIMER)?.parse().ok()
}

/// Returns true if both records belong to the same message.
pub(super) fn is_same_message(left: &MessageExt, right: &MessageExt) -> bool {
    let id = left.message.unique_key();
    id == right.message.unique_key()
        && (id.is_some() || left.born_timestamp == right.born_timestamp)
        && original_topic(left) == original_topic(right)
}

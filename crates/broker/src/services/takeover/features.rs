//! Detects unsupported RocketMQ features in a broker's topic table and settings.

use protocol::body::TopicConfigSerializeWrapper;
use store::rocketmq::Unsupported;

/// The topic attributes that change how messages are stored, each with its value and feature name.
const ATTRIBUTES: [(&str, &str, &str); 2] = [
    ("queue.type", "BatchCQ", "batch queues (queue.type=BatchCQ)"),
    ("cleanup.policy", "COMPACTION", "compaction (cleanup.policy=COMPACTION)"),
];
/// The feature name of DLedger.
pub(super) const DLEDGER: &str = "DLedger";
/// The feature name of RocketMQ 5's controller mode.
pub(super) const CONTROLLER_MODE: &str = "controller mode";
/// The switches with which a master's log is incomplete or has another format or protocol.
const SWITCHES: [(&str, &str); 4] = [
    ("enableDLegerCommitLog", DLEDGER),
    ("enableControllerMode", CONTROLLER_MODE),
    ("enableLmq", "light message queues"),
    ("popConsumerKVServiceEnable", "RocksDB POP state"),
];

/// Returns the first topic whose messages hotfire would misread.
pub(super) fn in_topics(topics: &TopicConfigSerializeWrapper) -> Option<Unsupported> {
    topics.topic_config_table.iter().find_map(|(name, topic)| {
        let (.., feature) = ATTRIBUTES.iter().find(|(key, value, _)| {
            topic.attributes.get(*key).is_some_and(|set| set.eq_ignore_ascii_case(value))
        })?;
        Some(Unsupported::new(feature, format!("topic {name}")))
    })
}

/// Detects static topics in JSON that contains RocketMQ's queue mappings. Only the mapping of a
/// static topic has the key `hostedQueues`.
pub(super) fn in_queue_mappings(json: &[u8]) -> Option<Unsupported> {
    memchr::memmem::find(json, b"\"hostedQueues\":").map(|_| {
        Unsupported::new("static topics (logical queues)", "see topicQueueMapping.json".into())
    })
}

/// Returns the first unsupported feature in a broker's settings, given as `key=value` lines.
pub(super) fn in_settings(settings: &str) -> Option<Unsupported> {
    settings.lines().find_map(|line| {
        let (key, value) = line.split_once('=').map(|(key, value)| (key.trim(), value.trim()))?;
        let feature = match key {
            "messageStorePlugIn" if value.contains("Tiered") => "tiered storage",
            _ if value.eq_ignore_ascii_case("true") => {
                SWITCHES.iter().find(|(switch, _)| *switch == key)?.1
            }
            _ => return None,
        };
        Some(Unsupported::new(feature, format!("{key}={value}")))
    })
}

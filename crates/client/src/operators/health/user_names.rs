//! Distinguishes the topics and consumer groups that users create from those that brokers create.

use std::collections::{BTreeMap, BTreeSet};

use message::{group, permission, topic};
use protocol::body::TopicConfig;

use crate::operators::admin::Master;

/// The system topics that RocketMQ 5.4 has added. A tool that changes a broker uses that broker's own list.
const ROCKSDB_TOPICS: [&str; 2] =
    ["RMQ_SYS_ROCKSDB_TRANS_HALF_TOPIC", "RMQ_SYS_ROCKSDB_TRANS_OP_HALF_TOPIC"];

/// Returns true unless `name` is a system, reply, retry or dead-letter topic.
pub fn is_user_topic(name: &str, masters: &[Master]) -> bool {
    // Each broker has one system topic named after the broker and one named after its cluster.
    let is_named_after = |master: &Master| master.name == name || master.cluster == name;
    !(topic::is_system(name)
        || ROCKSDB_TOPICS.contains(&name)
        || topic::is_retry(name)
        || topic::is_dead_letter(name)
        || name.ends_with(topic::REPLY_SUFFIX)
        || masters.iter().any(is_named_after))
}

/// Returns true if a broker reserves the topic `name`, according to its own list of `system_topics`.
/// A custom trace topic is listed there, but clients need it on every broker, like a user topic.
pub(crate) fn is_reserved_topic(
    name: &str,
    system_topics: &BTreeSet<String>,
    settings: &BTreeMap<String, String>,
) -> bool {
    system_topics.contains(name) && !is_trace_topic(name, settings)
}

/// Returns true unless `name` is a system group or a group that every broker predefines.
pub fn is_user_group(name: &str) -> bool {
    !group::is_system(name) && !group::BUILT_IN.contains(&name)
}

/// Returns true if a broker with these `settings` stores its clients' traces in the topic `name`.
pub(crate) fn is_trace_topic(name: &str, settings: &BTreeMap<String, String>) -> bool {
    let is_enabled =
        settings.get("traceTopicEnable").is_some_and(|value| value.eq_ignore_ascii_case("true"));
    name == topic::TRACE
        || is_enabled && settings.get("msgTraceTopicName").is_some_and(|trace| trace == name)
}

/// Returns true for a user topic whose permissions RocketMQ lets an administrator change.
pub(crate) fn is_adjustable_topic(
    name: &str,
    settings: &BTreeMap<String, String>,
    masters: &[Master],
) -> bool {
    is_user_topic(name, masters) && !is_trace_topic(name, settings)
}

/// Returns true if a broker has adjustable topics, and none of them accepts sends. RocketMQ has no
/// decommission state, so this is the only evidence that its decommission has begun.
pub(crate) fn is_read_only(
    topics: &BTreeMap<String, TopicConfig>,
    system_topics: &BTreeSet<String>,
    settings: &BTreeMap<String, String>,
    masters: &[Master],
) -> bool {
    let adjustable = topics.iter().filter(|(name, _)| {
        is_adjustable_topic(name, settings, masters) && !system_topics.contains(*name)
    });
    let permissions = adjustable.map(|(_, config)| config.perm).reduce(|all, one| all | one);
    permissions.is_some_and(|bits| bits & permission::WRITE == 0)
}

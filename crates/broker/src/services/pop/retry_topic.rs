//! The POP retry topic, `%RETRY%GROUP_TOPIC`, which contains the dead letters that an operator has
//! retried, and transferred messages. A group that pops `TOPIC` also receives the messages of this topic.
//!
//! The name is RocketMQ's, because clients derive it from a receipt handle when they acknowledge a
//! message. It is ambiguous if a group or topic name contains `_`.

use message::{property, topic};
use protocol::body::SubscriptionData;

use crate::base::Refusal;
use crate::services::metadata::Tables;
use crate::services::subscription::Filter;

/// The IDs of the queues in a POP retry topic.
pub(crate) const QUEUES: [u32; 1] = [0];

/// Returns the name of the group's POP retry topic for `origin`. Returns `None` if that topic does
/// not exist or belongs to a group called `GROUP_TOPIC`.
pub(crate) fn find(tables: &Tables, group: &str, origin: &str) -> Option<String> {
    let name = topic::pop_retry(group, origin);
    (tables.topic(&name).is_some() && !tables.is_retry_topic_of_a_group(&name)).then_some(name)
}

/// Returns true if the group's POP retry topic for `origin` exists or can be created.
pub(crate) fn is_available(tables: &Tables, group: &str, origin: &str) -> bool {
    let name = topic::pop_retry(group, origin);
    topic::validate(&name).is_ok() && !tables.is_retry_topic_of_a_group(&name)
}

/// Returns the POP retry topics of all groups for `origin`, except for those that another group
/// shares for another topic.
pub(crate) fn find_exclusive(tables: &Tables, origin: &str) -> Vec<String> {
    let is_shared = |name: &str| {
        let pair = name.strip_prefix(topic::RETRY_PREFIX).unwrap_or(name);
        let mut splits = pair.match_indices('_').map(|(at, _)| (&pair[..at], &pair[at + 1..]));
        splits.any(|(group, other)| {
            other != origin && tables.group(group).is_some() && tables.topic(other).is_some()
        })
    };
    let groups = tables.state().groups.names();
    groups
        .iter()
        .filter_map(|group| find(tables, group, origin))
        .filter(|name| !is_shared(name))
        .collect()
}

/// Returns a filter that skips the messages of other topics. For example, group `a` in topic `b_c`
/// shares its retry topic with group `a_b` in topic `c`.
pub(crate) fn filter(origin: &str) -> Result<Filter, Refusal> {
    let (name, origin) = (property::RETRY_TOPIC, origin.replace('\'', "''"));
    Filter::parse(Some(SubscriptionData::SQL92), &format!("{name} IS NULL OR {name} = '{origin}'"))
}

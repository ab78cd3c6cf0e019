//! Finds the consumers of a group that may receive a retry.

use message::record::View;
use message::{property, topic};

use crate::base::properties::text_of;
use crate::services::clients::group_members::GroupMembers;
use crate::services::consume::filtered_read::matches;
use crate::services::subscription::Filter;

/// Returns the topic to which a message was sent.
pub(super) fn origin_of<'a>(view: &View<'a>) -> &'a str {
    let named = text_of(view, property::RETRY_TOPIC).filter(|_| topic::is_retry(view.topic));
    named.unwrap_or(view.topic)
}

/// Returns the filter for `origin` of the consumer on a connection.
pub(super) fn filter_of<'a>(
    members: &'a GroupMembers,
    connection: u64,
    origin: &str,
) -> Option<&'a Filter> {
    members.topics.get(origin)?.on(connection)?.filter.as_ref()
}

/// Returns true if the consumer on a connection subscribes to the message.
pub(super) fn accepts(members: &GroupMembers, connection: u64, view: &View<'_>) -> bool {
    filter_of(members, connection, origin_of(view)).is_some_and(|filter| matches(filter, view))
}

/// Returns true if the consumer on a connection subscribes only to other topics than `origin`.
///
/// Dead letters and another group's retries keep their original topic when they fail again, so their
/// consumers receive the retries of every topic.
pub(super) fn has_other_topics(members: &GroupMembers, connection: u64, origin: &str) -> bool {
    members.all().get(&connection).is_some_and(|member| {
        !member.versions.contains_key(origin)
            && member.versions.keys().any(|name| !topic::is_retry(name))
            && !member.versions.keys().any(|name| topic::is_dead_letter(name))
            && member.versions.keys().filter(|name| topic::is_retry(name)).count() <= 1
    })
}

/// Returns the connection of the consumer that last pulled the first retry queue, unless it has left.
pub(super) fn retry_owner(members: &GroupMembers, group: &str) -> Option<u64> {
    let pull = members.topics.get(&topic::retry(group))?.pulls.get(&0)?;
    members.all().contains_key(&pull.connection).then_some(pull.connection)
}

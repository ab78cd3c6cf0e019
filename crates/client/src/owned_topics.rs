//! Finds the retry and dead-letter topics that are deleted with a consumer group.

use std::collections::BTreeSet;

use message::topic;

/// Returns the topics in `topics` that belong only to `group`. `groups` contains all group names.
///
/// The POP retry topic of group `a` for topic `b` has the same name as the retry topic of group
/// `a_b`. A topic that another group could own is not returned.
pub fn owned_topics<'a>(
    group: &str,
    groups: &BTreeSet<String>,
    topics: &'a BTreeSet<String>,
) -> Vec<&'a String> {
    let owns = |group: &str, name: &str| {
        name.strip_prefix(topic::RETRY_PREFIX) == Some(group)
            || name.strip_prefix(topic::DLQ_PREFIX) == Some(group)
            || topic::pop_retry_origin(name, group).is_some_and(|origin| topics.contains(origin))
    };
    let is_shared = |name: &str| groups.iter().any(|other| other != group && owns(other, name));
    topics.iter().filter(|name| owns(group, name) && !is_shared(name)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_of_similarly_named_groups_are_kept() {
        let set = |names: &str| names.split(' ').map(str::to_owned).collect::<BTreeSet<_>>();
        let topics = set("T U %DLQ%a %DLQ%ab %RETRY%a %RETRY%a_T %RETRY%a_U %RETRY%a_V");
        let owned = owned_topics("a", &set("a ab a_U"), &topics);
        assert_eq!(owned, ["%DLQ%a", "%RETRY%a", "%RETRY%a_T"]);
    }
}

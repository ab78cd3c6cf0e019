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
    let is_other = |name: &str| name != group && groups.contains(name);
    let is_shared = |name: &str| {
        let pair = name.strip_prefix(topic::RETRY_PREFIX).unwrap_or(name);
        let mut splits = pair.match_indices('_').map(|(at, _)| (&pair[..at], &pair[at + 1..]));
        is_other(pair) || splits.any(|(owner, origin)| is_other(owner) && topics.contains(origin))
    };
    // Lookups instead of scans keep the deletion of many groups linear.
    let popped = topics
        .range(topic::pop_retry(group, "")..)
        .map_while(|name| Some((name, topic::pop_retry_origin(name, group)?)))
        .filter(|(_, origin)| topics.contains(*origin))
        .map(|(name, _)| name);
    let retries = topics.get(&topic::retry(group)).into_iter().chain(popped);
    let dead_letters = topics.get(&topic::dead_letter(group));
    dead_letters.into_iter().chain(retries.filter(|name| !is_shared(name.as_str()))).collect()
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

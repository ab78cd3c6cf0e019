//! Finds the definitions that hotfire would reject, so that a command stops before its first change.

use protocol::attributes::{check_group, check_topic};
use protocol::body::{SubscriptionGroupConfig, TopicConfig};

use super::error::ScalingError;

/// Fails if hotfire lacks an attribute of one of the `topics` or `groups`.
pub(super) fn check<'a>(
    topics: impl IntoIterator<Item = &'a TopicConfig>,
    groups: impl IntoIterator<Item = &'a SubscriptionGroupConfig>,
) -> Result<(), ScalingError> {
    let mut causes = Vec::new();
    for topic in topics {
        let mut attributes = topic.attributes.iter();
        let cause = attributes.find_map(|(name, value)| check_topic(name, value).err());
        causes.extend(cause.map(|cause| format!("topic {}: {cause}", topic.topic_name)));
    }
    for group in groups {
        let cause = group_defect(group);
        causes.extend(cause.map(|cause| format!("group {}: {cause}", group.group_name)));
    }
    if causes.is_empty() { Ok(()) } else { Err(ScalingError::Unsupported(causes)) }
}

/// Returns the reason why hotfire would reject the group.
pub(super) fn group_defect(group: &SubscriptionGroupConfig) -> Option<String> {
    let attributes = group.attributes.iter();
    attributes
        .filter(|(name, _)| *name != SubscriptionGroupConfig::RETRY_POLICY_KEY)
        .find_map(|(name, value)| check_group(name.trim_start_matches('+'), value).err())
}

//! The effects of a step that need a confirmation.

use std::fmt;
use std::ops::Range;

use text::grouped;

/// Something that a step removes. A count is `None` if the broker failed to report it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Loss {
    /// This many stored messages of a topic, and its delayed and uncommitted messages.
    Messages(Option<u64>),
    /// This many unconsumed or tiered messages, which are older than the new retention.
    Retention(Option<u64>),
    /// Queues with a backlog.
    Queues {
        /// The IDs of the removed queues.
        removed: Range<u32>,
        /// The unconsumed messages of each group. The name is `None` if the topic has no group.
        backlogs: Option<Vec<(Option<String>, u64)>>,
    },
    /// The committed offsets of a consumer group.
    Offsets,
    /// An account's actions on a resource, as `RESOURCE=ACTIONS`.
    Permission(String),
    /// An account's rule that denies actions.
    Denial(String),
    /// An account's status as an administrator.
    Administrator,
    /// All access of an account, which is deleted or disabled.
    Access,
    /// An account's current secret key.
    Secret,
    /// A limit of a quota, as `NAME=VALUE`.
    Limit(String),
}

/// Completes the sentence "This will ...".
impl fmt::Display for Loss {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = |count: &Option<u64>| count.map_or("an unknown number of".to_owned(), grouped);
        match self {
            Self::Messages(Some(1)) => {
                to.write_str("delete 1 stored message and all delayed and uncommitted messages")
            }
            Self::Messages(count) => write!(
                to,
                "delete {} stored messages and all delayed and uncommitted messages",
                number(count)
            ),
            Self::Retention(Some(1)) => to.write_str("delete 1 unconsumed or tiered message"),
            Self::Retention(count) => {
                write!(to, "delete {} unconsumed or tiered messages", number(count))
            }
            Self::Queues { backlogs: None, .. } => {
                to.write_str("remove queues with an unknown number of unconsumed messages")
            }
            Self::Queues { backlogs: Some(backlogs), .. } => {
                let counts = Vec::from_iter(backlogs.iter().map(|(group, count)| {
                    let group = group.as_deref().unwrap_or("future groups");
                    format!("{} for {group}", grouped(*count))
                }));
                write!(to, "remove queues that contain unconsumed messages ({})", counts.join(", "))
            }
            Self::Offsets => to.write_str("delete the committed offsets"),
            Self::Permission(rule) => write!(to, "revoke {rule}"),
            Self::Denial(rule) => write!(to, "remove the denial {rule}"),
            Self::Administrator => to.write_str("revoke the administrator status"),
            Self::Access => to.write_str("revoke all access"),
            Self::Secret => to.write_str("replace the secret key that clients use"),
            Self::Limit(limit) => write!(to, "remove the limit {limit}"),
        }
    }
}

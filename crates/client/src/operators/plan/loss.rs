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
    /// This many consumed messages, which are older than the new retention.
    History(Option<u64>),
    /// The assignment of a FIFO topic's keys to its queues.
    MovedKeys,
    /// The ordered delivery of a topic or a consumer group.
    Ordering,
    /// This many messages in removed queues, which the topic's own retention still covers.
    RetainedMessages(Option<u64>),
}

/// A class of losses that an operator can confirm in advance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum LossKind {
    /// The messages of a deleted or purged topic, or of removed queues.
    Messages,
    /// The messages that a shorter retention deletes.
    Retention,
    /// The offsets of a deleted consumer group.
    Offsets,
    /// The order of messages.
    Order,
    /// A deleted or disabled account.
    Accounts,
    /// A permission, a denial or the administrator status.
    Rules,
    /// A replaced secret key.
    Keys,
    /// A limit of a quota.
    Limits,
}

impl LossKind {
    /// All kinds.
    pub const ALL: &'static [Self] = &[
        Self::Messages,
        Self::Retention,
        Self::Offsets,
        Self::Order,
        Self::Accounts,
        Self::Rules,
        Self::Keys,
        Self::Limits,
    ];

    /// Returns the name in lower case.
    pub fn name(self) -> &'static str {
        match self {
            Self::Messages => "messages",
            Self::Retention => "retention",
            Self::Offsets => "offsets",
            Self::Order => "order",
            Self::Accounts => "accounts",
            Self::Rules => "rules",
            Self::Keys => "keys",
            Self::Limits => "limits",
        }
    }
}

impl Loss {
    /// Returns the class of this loss.
    pub fn kind(&self) -> LossKind {
        match self {
            Self::Messages(_) | Self::Queues { .. } | Self::RetainedMessages(_) => {
                LossKind::Messages
            }
            Self::Retention(_) | Self::History(_) => LossKind::Retention,
            Self::Offsets => LossKind::Offsets,
            Self::MovedKeys | Self::Ordering => LossKind::Order,
            Self::Access => LossKind::Accounts,
            Self::Permission(_) | Self::Denial(_) | Self::Administrator => LossKind::Rules,
            Self::Secret => LossKind::Keys,
            Self::Limit(_) => LossKind::Limits,
        }
    }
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
            Self::RetainedMessages(count) => {
                let noun = if *count == Some(1) { "message" } else { "messages" };
                let count = number(count);
                write!(to, "remove queues with {count} {noun} within the topic's own retention")
            }
            Self::Offsets => to.write_str("delete the committed offsets"),
            Self::Permission(rule) => write!(to, "revoke {rule}"),
            Self::Denial(rule) => write!(to, "remove the denial {rule}"),
            Self::Administrator => to.write_str("revoke the administrator status"),
            Self::Access => to.write_str("revoke all access"),
            Self::Secret => to.write_str("replace the secret key that clients use"),
            Self::Limit(limit) => write!(to, "remove the limit {limit}"),
            Self::History(Some(1)) => to.write_str("delete 1 consumed message"),
            Self::History(count) => write!(to, "delete {} consumed messages", number(count)),
            Self::MovedKeys => to.write_str(
                "move keys to other queues, so that new messages can overtake unconsumed messages",
            ),
            Self::Ordering => to.write_str("stop enforcing the order of messages"),
        }
    }
}

//! The group setting for consumers whose filters differ.

use crate::body::subscription_group::SubscriptionGroupConfig;

/// The treatment of a message that only another consumer of the reader's group subscribes to.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum OnMismatch {
    /// Transfers the message to that consumer. Ordered and pull consumers skip it, and the broker reports that.
    #[default]
    Keep,
    /// Like `Keep`, but ordered and pull consumers stop before the message.
    Wait,
    /// Skips the message, as RocketMQ does.
    Skip,
}

impl OnMismatch {
    /// The name of the group attribute.
    pub const KEY: &str = "subscription.mismatch";
    /// Marks a CONSUME_MESSAGE_DIRECTLY request that delivers a foreign message.
    pub const DIRECT_FIELD: &str = "foreign";
    /// The field of such a request that identifies the latest reset of the group's retry topic.
    pub const RESET_FIELD: &str = "resetPosition";
    /// All values.
    pub const ALL: &[Self] = &[Self::Keep, Self::Wait, Self::Skip];

    /// Returns `keep`, `wait` or `skip`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Keep => "keep",
            Self::Wait => "wait",
            Self::Skip => "skip",
        }
    }

    /// Returns the value with this [name](Self::name).
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|value| value.name() == name)
    }

    /// Returns the setting of a group.
    pub fn of(group: &SubscriptionGroupConfig) -> Self {
        group.attributes.get(Self::KEY).and_then(|name| Self::from_name(name)).unwrap_or_default()
    }
}

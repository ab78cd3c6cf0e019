//! The consequences of a change for a replica's store and its own data.

use crate::table::{QueueKey, Scope};

/// The effects of one change, in order.
pub type Effects<'a> = Vec<Effect<'a>>;

/// An event to which a replica must react outside the state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect<'a> {
    /// The topic was created, updated or removed.
    TopicChanged(&'a str),
    /// The store must delete the topic's messages before its queue starts.
    MessagesDeleted(&'a str),
    /// The topic was deleted.
    TopicDeleted(&'a str),
    /// The group was deleted.
    GroupDeleted(&'a str),
    /// This offset was committed.
    Committed(QueueKey, i64),
    /// A reset to this offset is pending.
    ResetStarted(QueueKey, i64),
    /// The queue no longer has a pending reset.
    ResetEnded(QueueKey),
    /// These offsets were deleted.
    OffsetsDeleted(Scope<'a>),
}

//! The changes and reads of replicated broker state, as the history records them.

/// One item of a broker's state that has a single value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StateKey {
    /// A topic. Its value is 1 if it exists.
    Topic(String),
    /// A group's committed offset in the only queue that the group consumes.
    Offset(String),
    /// The popped message with this body. Its value is 1 once it has been acknowledged, so a
    /// delivery is a read without a value.
    PopAck(String),
    /// Any other item, such as a setting, a request mode or a lease. The string describes it.
    Other(String),
}

/// An operation on a broker's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StateOp {
    /// A client is about to send a change. Its outcome is unknown until [`StateOp::Written`].
    Writing(StateKey, Option<u64>),
    /// The broker acknowledged the last change of this key. The outcome of a concurrent change
    /// that was recorded earlier remains unknown.
    Written(StateKey),
    /// The leader returned this value.
    Read(StateKey, Option<u64>),
    /// The broker granted or renewed a lock.
    Locked {
        /// The group, which locks only one queue.
        group: String,
        /// The new or continuing owner.
        client: String,
    },
    /// A client is about to release a lock, or has received the confirmation.
    Unlock {
        /// The group, which locks only one queue.
        group: String,
        /// The owner.
        client: String,
        /// Whether the broker has confirmed the release.
        is_confirmed: bool,
    },
}

/// An operation of a client that never reads while it writes, and shares no key with other clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateEvent {
    /// The name of the broker.
    pub broker_name: String,
    /// The start of the request in ms of true time.
    pub started_ms: u64,
    /// The operation.
    pub op: StateOp,
}

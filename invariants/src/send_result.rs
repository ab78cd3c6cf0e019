//! The outcome of a send, and the message location that its response reported.

use message::{MessageQueue, PhysicalOffset, QueueOffset, message_id};

use crate::outcome::Class;

/// The location at which a send response reports that a message is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placed {
    /// The queue that stores the message.
    pub queue: MessageQueue,
    /// The message's offset in the queue.
    pub offset: QueueOffset,
    /// The message id that encodes the broker's address and the CommitLog offset.
    pub offset_message_id: String,
}

impl Placed {
    /// Returns the CommitLog offset from the message id, or `None` if the id is malformed.
    pub fn address(&self) -> Option<PhysicalOffset> {
        message_id::decode(&self.offset_message_id).ok().map(|(_, address)| address)
    }
}

/// The outcome of a send, as classified by [`crate::outcome::classify`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The message is stored with the configured durability guarantee.
    Ok(Placed),
    /// The message is stored, but the flush or the replication was not confirmed.
    Weak(Placed),
    /// The broker did not append the message.
    Rejected {
        /// The response code, or 0 if the request was never sent.
        code: i32,
    },
    /// The message may have been stored, or may still be stored later.
    Unknown,
}

impl Outcome {
    /// Returns the class of this outcome.
    pub fn class(&self) -> Class {
        match self {
            Outcome::Ok(_) => Class::Ok,
            Outcome::Weak(_) => Class::Weak,
            Outcome::Rejected { .. } => Class::Rejected,
            Outcome::Unknown => Class::Unknown,
        }
    }

    /// Returns the message's location if the response reported one.
    pub fn placed(&self) -> Option<&Placed> {
        match self {
            Outcome::Ok(placed) | Outcome::Weak(placed) => Some(placed),
            Outcome::Rejected { .. } | Outcome::Unknown => None,
        }
    }
}

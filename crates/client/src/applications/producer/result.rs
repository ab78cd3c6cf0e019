//! The result of a successful send.

use message::{MessageQueue, QueueOffset};
use protocol::ResponseCode;

use crate::applications::attempt::Attempt;

/// The durability status of a stored message.
///
/// The message is stored on the master in every case, but only [`SendStatus::Ok`] confirms the
/// broker's configured flush and replication guarantees.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SendStatus {
    /// The message is stored with the durability that the broker is configured to guarantee.
    Ok,
    /// The message is stored, but was not flushed to disk within the broker's timeout.
    FlushDiskTimeout,
    /// The message is stored, but no slave acknowledged it within the broker's timeout.
    FlushSlaveTimeout,
    /// The message is stored, but no slave is available to replicate it.
    SlaveNotAvailable,
}

impl SendStatus {
    /// Converts a response code to a status. Returns `None` if the code does not indicate a stored
    /// message.
    pub fn of(code: ResponseCode) -> Option<Self> {
        match code {
            ResponseCode::SUCCESS => Some(Self::Ok),
            ResponseCode::FLUSH_DISK_TIMEOUT => Some(Self::FlushDiskTimeout),
            ResponseCode::FLUSH_SLAVE_TIMEOUT => Some(Self::FlushSlaveTimeout),
            ResponseCode::SLAVE_NOT_AVAILABLE => Some(Self::SlaveNotAvailable),
            _ => None,
        }
    }
}

/// The broker's acknowledgement of a stored message or batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SendResult {
    /// The durability status.
    pub status: SendStatus,
    /// The queue in which the message is stored.
    pub queue: MessageQueue,
    /// The message's queue offset. For a batch, this is the offset of the first message.
    pub queue_offset: QueueOffset,
    /// The unique ID assigned by the producer (the `UNIQ_KEY` property). For a batch, this is a
    /// comma-separated list of IDs.
    pub message_id: String,
    /// The ID assigned by the broker, which encodes its address and the message's physical offset.
    /// For a batch, this is a comma-separated list of IDs.
    pub offset_message_id: String,
    /// All attempts, oldest first. The last attempt produced this result, but an earlier attempt
    /// may also have stored the message.
    pub attempts: Vec<Attempt>,
}

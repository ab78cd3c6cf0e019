//! A stored message with its storage metadata.

use std::net::SocketAddr;

use crate::message::Message;
use crate::message_id;
use crate::offset::{PhysicalOffset, QueueOffset};
use crate::sys_flag::SysFlag;

/// A stored message and its metadata. All fields are owned, and the body shares the buffer from
/// which it was decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageExt {
    /// The message as it was sent. The body may be compressed (see [`SysFlag::compression`]) until
    /// a client decompresses it and clears the flag.
    pub message: Message,
    /// The ID of the message's queue on the broker from which it was read.
    pub queue_id: u32,
    /// The message's offset in its queue.
    pub queue_offset: QueueOffset,
    /// The message's byte offset in the commit log.
    pub physical_offset: PhysicalOffset,
    /// The size of the stored record, in bytes.
    pub store_size: u32,
    /// The 31-bit checksum of the stored body.
    pub body_crc: u32,
    /// The system flags.
    pub sys_flag: SysFlag,
    /// The creation time by the producer's clock, in milliseconds since the Unix epoch.
    pub born_timestamp: u64,
    /// The producer's address.
    pub born_host: SocketAddr,
    /// The store time by the broker's clock, in milliseconds since the Unix epoch.
    pub store_timestamp: u64,
    /// The advertised address of the broker that stored the message.
    pub store_host: SocketAddr,
    /// The number of times the message has been redelivered.
    pub reconsume_times: u32,
    /// For a committed transactional message, the physical offset of its half message.
    pub prepared_transaction_offset: PhysicalOffset,
}

impl MessageExt {
    /// Returns the offset message ID, which encodes the broker's address and the physical offset.
    pub fn offset_message_id(&self) -> String {
        message_id::encode(self.store_host, self.physical_offset)
    }

    /// Returns the unique ID assigned by the producer, or the offset message ID if there is none.
    pub fn message_id(&self) -> String {
        self.message.unique_key().map_or_else(|| self.offset_message_id(), str::to_owned)
    }
}

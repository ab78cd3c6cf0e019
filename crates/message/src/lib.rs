//! The core data model: messages, topics, queues, properties, offsets, message IDs and the stored
//! record format.
//!
//! *Invariant:* this crate performs no I/O and does not depend on the wire protocol. Hosts, times
//! and random numbers are passed in as arguments. Its parsers never panic; any input produces a
//! value or an error.
//!
//! The formats are byte-for-byte compatible with RocketMQ 4.9. Topics longer than 127 bytes use the
//! V2 record format of RocketMQ 5.x, which has a two-byte topic length.

pub mod batch;
pub mod calendar;
pub mod delay;
pub mod group;
pub mod message_id;
pub mod permission;
pub mod property;
pub mod record;
pub mod topic;

mod ext;
mod message;
mod offset;
mod queue;
mod sys_flag;
mod tags;
mod unique_ids;

pub use ext::MessageExt;
pub use message::Message;
pub use offset::{PhysicalOffset, QueueOffset};
pub use property::Properties;
pub use queue::MessageQueue;
pub use sys_flag::{Compression, SysFlag, TransactionType};
pub use tags::{java_hash, java_hash_onto, tags_code, tags_code_of};

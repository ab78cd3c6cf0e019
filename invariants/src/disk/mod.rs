//! Decodes the raw bytes of a node's disk without using any of the product's decoding code.
//!
//! A store that reads its files back with its own code cannot detect its own format bugs. This
//! decoder was written from the format specification alone. It uses neither `message::record` nor
//! the store, only shared type names. It accepts files of any length and finds them by the last
//! components of their paths. It never fails: bytes that it cannot decode are reported as
//! corruption.

mod checkpoint;
mod crc;
mod delayed_messages;
mod deleted;
mod durable;
mod generation;
mod half_messages;
mod identity_scan;
mod image;
mod index;
mod log;
mod node;
mod offsets;
mod properties;
mod queue;
mod state_body;
mod tables;

pub use checkpoint::Checkpoint;
pub(crate) use delayed_messages::Drops;
pub use delayed_messages::{Delayed, Waiting};
pub use durable::missing;
pub use generation::Generation;
pub(crate) use half_messages::resolved_by;
pub use half_messages::{HALF, Halves, OP};
pub use identity_scan::identities;
pub(crate) use image::is_discarding_log;
pub use image::{DiskImage, QueueKey};
pub use index::{IndexEntry, IndexFile, IndexScan, IndexVouched, key_hash};
pub use log::{Blank, LogScan, Record, Stop};
pub use node::{NodeDisk, Room};
pub use offsets::{GroupOffsets, is_whole_json};
pub use queue::{QueueEntry, QueueScan};
pub use tables::Tables;

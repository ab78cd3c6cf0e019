//! A node's whole disk, decoded once and shared by all invariants.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;

use super::checkpoint::{self, Checkpoint};
use super::deleted;
use super::identity_scan::identities;
use super::image::{DiskImage, QueueKey, number, segments};
use super::index::IndexScan;
use super::log::{LogScan, Record};
use super::queue::{QueueScan, scan_all};
use crate::identity::Identity;

/// A node's disk usage and retention settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Room {
    /// The used disk space in bytes.
    pub used: u64,
    /// The disk capacity in bytes.
    pub capacity: u64,
    /// The retention time in ms.
    pub kept_ms: u64,
    /// The disk usage, in percent, above which the node deletes segments regardless of their age.
    pub forcible_percent: u64,
}

/// The decoded disk of one node.
#[derive(Clone, Debug)]
pub struct NodeDisk {
    /// The name of the node.
    pub node: String,
    /// The raw files.
    pub image: DiskImage,
    /// The CommitLog.
    pub log: LogScan,
    /// The ConsumeQueues.
    pub queues: BTreeMap<QueueKey, QueueScan>,
    /// The first valid offset of each queue whose topic was deleted. Entries below that offset are
    /// omitted from `queues`.
    pub deleted: BTreeMap<QueueKey, u64>,
    /// The IndexFiles.
    pub index: IndexScan,
    /// Every identity that appears anywhere in a CommitLog segment, even outside a valid record.
    pub marks: BTreeSet<Identity>,
    /// The checkpoint, if the file exists and is not empty.
    pub checkpoint: Option<Checkpoint>,
    /// Whether the `abort` file exists. A store keeps this file while it is running.
    pub abort: bool,
    /// The data that is certainly on the device and would survive a power loss, if the caller
    /// captured it.
    pub device: Option<DiskImage>,
    /// The disk usage and retention settings, if the caller captured them.
    pub room: Option<Room>,
    /// The node's wall clock in ms when the disk was captured, if the caller recorded it.
    pub clock_ms: Option<u64>,
    /// The true time at which the disk was captured. It can be long after the last event.
    pub looked_ms: Option<u64>,
}

impl NodeDisk {
    /// Decodes the disk image of `node`.
    pub fn new(node: impl Into<String>, image: DiskImage) -> Self {
        let (deleted, mut queues) = (deleted::read(&image), scan_all(&image));
        for (key, first) in &deleted {
            if let Some(queue) = queues.get_mut(key) {
                queue.entries.retain(|entry| entry.offset >= *first);
            }
        }
        Self {
            node: node.into(),
            log: LogScan::of(&image),
            queues,
            deleted,
            index: IndexScan::of(&image),
            marks: identities(&image),
            checkpoint: checkpoint::read(&image),
            abort: has_abort(&image),
            device: None,
            room: None,
            clock_ms: None,
            looked_ms: None,
            image,
        }
    }

    /// Attaches the image of the data that is certainly on the device.
    #[must_use]
    pub fn on_device(self, device: DiskImage) -> Self {
        Self { device: Some(device), ..self }
    }

    /// Attaches the disk usage and retention settings.
    #[must_use]
    pub fn with_room(self, room: Room) -> Self {
        Self { room: Some(room), ..self }
    }

    /// Attaches the node's wall clock reading, in ms.
    #[must_use]
    pub fn at_ms(self, clock_ms: u64) -> Self {
        Self { clock_ms: Some(clock_ms), ..self }
    }

    /// Attaches the true time at which the disk was captured.
    pub fn looked_at(self, true_ms: u64) -> Self {
        Self { looked_ms: Some(true_ms), ..self }
    }

    /// Returns a byte range of the CommitLog, even if earlier records are corrupt. Returns `None`
    /// unless a single segment contains the range.
    pub fn log_bytes(&self, range: Range<u64>) -> Option<Bytes> {
        let mut files = segments(&self.image, |parts| parts.last() == Some(&"commitlog"));
        let holds = |base: u64, len: u64| base <= range.start && range.end <= base + len;
        let (_, base, bytes) = files.find(|(_, base, bytes)| holds(*base, bytes.len() as u64))?;
        Some(bytes.slice((range.start - base) as usize..(range.end - base) as usize))
    }

    /// Decodes the record at log offset `address` directly, even if earlier records are corrupt.
    pub fn record_at(&self, address: u64) -> Option<Record> {
        let size = number::<4>(&self.log_bytes(address..address + 4)?, 0)?;
        Record::of(&self.log_bytes(address..address + size)?, address)
    }

    /// Returns the offset at which a queue continues, according to its entries and `expired.json`.
    pub(crate) fn next_offset(&self, key: &QueueKey) -> u64 {
        let file = self.image.iter().find(|(path, _)| path.ends_with("/expired.json"));
        let file =
            file.and_then(|(_, bytes)| serde_json::from_slice::<serde_json::Value>(bytes).ok());
        let is_current =
            |it: &&serde_json::Value| it["offsets"]["position"].as_u64() <= Some(self.log.start);
        let file = file.as_ref().map(|file| file.get("next").filter(is_current).unwrap_or(file));
        let expired =
            file.and_then(|it| it["offsets"]["topics"][&key.0][key.1.to_string()].as_u64());
        expired
            .max(self.queues.get(key).map(QueueScan::max))
            .max(self.deleted.get(key).copied())
            .unwrap_or(0)
    }

    /// Returns the base offsets of the CommitLog segments in ascending order.
    pub fn log_files(&self) -> Vec<u64> {
        let files = segments(&self.image, |parts| parts.last() == Some(&"commitlog"));
        let mut bases: Vec<u64> = files.map(|(_, base, _)| base).collect();
        bases.sort_unstable();
        bases
    }

    /// Returns true if the `abort` file is on the device. Uses the visible files if no device image
    /// was captured.
    pub fn abort_is_durable(&self) -> bool {
        self.device.as_ref().map_or(self.abort, has_abort)
    }
}

fn has_abort(image: &DiskImage) -> bool {
    image.keys().any(|path| path.rsplit('/').next() == Some("abort"))
}

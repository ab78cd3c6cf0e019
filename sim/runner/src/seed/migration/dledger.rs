//! Writes records in the format of RocketMQ's DLedger store.

use std::collections::BTreeMap;

use message::record::{Fields, View};
use message::{PhysicalOffset, TransactionType};

const ENTRY_HEAD_LEN: usize = 48;
const ENTRY_MAGIC: u32 = 1;
/// The length of the marker that closes a segment.
const PADDING_LEN: usize = 8;
/// The directory of the DLedger member, relative to the store's root.
const MEMBER: &str = "dledger-n0";

/// A DLedger log that starts at offset 0.
pub(super) struct DledgerLog {
    segment_len: usize,
    bytes: Vec<u8>,
    entries: u64,
    /// The offset in this log of each appended record, by its original offset.
    moved: BTreeMap<PhysicalOffset, PhysicalOffset>,
}

impl DledgerLog {
    pub(super) fn new(segment_len: u64) -> Self {
        let segment_len = segment_len as usize;
        Self { segment_len, bytes: Vec::new(), entries: 0, moved: BTreeMap::new() }
    }

    /// Appends a record of another log. A commit still refers to its half message.
    pub(super) fn copy(&mut self, view: &View<'_>) {
        let is_commit = view.sys_flag.transaction() == TransactionType::Commit;
        let half = self.moved.get(&view.prepared_transaction_offset).filter(|_| is_commit);
        let offset = self.append(Fields {
            queue_id: view.queue_id,
            flag: view.flag,
            queue_offset: view.queue_offset,
            physical_offset: view.physical_offset,
            sys_flag: view.sys_flag,
            born_timestamp: view.born_timestamp,
            born_host: view.born_host,
            store_timestamp: view.store_timestamp,
            store_host: view.store_host,
            reconsume_times: view.reconsume_times,
            prepared_transaction_offset: half.copied().unwrap_or(PhysicalOffset(u64::MAX)),
            body_crc: view.body_crc,
            body: view.body,
            topic: view.topic,
            properties: &[view.properties],
        });
        self.moved.insert(view.physical_offset, offset);
    }

    /// Appends a record in an entry, and returns the record's offset.
    pub(super) fn append(&mut self, mut fields: Fields<'_>) -> PhysicalOffset {
        let len = fields.encoded_len();
        let left = self.segment_len - self.bytes.len() % self.segment_len;
        if ENTRY_HEAD_LEN + len + PADDING_LEN > left {
            let end = self.bytes.len() + left;
            self.bytes.extend([u32::MAX, left as u32].map(u32::to_be_bytes).concat());
            self.bytes.resize(end, 0);
        }
        let (entry_len, position) = ((ENTRY_HEAD_LEN + len) as u32, self.bytes.len() as u64);
        self.bytes.extend([ENTRY_MAGIC, entry_len].map(u32::to_be_bytes).concat());
        self.bytes.extend([self.entries, 1, position].map(u64::to_be_bytes).concat());
        self.bytes.extend([0, 0, 0, len as u32].map(u32::to_be_bytes).concat());
        fields.physical_offset = PhysicalOffset(self.bytes.len() as u64);
        self.bytes.extend(fields.encode());
        self.entries += 1;
        fields.physical_offset
    }

    /// Returns the paths and contents of the files. All entries are committed.
    pub(super) fn into_files(mut self) -> Vec<(String, Vec<u8>)> {
        // RocketMQ preallocates one more segment.
        let len = self.bytes.len().next_multiple_of(self.segment_len) + self.segment_len;
        self.bytes.resize(len, 0);
        let bases = (0..).step_by(self.segment_len);
        let segments = bases.zip(self.bytes.chunks(self.segment_len));
        let segments = segments
            .map(|(base, bytes): (u64, _)| (format!("{MEMBER}/data/{base:020}"), bytes.to_vec()));
        let checkpoint = format!("committedIndex={}\n", self.entries as i64 - 1);
        segments.chain([(format!("{MEMBER}/checkpoint"), checkpoint.into_bytes())]).collect()
    }
}

//! Decodes the CommitLog: consecutive records in consecutive segment files.

use std::collections::VecDeque;

use bytes::Bytes;
use message::PhysicalOffset;

use super::crc;
use super::image::{DiskImage, number, segments};
use super::properties::{keys, pairs, tags_code, value};
use crate::digest::Digest;
use crate::identity::{self, Identity};

const MAGIC_V1: u64 = 0xDAA3_20A7;
const MAGIC_V2: u64 = 0xDAA3_20AB;
const MAGIC_BLANK: u64 = 0xCBD4_3194;

/// The topic of state records.
const STATE_TOPIC: &str = "rmq_sys_hotfire_state";

/// A decoded CommitLog record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The log offset at which the record was found.
    pub address: u64,
    /// The log offset that is stored in the record's header.
    pub stated_address: u64,
    /// The raw bytes of the whole record.
    pub bytes: Bytes,
    /// Whether the body and the rest of the record match their checksums. An empty body and a
    /// missing record checksum always match.
    pub crc_holds: bool,
    /// Whether the body matches the stored checksum, with no exception for an empty body.
    pub crc_is_exact: bool,
    /// Whether the properties contain no zero byte. A zero byte indicates an incomplete write.
    pub properties_whole: bool,
    /// The topic.
    pub topic: String,
    /// The queue id within the topic.
    pub queue_id: u32,
    /// The queue offset that is stored in the record's header.
    pub queue_offset: u64,
    /// The system flags.
    pub sys_flag: u32,
    /// The store timestamp by the node's clock, in ms.
    pub store_timestamp: u64,
    /// The message identity, or `None` for a record that the broker wrote for itself.
    pub id: Option<Identity>,
    /// The digest of the content, or `None` if the body is compressed.
    pub digest: Option<Digest>,
    /// The tag hash that the record's queue entry must contain.
    pub tags_code: i64,
    /// The keys under which the record must be indexed. A rolled-back record has none.
    pub keys: Vec<Vec<u8>>,
    /// The number of failed deliveries before this record was stored.
    pub failures: u32,
    /// The log offset of the pending record from which this delayed message was delivered. On disk,
    /// offset 0 is encoded as `u64::MAX`.
    pub made_of: Option<u64>,
    /// The log offset of the half message that this record commits.
    pub commits: Option<u64>,
    /// The byte range of the properties within `bytes`.
    properties: std::ops::Range<usize>,
}

impl Record {
    /// Decodes `bytes` as exactly one record at log offset `address`.
    pub(super) fn of(bytes: &Bytes, address: u64) -> Option<Self> {
        let magic = number::<4>(bytes, 4)?;
        read_record(bytes, bytes.len() as u64, magic, address).ok()
    }

    /// Returns the length of the record in bytes.
    pub fn size(&self) -> u64 {
        self.bytes.len() as u64
    }

    /// Returns the range of log offsets that the record occupies.
    pub fn span(&self) -> std::ops::Range<u64> {
        self.address..self.address + self.size()
    }

    /// Returns the length of the body. Assumes IPv4 hosts, which all simulated records have.
    pub fn body_len(&self) -> u64 {
        let len = self.bytes.get(84..).and_then(|rest| rest.first_chunk());
        len.map_or(0, |len| u64::from(u32::from_be_bytes(*len)))
    }

    /// Returns the value of property `name`, if it is present and valid UTF-8.
    pub fn property(&self, name: &str) -> Option<&str> {
        let properties = &self.bytes[self.properties.clone()];
        value(properties, name).and_then(|value| std::str::from_utf8(value).ok())
    }

    /// Returns the message body.
    pub fn body(&self) -> &[u8] {
        let from = 88.min(self.bytes.len());
        self.bytes.get(from..from + self.body_len() as usize).unwrap_or_default()
    }

    /// Returns true if the record needs a ConsumeQueue entry. Prepared and rolled-back records do
    /// not.
    pub fn is_queued(&self) -> bool {
        !matches!(self.sys_flag & 0xc, 0x4 | 0xc)
    }

    /// Returns true for a state record, which contains metadata changes instead of a message.
    pub fn is_state(&self) -> bool {
        self.topic == STATE_TOPIC && self.sys_flag & 0xc == 0x4
    }

    /// Returns the log offset below which this state record releases the log, if it does.
    pub fn release(&self) -> Option<u64> {
        self.field("release")?.as_u64()
    }

    /// Returns an optional field of this state record's body.
    pub(crate) fn field(&self, name: &str) -> Option<serde_json::Value> {
        let body = std::str::from_utf8(self.is_state().then(|| self.body())?).ok()?;
        let mut body: serde_json::Value = body.contains(name).then(|| body.parse().ok())??;
        body.get_mut(name).map(serde_json::Value::take)
    }

    /// Returns the changes of one kind in this state record.
    pub fn changes(&self, kind: &str) -> Vec<serde_json::Value> {
        if !self.is_state() {
            return Vec::new();
        }
        let changes = super::state_body::changes(self.body(), kind).into_iter();
        changes.filter_map(|change| change.get(kind).cloned()).collect()
    }

    /// Returns the changes in this state record that name a queue, or all queues of its topic.
    pub(crate) fn changes_of_queue(&self, topic: &str, queue_id: u32) -> Vec<serde_json::Value> {
        if !self.is_state() {
            return Vec::new();
        }
        let names_queue = |fields: &serde_json::Value| {
            let queue = fields.get("queue").or(fields.get("queueId"));
            let has_topic = fields["topic"] == topic || fields["config"]["topicName"] == topic;
            has_topic && queue.is_none_or(|queue| *queue == queue_id)
        };
        let mut changes = super::state_body::changes(self.body(), "");
        changes.retain(|change| change.as_object().is_some_and(|it| it.values().any(names_queue)));
        changes
    }

    /// Returns the queues whose messages this state record expires, with their new first offsets.
    pub fn expiries(&self) -> Vec<(super::image::QueueKey, u64)> {
        let mut expiries = Vec::new();
        for change in self.changes("expire") {
            let starts = change["starts"].as_object().into_iter().flatten();
            expiries.extend(starts.filter_map(|(id, start)| {
                Some(((change["topic"].as_str()?.to_owned(), id.parse().ok()?), start.as_u64()?))
            }));
        }
        expiries
    }

    /// Returns true if the checksum and the stored log offset are correct and the properties are
    /// complete.
    pub fn is_sound(&self) -> bool {
        self.crc_holds && self.properties_whole && self.stated_address == self.address
    }
}

/// The reason why a log scan stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stop {
    /// The scan reached zeros or the end of the last segment.
    Clean,
    /// The scan reached bytes that are neither a record nor zeros.
    Damaged {
        /// A description of the corruption.
        why: String,
    },
}

/// The end-of-segment marker (blank record) that fills the rest of a full segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blank {
    /// The log offset of the marker.
    pub address: u64,
    /// The length that is stored in the marker's header.
    pub stated: u64,
    /// The actual number of bytes from the marker to the end of the segment.
    pub left: u64,
    /// Whether only zeros follow the marker's header.
    pub is_clean: bool,
}

/// The decoded CommitLog of a disk.
#[derive(Clone, Debug)]
pub struct LogScan {
    /// The base offset of the first segment.
    pub start: u64,
    /// The log offset at which the next record would be appended.
    pub end: u64,
    /// The records in log order.
    pub records: Vec<Record>,
    /// The end-of-segment markers.
    pub blanks: Vec<Blank>,
    /// The reason why the scan stopped at `end`.
    pub stop: Stop,
    /// The log offset of the first nonzero byte after `end`, if there is one.
    pub residue: Option<u64>,
}

impl LogScan {
    /// Decodes the log of a disk. A missing log is treated as an empty log that starts at 0.
    pub fn of(image: &DiskImage) -> Self {
        Self::reusing(image, Vec::new())
    }

    /// Like [`LogScan::of`], but does not decode a record again if it is among the `known` records of
    /// another scan, with the same offset and bytes.
    pub fn reusing(image: &DiskImage, known: Vec<Record>) -> Self {
        let mut known = VecDeque::from(known);
        let files = log_files(image);
        let start = files.first().map_or(0, |(base, _)| *base);
        let (records, blanks) = (Vec::new(), Vec::new());
        let mut scan =
            Self { start, end: start, records, blanks, stop: Stop::Clean, residue: None };
        let mut next = start;
        for (base, bytes) in &files {
            if *base != next {
                scan.stop = Stop::Damaged { why: format!("no file starts at {next}") };
                break;
            }
            next = base + bytes.len() as u64;
            if !scan.read_file(*base, bytes, &mut known) {
                break;
            }
        }
        scan.residue = scan.find_residue(&files);
        scan
    }

    /// Decodes the bytes of one write at log offset `address`.
    pub(crate) fn of_write(address: u64, bytes: &Bytes) -> Self {
        let mut scan = Self { start: address, ..Self::of(&DiskImage::new()) };
        scan.read_file(address, bytes, &mut VecDeque::new());
        scan
    }

    /// Returns true if all records are valid and only zeros follow them.
    pub fn is_valid(&self) -> bool {
        self.residue.is_none() && self.records.iter().all(Record::is_sound)
    }

    /// Returns this scan of `image` with the valid records after `end` added. A broker still uses
    /// these records if it has quarantined the corrupt range that stopped the scan.
    pub(crate) fn with_records_after_corruption(&self, image: &DiskImage) -> Self {
        let mut scan = self.clone();
        for (base, file) in log_files(image) {
            let mut at = self.end.saturating_sub(base) as usize;
            while let (Some(size), Some(magic)) = (number::<4>(file, at), number::<4>(file, at + 4))
            {
                let record = matches!(magic, MAGIC_V1 | MAGIC_V2)
                    .then(|| read_record(&file.slice(at..), size, magic, base + at as u64));
                let record = record.and_then(Result::ok).filter(Record::is_sound);
                at += record.as_ref().map_or(1, |record| record.bytes.len());
                scan.records.extend(record);
            }
        }
        scan
    }

    /// Returns the records before the first corrupt record. Recovery can rely on these.
    pub fn sound_prefix(&self) -> &[Record] {
        let sound = self.records.iter().take_while(|record| record.is_sound()).count();
        &self.records[..sound]
    }

    /// Returns the state records after the last message.
    pub fn state_tail(&self) -> &[Record] {
        let last_message = self.records.iter().rposition(|record| !record.is_state());
        &self.records[last_message.map_or(0, |at| at + 1)..]
    }

    /// Returns the record that starts at log offset `address`.
    pub fn at(&self, address: u64) -> Option<&Record> {
        let found = self.records.binary_search_by_key(&address, |record| record.address);
        found.ok().map(|at| &self.records[at])
    }

    /// Returns the record of message `id`. Looks only at `address` if it is given, and otherwise
    /// searches the log.
    pub fn record_of(&self, id: Identity, address: Option<PhysicalOffset>) -> Option<&Record> {
        match address {
            Some(address) => self.at(address.0).filter(|record| record.id == Some(id)),
            None => self.records.iter().find(|record| record.id == Some(id)),
        }
    }

    /// Decodes one segment. Returns false if the log ends in this segment.
    fn read_file(&mut self, base: u64, file: &Bytes, known: &mut VecDeque<Record>) -> bool {
        let mut at = 0;
        while at < file.len() {
            self.end = base + at as u64;
            while known.front().is_some_and(|it| it.address < self.end) {
                known.pop_front();
            }
            let is_same =
                |it: &&Record| it.address == self.end && file[at..].starts_with(&it.bytes);
            if let Some(len) = known.front().filter(is_same).map(|it| it.bytes.len()) {
                // Replacing the bytes frees the other scan's image.
                let bytes = file.slice(at..at + len);
                self.records.extend(known.pop_front().map(|it| Record { bytes, ..it }));
                at += len;
                continue;
            }
            let rest = file.slice(at..);
            match (number::<4>(&rest, 0), number::<4>(&rest, 4)) {
                (Some(stated), Some(MAGIC_BLANK)) => {
                    let (left, is_clean) = (rest.len() as u64, rest[8..].iter().all(|b| *b == 0));
                    self.blanks.push(Blank { address: self.end, stated, left, is_clean });
                    break;
                }
                (Some(0), Some(0)) | (None, _) | (_, None) => return false,
                (Some(size), Some(magic)) => match read_record(&rest, size, magic, self.end) {
                    Ok(record) => {
                        at += record.bytes.len();
                        self.records.push(record);
                    }
                    Err(why) => {
                        self.stop = Stop::Damaged { why };
                        return false;
                    }
                },
            }
        }
        self.end = base + file.len() as u64;
        true
    }

    fn find_residue(&self, files: &[(u64, &Bytes)]) -> Option<u64> {
        files.iter().find_map(|(base, bytes)| {
            let skip = (self.end.saturating_sub(*base)).min(bytes.len() as u64) as usize;
            // Comparing whole blocks is much faster than comparing bytes.
            let skip =
                skip + 512 * bytes[skip..].chunks(512).take_while(|it| *it == [0; 512]).count();
            let at = bytes[skip..].iter().position(|byte| *byte != 0)?;
            Some(base + (skip + at) as u64)
        })
    }
}

/// Returns the CommitLog segments with their base offsets, in log order.
fn log_files(image: &DiskImage) -> Vec<(u64, &Bytes)> {
    let files = segments(image, |parts| parts.last() == Some(&"commitlog"));
    let mut files = Vec::from_iter(files.map(|(_, base, bytes)| (base, bytes)));
    files.sort_by_key(|(base, _)| *base);
    files
}

fn read_record(rest: &Bytes, size: u64, magic: u64, address: u64) -> Result<Record, String> {
    let topic_len_len = match magic {
        MAGIC_V1 => 1,
        MAGIC_V2 => 2,
        other => return Err(format!("0x{other:08x} is not a valid record magic")),
    };
    let size = usize::try_from(size).unwrap_or(usize::MAX);
    if size > rest.len() {
        return Err(format!("a record of {size} bytes extends past the end of the file"));
    }
    let bytes = rest.slice(..size);
    let record = fields(bytes, topic_len_len, address)
        .ok_or_else(|| format!("the length fields of a record of {size} bytes are inconsistent"))?;
    Ok(as_written(&record, topic_len_len).unwrap_or(record))
}

/// Decodes the original fields of a record with one flipped bit outside its body, which the record
/// checksum locates. The record stays corrupt, but the checks see which message and offset it had.
fn as_written(record: &Record, topic_len_len: usize) -> Option<Record> {
    if record.crc_holds {
        return None;
    }
    let properties_at = record.properties.start;
    let body_end = properties_at - 2 - record.topic.len() - topic_len_len;
    let body_at = body_end.checked_sub(record.body_len() as usize)?;
    let mut bytes = record.bytes.to_vec();
    let stored =
        std::str::from_utf8(&bytes.get(properties_at..properties_at + 26)?[17..25]).ok()?;
    let stored = u32::from_str_radix(stored, 16).ok()?;
    let covered = [0..body_at, body_end..properties_at, properties_at + 26..bytes.len()];
    let joined = covered.clone().map(|range| &bytes[range]).concat();
    let bit = crc::flipped_bit(&joined, stored)?;
    bytes[covered.into_iter().flatten().nth(bit / 8)?] ^= 1 << (bit % 8);
    let original = fields(bytes.into(), topic_len_len, record.address)?;
    let (bytes, stated_address) = (record.bytes.clone(), record.stated_address);
    Some(Record {
        crc_holds: false,
        crc_is_exact: record.crc_is_exact,
        bytes,
        stated_address,
        ..original
    })
}

/// Returns false if the first property is this record's checksum and does not match. `head` and
/// `middle` are the bytes before the body, and between the body and the properties.
fn record_crc_matches(head: &[u8], middle: &[u8], properties: &[u8]) -> bool {
    let Some((stored, rest)) = properties.split_at_checked(26) else { return true };
    let hex = |at: usize| {
        let digit = |byte: &u8| b"0123456789abcdef".iter().position(|it| it == byte);
        stored[at..at + 8].iter().try_fold(0, |sum, byte| Some(sum << 4 | digit(byte)? as u64))
    };
    let is_labelled = stored.starts_with(b"__CRC32#\x01") && hex(9) == number::<4>(head, 32);
    let sum = crc::of(&[head, middle, rest].concat());
    is_labelled == (hex(17) == Some(u64::from(sum)) && stored[25] == 2)
}

/// Decodes a record that occupies exactly `bytes`. Returns `None` if its length fields are
/// inconsistent.
fn fields(bytes: Bytes, topic_len_len: usize, address: u64) -> Option<Record> {
    let sys_flag = number::<4>(&bytes, 36)? as u32;
    let host = |bit: u32| if sys_flag & bit == 0 { 8 } else { 20 };
    let store_time_at = 48 + host(0x10);
    let body_len_at = store_time_at + 8 + host(0x20) + 12;
    let body_at = body_len_at + 4;
    let body_end = body_at + number::<4>(&bytes, body_len_at)? as usize;
    let body = bytes.get(body_at..body_end)?;
    let topic_at = body_end + topic_len_len;
    let topic_len = match topic_len_len {
        1 => number::<1>(&bytes, body_end)?,
        _ => number::<2>(&bytes, body_end)?,
    };
    let topic_end = topic_at + topic_len as usize;
    let topic = std::str::from_utf8(bytes.get(topic_at..topic_end)?).ok()?.to_owned();
    let properties_end = topic_end + 2 + number::<2>(&bytes, topic_end)? as usize;
    let properties = bytes.get(topic_end + 2..properties_end)?;
    if properties_end != bytes.len() {
        return None;
    }
    let flag = number::<4>(&bytes, 16)? as u32 as i32;
    let digest = (sys_flag & 1 == 0).then(|| Digest::of_parts(flag, body, pairs(properties)));
    let crc_is_exact = number::<4>(&bytes, 8)? == u64::from(crc::of_body(body));
    Some(Record {
        address,
        stated_address: number::<8>(&bytes, 28)?,
        crc_holds: (body.is_empty() || crc_is_exact)
            && record_crc_matches(&bytes[..body_at], &bytes[body_end..topic_end + 2], properties),
        crc_is_exact,
        properties_whole: !properties.contains(&0)
            && (!properties.is_empty() || !topic.contains('\0')),
        topic,
        queue_id: number::<4>(&bytes, 12)? as u32,
        queue_offset: number::<8>(&bytes, 20)?,
        sys_flag,
        store_timestamp: number::<8>(&bytes, store_time_at)?,
        id: value(properties, identity::PROPERTY).and_then(Identity::parse),
        digest,
        tags_code: tags_code(properties),
        keys: if sys_flag & 0xc == 0xc { Vec::new() } else { keys(properties) },
        failures: number::<4>(&bytes, body_len_at - 12)? as u32,
        made_of: match number::<8>(&bytes, body_len_at - 8)? {
            // In a transactional record, this field refers to the half message instead.
            _ if sys_flag & 0xc != 0 => None,
            0 => None,
            u64::MAX => Some(0),
            address => Some(address),
        },
        commits: match sys_flag & 0xc {
            0x8 => number::<8>(&bytes, body_len_at - 8),
            _ => None,
        },
        properties: topic_end + 2..properties_end,
        bytes: bytes.clone(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_records_of_another_log_do_not_change_a_scan() {
        let images = [&[0, 1, 2][..], &[0, 7, 2, 3, 4, 5, 6], &[]].map(|ops| {
            crate::testing::image(&Vec::from_iter(ops.iter().map(|op| Identity::new(1, *op, 0))))
        });
        for image in &images {
            for other in &images {
                let scan = LogScan::reusing(image, LogScan::of(other).records);
                assert_eq!(format!("{scan:?}"), format!("{:?}", LogScan::of(image)));
            }
        }
    }

    #[test]
    fn a_flipped_header_bit_is_located_even_if_the_body_is_corrupt() {
        // The fixture has a two-byte body at 88, and its properties start at 94.
        let mut bytes = crate::testing::record(Identity::new(1, 0, 0), 0, 0);
        bytes[3] += 26;
        bytes[93] += 26;
        let sum = crc::of(&[&bytes[..88], &bytes[90..]].concat());
        bytes.splice(94..94, format!("__CRC32#\x01{:08x}{sum:08x}\x02", 0).into_bytes());
        bytes[27] ^= 1;
        bytes[88] ^= 1;
        let record = Record::of(&bytes.into(), 0).expect("the lengths are consistent");
        assert_eq!((record.queue_offset, record.is_sound()), (0, false));
    }
}

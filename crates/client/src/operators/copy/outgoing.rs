//! Converts a stored record into the message that is sent to the target. Performs no I/O.

use std::io::Write;

use bytes::Bytes;
use message::property::{self, NAME_END, VALUE_END};
use message::record::View;
use message::{MessageQueue, message_id};

use crate::applications::producer::by_hash;

/// The `sysFlag` bits that mark a compressed body and name its algorithm.
const COMPRESSION: u32 = 0x701;
/// The `sysFlag` bit of a record that contains a whole batch, in RocketMQ 5's batch queues.
const INNER_BATCH: u32 = 0x80;
/// The length of the properties from which [`property::COPIED_FROM`] is omitted. The rest of the limit
/// is for that property and for those that the target adds.
const MARKED_LEN_MAX: usize = property::LEN_MAX - 1_024;

/// The properties with which RocketMQ would dispatch a copy to its light message queues again.
const LIGHT_QUEUES: [&str; 2] =
    [property::INNER_MULTI_DISPATCH, property::INNER_MULTI_QUEUE_OFFSET];

/// A message for the target.
pub(super) struct Outgoing {
    /// The index of the source queue.
    pub(super) source: usize,
    /// The offset in the source queue.
    pub(super) offset: u64,
    /// The index among the target's writable queues.
    pub(super) destination: usize,
    pub(super) flag: i32,
    /// The compression bits of `sysFlag`. The body is sent as it is stored.
    pub(super) compression: u32,
    pub(super) has_priority: bool,
    pub(super) properties: Vec<u8>,
    pub(super) body: Bytes,
}

impl Outgoing {
    /// Converts `view`, which was parsed from `record` in the source queue `queue` with the index
    /// `source`. `destinations` is the number of the target's writable queues.
    ///
    /// # Errors
    /// Returns the description of a defect that prevents a faithful copy.
    pub(super) fn new(
        view: &View<'_>,
        record: &Bytes,
        (source, queue): (usize, &MessageQueue),
        destinations: usize,
    ) -> Result<Self, &'static str> {
        // The target would compute a valid checksum for the corrupt body.
        if !view.crc_holds() {
            return Err("does not match its checksum");
        }
        if view.sys_flag.0 & INNER_BATCH != 0 {
            return Err("is stored in a batch queue, which is not supported");
        }
        let names =
            [property::UNIQ_KEY, property::SHARDING_KEY, property::KEYS, property::PRIORITY];
        let [id, sharding_key, keys, priority] = property::find_all(view.properties, names);
        let first_key = || keys?.split(|byte| *byte == b' ').find(|key| !key.is_empty());
        let offset = view.queue_offset.0;
        let destination = match sharding_key.or_else(first_key) {
            Some(key) => by_hash(destinations, &String::from_utf8_lossy(key)),
            None => ((offset + source as u64) % destinations as u64) as usize,
        };
        let properties = copy_properties(view, id, queue);
        if properties.len() > property::LEN_MAX {
            return Err("has too many properties to also store its ID");
        }
        Ok(Self {
            source,
            offset,
            destination,
            flag: view.flag,
            compression: view.sys_flag.0 & COMPRESSION,
            has_priority: priority.is_some(),
            properties,
            body: record.slice_ref(view.body),
        })
    }

    pub(super) fn size(&self) -> usize {
        self.body.len() + self.properties.len()
    }

    pub(super) fn message_id(&self) -> String {
        let id = property::find(&self.properties, property::UNIQ_KEY);
        String::from_utf8_lossy(id.unwrap_or_default()).into_owned()
    }
}

/// Returns true if the properties `stored` belong to the copy that was sent with the properties `sent`.
pub(super) fn is_same_copy(sent: &[u8], stored: &[u8]) -> bool {
    let names = [property::UNIQ_KEY, property::COPIED_FROM];
    let identity = property::find_all(stored, names);
    identity.iter().all(Option::is_some) && identity == property::find_all(sent, names)
}

/// Returns the encoded properties of the copy of `view`, whose unique ID is `id`.
fn copy_properties(view: &View<'_>, id: Option<&[u8]>, queue: &MessageQueue) -> Vec<u8> {
    let mut encoded = Vec::with_capacity(view.properties.len() + 64);
    let mut append = |name: &[u8], value: &[u8]| {
        if !encoded.is_empty() {
            encoded.push(VALUE_END);
        }
        encoded.extend_from_slice(name);
        encoded.push(NAME_END);
        encoded.extend_from_slice(value);
    };
    let id_name = property::UNIQ_KEY.as_bytes();
    match id {
        Some(id) => append(id_name, id),
        // Consumers know such a message by its offset message ID.
        None => {
            append(id_name, message_id::encode(view.store_host, view.physical_offset).as_bytes())
        }
    }
    for (name, value) in property::iter(view.properties) {
        if !property::STALE.iter().chain(&LIGHT_QUEUES).any(|stale| stale.as_bytes() == name) {
            append(name, value);
        }
    }
    // Deduplication compares the properties. The origin distinguishes a copy from its original, even
    // after a copy back to the first topic, but is equal in a retry and in a resumed copy.
    if view.properties.len() < MARKED_LEN_MAX {
        append(property::COPIED_FROM.as_bytes(), queue.topic.as_bytes());
        let MessageQueue { broker_name, queue_id, .. } = queue;
        write!(encoded, "/{broker_name}:{queue_id}/{}", view.queue_offset.0)
            .expect("writing to a vector cannot fail");
    }
    encoded
}

#[cfg(test)]
mod tests {
    use message::record::{Fields, body_crc};
    use message::{PhysicalOffset, QueueOffset, SysFlag};

    use super::*;

    /// Converts the record at offset 5 of a queue for a target with 16 queues.
    fn convert(properties: &str, sys_flag: u32, crc_of: &[u8]) -> Result<Outgoing, &'static str> {
        let host = "10.0.0.1:10911".parse().unwrap();
        let properties = properties.replace('=', "\x01").replace(',', "\x02");
        let record = Fields {
            queue_id: 1,
            flag: 7,
            queue_offset: QueueOffset(5),
            physical_offset: PhysicalOffset(255),
            sys_flag: SysFlag(sys_flag),
            born_timestamp: 1,
            born_host: host,
            store_timestamp: 2,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: PhysicalOffset(0),
            body_crc: body_crc(crc_of),
            body: b"body",
            topic: "A",
            properties: &[properties.as_bytes()],
        };
        let record = Bytes::from(record.encode());
        let queue = MessageQueue::new("A", "b", 1);
        Outgoing::new(&View::parse(&record).unwrap(), &record, (1, &queue), 16)
    }

    #[test]
    fn copy_keeps_user_data_and_compression_but_no_delay_or_transaction() {
        let stored = "DELAY=3,TAGS=t,TRAN_MSG=true,UNIQ_KEY=id,__COPIED_FROM=old,region=eu";
        let committed_with_lz4 = 0x8 | 0x101;
        let copy = convert(stored, committed_with_lz4, b"body").unwrap();
        let properties = String::from_utf8_lossy(&copy.properties);
        let properties = properties.replace('\x01', "=").replace('\x02', ",");
        assert_eq!(properties, "UNIQ_KEY=id,TAGS=t,region=eu,__COPIED_FROM=A/b:1/5");
        assert_eq!((copy.flag, copy.compression, &copy.body[..]), (7, 0x101, &b"body"[..]));
    }

    #[test]
    fn copy_is_recognised_by_its_id_and_origin_and_joins_no_light_queue() {
        let copy = convert("UNIQ_KEY=id,INNER_MULTI_DISPATCH=%LMQ%a", 0, b"body").unwrap();
        let sent = &copy.properties;
        assert_eq!(property::find(sent, property::INNER_MULTI_DISPATCH), None);
        assert!(is_same_copy(sent, &[sent, &b"\x02CLUSTER\x01c"[..]].concat()));
        assert!(!is_same_copy(sent, b"UNIQ_KEY\x01id"));
        assert!(!is_same_copy(sent, b"UNIQ_KEY\x01id\x02__COPIED_FROM\x01A/b:1/4"));
    }

    #[test]
    fn message_without_a_unique_key_keeps_its_offset_message_id() {
        let copy = convert("", 0, b"body").unwrap();
        assert_eq!(copy.message_id(), "0A00000100002A9F00000000000000FF");
    }

    #[test]
    fn sharding_key_or_first_key_selects_the_queue() {
        let queue = |properties| convert(properties, 0, b"body").unwrap().destination;
        // The Java hashes of "a" and "b" are 97 and 98.
        assert_eq!(queue("KEYS= a b"), 1);
        assert_eq!(queue("KEYS=a,__SHARDINGKEY=b"), 2);
        assert_eq!(queue("TAGS=a"), 6);
    }

    #[test]
    fn corrupt_body_and_stored_batch_are_not_copied() {
        assert!(convert("", 0, b"other").is_err());
        assert!(convert("", INNER_BATCH, b"body").is_err());
    }
}

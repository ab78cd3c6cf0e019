//! Test helper that builds raw logs with delayed messages, retries and dead letters. It uses the
//! product's record encoder.

use std::collections::BTreeMap;

use message::record::{Fields, body_crc};
use message::{PhysicalOffset, QueueOffset, SysFlag};

use crate::disk::{DiskImage, NodeDisk};
use crate::identity::Identity;
use crate::testing::{LOG, append_record, message};

/// The fields of a record to append to a [`DelayedLog`].
#[derive(Clone, Debug)]
pub(crate) struct Put {
    pub(crate) op: u32,
    pub(crate) topic: String,
    pub(crate) queue_id: u32,
    pub(crate) store_ms: u64,
    pub(crate) failures: u32,
    pub(crate) made_of: Option<u64>,
    /// The queue offset, or `None` for the queue's next offset.
    pub(crate) place: Option<u64>,
    pub(crate) properties: Vec<(&'static str, String)>,
}

impl Put {
    /// Returns an ordinary message for topic `t`.
    pub(crate) fn plain(op: u32, store_ms: u64) -> Self {
        let (topic, properties) = ("t".to_owned(), Vec::new());
        let (failures, made_of, place) = (0, None, None);
        Self { op, topic, queue_id: 0, store_ms, failures, made_of, place, properties }
    }

    /// Returns a pending message for topic `t` with delay level `level`.
    pub(crate) fn level(op: u32, level: u32, store_ms: u64) -> Self {
        let topic = "SCHEDULE_TOPIC_XXXX".to_owned();
        let plain = Self { topic, queue_id: level - 1, ..Self::plain(op, store_ms) };
        plain.with("DELAY", &level.to_string()).meant_for("t")
    }

    /// Returns a pending message for topic `t` that is due at `due_ms`.
    pub(crate) fn timer(op: u32, due_ms: u64, store_ms: u64) -> Self {
        let plain = Self { topic: "rmq_sys_wheel_timer".into(), ..Self::plain(op, store_ms) };
        plain.with("TIMER_OUT_MS", &due_ms.to_string()).meant_for("t")
    }

    /// Adds a property to the message.
    pub(crate) fn with(mut self, name: &'static str, value: &str) -> Self {
        self.properties.push((name, value.to_owned()));
        self
    }

    /// Changes the destination topic of a pending message.
    pub(crate) fn meant_for(mut self, topic: &str) -> Self {
        self.properties.retain(|(name, _)| !name.starts_with("REAL_"));
        self.with("REAL_TOPIC", topic).with("REAL_QID", "0")
    }
}

/// A CommitLog that consists of a single segment.
#[derive(Clone, Debug, Default)]
pub(crate) struct DelayedLog {
    bytes: Vec<u8>,
    /// The next offset of each queue.
    ends: BTreeMap<(String, u32), u64>,
}

impl DelayedLog {
    /// Appends a record and returns its log offset.
    pub(crate) fn put(&mut self, put: Put) -> u64 {
        let address = self.bytes.len() as u64;
        let end = self.ends.entry((put.topic.clone(), put.queue_id)).or_default();
        let place = put.place.unwrap_or(*end);
        *end = place + 1;
        let message = put
            .properties
            .iter()
            .fold(message(Identity::new(1, put.op, 0)), |message, (name, value)| {
                message.with_property(*name, value.as_str())
            });
        let made_of =
            put.made_of.map_or(0, |address| if address == 0 { u64::MAX } else { address });
        let properties = message.properties.encode();
        let record = Fields {
            queue_id: put.queue_id,
            flag: 0,
            queue_offset: QueueOffset(place),
            physical_offset: PhysicalOffset(address),
            sys_flag: SysFlag(0),
            born_timestamp: 5,
            born_host: "127.0.0.1:4000".parse().expect("an address"),
            store_timestamp: put.store_ms,
            store_host: "127.0.0.1:10911".parse().expect("an address"),
            reconsume_times: put.failures,
            prepared_transaction_offset: PhysicalOffset(made_of),
            body_crc: body_crc(&message.body),
            body: &message.body,
            topic: &put.topic,
            properties: &[properties.as_bytes()],
        };
        self.bytes.extend(record.encode());
        address
    }

    /// Appends a state record with one change.
    pub(crate) fn change(&mut self, change: &str) {
        let body = format!(r#"{{"version":1,"changes":[{change}]}}"#);
        append_record(&mut self.bytes, message::topic::STATE, &body, "");
    }

    /// Returns a disk for node `n` that contains this log.
    pub(crate) fn disk(&self) -> NodeDisk {
        let mut bytes = self.bytes.clone();
        bytes.resize(64 << 10, 0);
        NodeDisk::new("n", DiskImage::from([(LOG.to_owned(), bytes.into())]))
    }
}

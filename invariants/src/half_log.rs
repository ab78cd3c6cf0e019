//! Test helper that builds raw logs with half messages, commits and op records. It uses the
//! product's record encoder.

use message::record::{Fields, body_crc};
use message::{PhysicalOffset, QueueOffset, SysFlag};

use crate::disk::{DiskImage, NodeDisk};
use crate::identity::Identity;
use crate::testing::{LOG, append_record, message};

/// A half message in a [`HalfLog`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Half {
    pub(crate) op: u32,
    pub(crate) address: u64,
    pub(crate) queue_offset: u64,
}

/// A single-segment CommitLog in which the n-th half message has queue offset n.
#[derive(Clone, Debug, Default)]
pub(crate) struct HalfLog {
    log: Vec<u8>,
    halves: u64,
    ops: u64,
    /// The stored transaction progress, as offsets in the half topic and in the op topic.
    progress: Option<(u64, u64)>,
}

impl HalfLog {
    /// Stores a half message for topic `t`.
    pub(crate) fn half(&mut self, op: u32, store_ms: u64) -> Half {
        let (address, queue_offset) = (self.log.len() as u64, self.halves);
        self.halves += 1;
        self.put("RMQ_SYS_TRANS_HALF_TOPIC", Some(op), (queue_offset, store_ms), (0, 0));
        Half { op, address, queue_offset }
    }

    /// Appends the committed message for `half`, without an op record.
    pub(crate) fn commit(&mut self, half: Half, store_ms: u64) {
        self.put("t", Some(half.op), (0, store_ms), (8, half.address));
    }

    /// Appends the op record that marks `half` as resolved.
    pub(crate) fn op(&mut self, half: Half, store_ms: u64) {
        let at = (self.ops, store_ms);
        self.ops += 1;
        self.record(
            "RMQ_SYS_TRANS_OP_HALF_TOPIC",
            (&half.queue_offset.to_string(), ""),
            at,
            (0, 0),
        );
    }

    /// Appends the record that discards `half`, without an op record.
    pub(crate) fn aside(&mut self, half: Half, store_ms: u64) {
        self.put("TRANS_CHECK_MAX_TIME_TOPIC", Some(half.op), (0, store_ms), (0, 0));
    }

    /// Appends the state record that releases the log up to its current end.
    pub(crate) fn release(&mut self) {
        let body = format!(r#"{{"version":1,"changes":[],"release":{}}}"#, self.log.len());
        append_record(&mut self.log, message::topic::STATE, &body, "");
    }

    /// Sets the offsets below which the next startup may skip half messages and op records.
    pub(crate) fn progress(&mut self, halves: u64, ops: u64) {
        self.progress = Some((halves, ops));
    }

    fn put(&mut self, topic: &str, op: Option<u32>, at: (u64, u64), cause: (u32, u64)) {
        let message = message(Identity::new(1, op.unwrap_or(0), 0));
        let body = String::from_utf8_lossy(&message.body).into_owned();
        self.record(topic, (&body, &message.properties.encode()), at, cause);
    }

    fn record(
        &mut self,
        topic: &str,
        (body, properties): (&str, &str),
        (queue_offset, store_ms): (u64, u64),
        (sys_flag, half): (u32, u64),
    ) {
        let record = Fields {
            queue_id: 0,
            flag: 0,
            queue_offset: QueueOffset(queue_offset),
            physical_offset: PhysicalOffset(self.log.len() as u64),
            sys_flag: SysFlag(sys_flag),
            born_timestamp: 5,
            born_host: "127.0.0.1:4000".parse().expect("an address"),
            store_timestamp: store_ms,
            store_host: "127.0.0.1:10911".parse().expect("an address"),
            reconsume_times: 0,
            prepared_transaction_offset: PhysicalOffset(half),
            body_crc: body_crc(body.as_bytes()),
            body: body.as_bytes(),
            topic,
            properties: &[properties.as_bytes()],
        };
        self.log.extend(record.encode());
    }

    /// Returns a disk for node `n` that contains this log.
    pub(crate) fn disk(&self) -> NodeDisk {
        let mut bytes = self.log.clone();
        bytes.resize(64 << 10, 0);
        let mut image = DiskImage::from([(LOG.to_owned(), bytes.into())]);
        if let Some((halves, ops)) = self.progress {
            let text = format!(
                "{{\"offsetTable\":{{\"RMQ_SYS_TRANS_HALF_TOPIC@CID_RMQ_SYS_TRANS\":{{0:{halves}}},\
                 \"RMQ_SYS_TRANS_OP_HALF_TOPIC@CID_RMQ_SYS_TRANS\":{{0:{ops}}}}}}}"
            );
            image.insert("store/config/consumerOffset.json".to_owned(), text.into());
        }
        NodeDisk::new("n", image)
    }
}

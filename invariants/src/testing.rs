//! Builders for short histories and small disks, used by the unit tests of the invariants.
//!
//! The fixture has one broker `b` on node `n`, with one topic `t` and its queue 0. Every record has
//! the length [`RECORD_LEN`], so its offset follows from its number. Disks are written with the
//! product's encoder and read with this crate's independent decoder, which tests both.

use std::cell::{Cell, Ref, RefCell};

use bytes::Bytes;
use message::record::{Fields, body_crc};
use message::{Message, MessageQueue, PhysicalOffset, QueueOffset, SysFlag, message_id, tags_code};

use crate::digest::Digest;
use crate::disk::{DiskImage, NodeDisk};
use crate::history::{
    Checked, Kind, Outcome, Placed, Pull, PullStatus, Seen, StateEvent, StateKey, StateOp, What,
};
use crate::identity::Identity;
use crate::invariant::Invariant;
use crate::ledger::{Deletion, Fault};
use crate::promise::{Broker, Cluster, Flush, Replica, Replication};
use crate::watch::Watch;
use crate::world::{Recovery, RecoveryEnd, World};

/// The flush horizon of the test broker.
pub(crate) const HORIZON_MS: u64 = 2_000;
/// The length of each record.
pub(crate) const RECORD_LEN: u64 = 91 + 2 + 1 + 11 + 6 + 1 + 6;
/// The length of a CommitLog segment: five records and an end-of-segment marker.
pub(crate) const SEGMENT_LEN: u64 = 5 * RECORD_LEN + 40;
/// The path of the first CommitLog file.
pub(crate) const LOG: &str = "store/commitlog/00000000000000000000";
/// The path of the first file of the queue.
pub(crate) const QUEUE: &str = "store/consumequeue/t/0/00000000000000000000";

/// Returns the test message with identity `id`. Each number in the identity must have one digit.
pub(crate) fn message(id: Identity) -> Message {
    id.stamp(Message::new("t", format!("m{}", id.op))).with_tags("x")
}

/// Returns the fixture's only queue.
pub(crate) fn queue() -> MessageQueue {
    MessageQueue::new("t", "b", 0)
}

/// Returns the log offset of the n-th record, with five records per segment.
pub(crate) fn address(n: u64) -> u64 {
    n / 5 * SEGMENT_LEN + n % 5 * RECORD_LEN
}

/// Returns a client's observation of message `id` at queue offset `offset`.
pub(crate) fn seen(id: Identity, offset: u64) -> Seen {
    Seen {
        queue: queue(),
        offset: QueueOffset(offset),
        id: Some(id),
        digest: Digest::of(&message(id)),
        store_timestamp: 7,
        address: PhysicalOffset(address(offset)),
        failures: 0,
    }
}

/// Returns an empty pull at offset `from`, whose response reports `from` as the end of the queue.
pub(crate) fn pull(from: u64) -> Pull {
    let from = QueueOffset(from);
    Pull {
        started_ms: 0,
        queue: queue(),
        from,
        hold_ms: 0,
        status: PullStatus::NotFound,
        next: from,
        min: QueueOffset(0),
        max: from,
        seen: vec![],
    }
}

/// Returns the location that a send response reports for queue offset `offset`.
pub(crate) fn placed(offset: u64) -> Placed {
    let host = "127.0.0.1:10911".parse().expect("an address");
    let offset_message_id = message_id::encode(host, PhysicalOffset(address(offset)));
    Placed { queue: queue(), offset: QueueOffset(offset), offset_message_id }
}

/// Returns the event in which `node` becomes the leader of term `round`.
pub(crate) fn led(node: &str, round: u64) -> What {
    What::Led { broker: "b".to_owned(), node: node.to_owned(), round }
}

/// Returns the event that samples the replication state `standing` on `node`.
pub(crate) fn stands(node: &str, standing: crate::history::Standing) -> What {
    What::Stands { broker: "b".to_owned(), node: node.to_owned(), standing }
}

/// Returns the event in which a name server lists the broker's replicas, the first as the master.
pub(crate) fn says(copies: &[&str]) -> What {
    let copies = (0..).zip(copies.iter().map(|address| (*address).to_owned())).collect();
    What::Listed { namesrv: "10.0.0.9:9876".into(), brokers: [("b".to_owned(), copies)].into() }
}

/// Returns a disk whose log contains the messages `ids`, all dispatched, with the n-th at queue
/// offset n.
pub(crate) fn disk(ids: &[Identity]) -> NodeDisk {
    NodeDisk::new("n", image(ids))
}

/// Returns the raw files of [`disk`].
pub(crate) fn image(ids: &[Identity]) -> DiskImage {
    let segments = ids.len() / 5 + 1;
    let mut log = vec![0; segments * SEGMENT_LEN as usize];
    let mut queue = vec![0; (ids.len() + 20) * 20];
    for (n, id) in ids.iter().enumerate() {
        let at = address(n as u64) as usize;
        let record = record(*id, n as u64, at as u64);
        log[at..at + record.len()].copy_from_slice(&record);
        let entry = [
            &(at as u64).to_be_bytes()[..],
            &(record.len() as u32).to_be_bytes(),
            &tags_code("x").to_be_bytes(),
        ];
        queue[n * 20..n * 20 + 20].copy_from_slice(&entry.concat());
        if n % 5 == 4 {
            let blank = [&40u32.to_be_bytes()[..], &0xCBD4_3194u32.to_be_bytes()].concat();
            log[at + record.len()..][..8].copy_from_slice(&blank);
        }
    }
    let mut image = DiskImage::new();
    for (n, segment) in log.chunks(SEGMENT_LEN as usize).enumerate() {
        let path = format!("store/commitlog/{:020}", n as u64 * SEGMENT_LEN);
        image.insert(path, Bytes::copy_from_slice(segment));
    }
    image.insert(QUEUE.to_owned(), queue.into());
    image
}

/// Returns a checkpoint page with the durable offset `durable_to` and the timestamp `time_ms`.
pub(crate) fn checkpoint(durable_to: u64, time_ms: u64) -> Vec<u8> {
    let mut page = vec![0; 4096];
    page[..8].copy_from_slice(&time_ms.to_be_bytes());
    page[8..16].copy_from_slice(&time_ms.to_be_bytes());
    page[64..72].copy_from_slice(b"hotfire1");
    page[72..80].copy_from_slice(&durable_to.to_be_bytes());
    let crc = crc32(&page[..88]);
    page[88..92].copy_from_slice(&crc.to_be_bytes());
    page
}

/// Computes CRC-32 one bit at a time.
pub(crate) fn crc32(bytes: &[u8]) -> u32 {
    let step = |crc: u32| if crc & 1 == 1 { crc >> 1 ^ 0xEDB8_8320 } else { crc >> 1 };
    !bytes.iter().fold(!0, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), |crc, _| step(crc)))
}

/// Applies `change` to the bytes of the file at `path` and returns the decoded disk.
pub(crate) fn changed(
    mut image: DiskImage,
    path: &str,
    change: impl FnOnce(&mut Vec<u8>),
) -> NodeDisk {
    let mut bytes = image.get(path).map(|bytes| bytes.to_vec()).unwrap_or_default();
    change(&mut bytes);
    image.insert(path.to_owned(), bytes.into());
    NodeDisk::new("n", image)
}

/// Encodes the record of message `id`.
pub(crate) fn record(id: Identity, offset: u64, address: u64) -> Vec<u8> {
    let message = message(id);
    let properties = message.properties.encode();
    let record = Fields {
        queue_id: 0,
        flag: 0,
        queue_offset: QueueOffset(offset),
        physical_offset: PhysicalOffset(address),
        sys_flag: SysFlag(0),
        born_timestamp: 5,
        born_host: "127.0.0.1:4000".parse().expect("an address"),
        store_timestamp: 7,
        store_host: "127.0.0.1:10911".parse().expect("an address"),
        reconsume_times: 0,
        prepared_transaction_offset: PhysicalOffset(0),
        body_crc: body_crc(&message.body),
        body: &message.body,
        topic: "t",
        properties: &[properties.as_bytes()],
    }
    .encode();
    assert_eq!(record.len() as u64, RECORD_LEN);
    record
}

/// Returns a disk whose log has one state record for each list of JSON changes or optional fields.
pub(crate) fn state_disk(changes: &[&str]) -> NodeDisk {
    let mut log = Vec::new();
    for changes in changes {
        let body = match changes.starts_with('"') {
            true => format!(r#"{{"version":1,"changes":[],{changes}}}"#),
            false => format!(r#"{{"version":1,"changes":[{changes}]}}"#),
        };
        append_record(&mut log, message::topic::STATE, &body, "");
    }
    log.extend([0; 8]);
    NodeDisk::new("n", DiskImage::from([(LOG.to_owned(), log.into())]))
}

/// Returns a disk with one message, and with a group whose offset in that queue is `committed`.
pub(crate) fn backlog_disk(committed: u64) -> NodeDisk {
    let commit =
        format!(r#"{{"commit":{{"topic":"t","group":"g","queue":0,"offset":{committed}}}}}"#);
    let mut log = Vec::new();
    append_record(&mut log, "t", "message", "");
    append_record(
        &mut log,
        message::topic::STATE,
        &format!(r#"{{"version":1,"changes":[{commit}]}}"#),
        "",
    );
    log.extend([0; 8]);
    NodeDisk::new("n", DiskImage::from([(LOG.to_owned(), log.into())]))
}

/// Appends a state record, or the message at offset 0 of queue 0 of another topic.
pub(crate) fn append_record(log: &mut Vec<u8>, topic: &str, body: &str, properties: &str) {
    let host = "127.0.0.1:0".parse().expect("an address");
    let record = Fields {
        queue_id: 0,
        flag: 0,
        queue_offset: QueueOffset(0),
        physical_offset: PhysicalOffset(log.len() as u64),
        sys_flag: SysFlag(if topic == message::topic::STATE { 4 } else { 0 }),
        born_timestamp: 7,
        born_host: host,
        store_timestamp: 7,
        store_host: host,
        reconsume_times: 0,
        prepared_transaction_offset: PhysicalOffset(0),
        body_crc: body_crc(body.as_bytes()),
        body: body.as_bytes(),
        topic,
        properties: &[properties.as_bytes()],
    };
    log.extend(record.encode());
}

/// Returns a disk whose only record declares a lost tail after offset `end` of [`queue`].
pub(crate) fn lost_tail_disk(end: u64) -> NodeDisk {
    state_disk(&[&format!(r#""lostTail":{{"stage":{{"loss":1,"topic":"t","ends":[[0,{end}]]}}}}"#)])
}

/// The commit horizon of a test broker that has a buffer pool.
pub(crate) const COMMIT_MS: u64 = 300;

/// A scripted run that is checked by a single invariant.
pub(crate) struct Run {
    watch: RefCell<Watch>,
    now_ms: u64,
    /// The messages in the log of node `n`.
    log: Vec<Identity>,
    is_finished: Cell<bool>,
}

impl Run {
    /// Records that node `n` completes its startup `delay_ms` from now.
    pub(crate) fn complete_startup_in(&mut self, delay_ms: u64) {
        self.watch.get_mut().completed_startup("n", self.now_ms + delay_ms);
    }

    fn of(watch: Watch) -> Self {
        Self { watch: watch.into(), now_ms: 1_000, log: Vec::new(), is_finished: false.into() }
    }

    /// Returns the results, after checking the reference model if the test has not ended the run.
    fn results(&self) -> Ref<'_, Watch> {
        if !self.is_finished.replace(true) {
            self.watch.borrow_mut().check_model(&[disk(&self.log)]);
        }
        self.watch.borrow()
    }

    /// Writes message `id` at `offset` of the log of node `n`, without an fsync.
    pub(crate) fn store(&mut self, id: Identity, offset: u64) {
        self.log.resize(offset as usize, Identity::new(9, 9, 9));
        self.log.push(id);
        self.write_log("n");
    }

    /// Writes the current log on `node`, without an fsync.
    pub(crate) fn write_log(&mut self, node: &str) {
        self.write(node, &image(&self.log));
    }

    /// Writes the CommitLog of `image` on `node`, without an fsync.
    pub(crate) fn write(&mut self, node: &str, image: &DiskImage) {
        for (path, bytes) in image {
            self.watch.get_mut().wrote(self.now_ms, node, (path, 0), bytes);
        }
    }

    /// Calls [`Watch::keep_unconsumed`].
    pub(crate) fn keep_unconsumed(&mut self) {
        self.watch.get_mut().keep_unconsumed(true);
    }

    /// Calls [`Watch::retain_transactions`].
    pub(crate) fn retain_transactions(&mut self, for_ms: u64) {
        self.watch.get_mut().retain_transactions(for_ms);
    }

    /// Calls [`Watch::adopted_tier_records`] for the only broker name.
    pub(crate) fn adopted_tier_records(&self, disks: &[NodeDisk]) -> usize {
        let watch = self.watch.borrow();
        let name = watch.cluster().keys().next().expect("a run has a broker");
        watch.adopted_tier_records(name, disks).len()
    }

    pub(crate) fn became_master(&mut self, disk: &NodeDisk) {
        self.watch.get_mut().became_master(disk);
    }

    /// Records that `node` runs as a single broker for the next minute.
    pub(crate) fn detach(&mut self, node: &str) {
        self.watch.get_mut().detached(node, (self.now_ms, self.now_ms + 60_000));
    }

    /// Returns the sites of the broker.
    pub(crate) fn sites(&mut self) -> &mut crate::site_events::Sites {
        let sites = self.watch.get_mut().sites_mut();
        "b".clone_into(&mut sites.broker);
        sites
    }

    /// Records that `node` has set the current log aside, and reports it.
    pub(crate) fn set_aside(&mut self, node: &str) {
        self.watch.get_mut().set_aside(node, disk(&self.log).log.records.into_iter());
    }

    /// Fsyncs the whole log of `node`.
    pub(crate) fn flush(&mut self, node: &str) {
        self.watch.get_mut().flushed((self.now_ms, self.now_ms), node, LOG, 0..u64::MAX);
    }

    /// Records a power failure that truncates the whole log.
    pub(crate) fn lose_tail(&mut self) {
        self.log.clear();
        self.fault(Fault::PowerLoss);
        self.fault(Fault::Started);
    }

    /// Creates a run with a standalone broker. The clock starts at 1,000 ms.
    pub(crate) fn new(invariant: impl Invariant + 'static, flush: Flush) -> Self {
        Self::with(invariant, flush, None)
    }

    /// Creates a run whose broker uses async flush and a buffer pool.
    pub(crate) fn pooled(invariant: impl Invariant + 'static) -> Self {
        Self::with(invariant, Flush::Async, Some(COMMIT_MS))
    }

    fn with(invariant: impl Invariant + 'static, flush: Flush, commit_ms: Option<u64>) -> Self {
        let copy = Replica { node: "n".into(), flush, horizon_ms: HORIZON_MS, commit_ms };
        let cluster = Cluster::from([("b".into(), Broker::alone(copy))]);
        Self::of(Watch::new(cluster, vec![Box::new(invariant)]))
    }

    /// Creates a run whose broker has an asynchronous slave on node `slave`.
    pub(crate) fn pair(invariant: impl Invariant + 'static) -> Self {
        Self::copied(invariant, Replication::AsyncMaster)
    }

    /// Creates a run whose broker has a synchronous slave on node `slave`.
    pub(crate) fn pair_in_sync(invariant: impl Invariant + 'static) -> Self {
        Self::copied(invariant, Replication::SyncMaster { in_sync: 2 })
    }

    /// Creates a run whose broker is a replica group with two members.
    pub(crate) fn elected(invariant: impl Invariant + 'static) -> Self {
        Self::copied(invariant, Replication::Raft)
    }

    /// Like [`Run::elected`], with a buffer pool on each member.
    pub(crate) fn elected_with_pools(invariant: impl Invariant + 'static) -> Self {
        Self::copied_with(invariant, Replication::Raft, Some(COMMIT_MS))
    }

    fn copied(invariant: impl Invariant + 'static, replication: Replication) -> Self {
        Self::copied_with(invariant, replication, None)
    }

    fn copied_with(
        invariant: impl Invariant + 'static,
        replication: Replication,
        commit_ms: Option<u64>,
    ) -> Self {
        let copy = |node: &str| Replica {
            node: node.into(),
            flush: Flush::Async,
            horizon_ms: HORIZON_MS,
            commit_ms,
        };
        let mut broker = Broker::alone(copy("n"));
        broker.replication = replication;
        broker.copies.push(copy("slave"));
        let cluster = Cluster::from([("b".into(), broker)]);
        Self::of(Watch::new(cluster, vec![Box::new(invariant)]))
    }

    /// Creates a run without any invariant.
    pub(crate) fn idle(flush: Flush) -> Self {
        let copy = Replica { node: "n".into(), flush, horizon_ms: HORIZON_MS, commit_ms: None };
        let cluster = Cluster::from([("b".into(), Broker::alone(copy))]);
        Self::of(Watch::new(cluster, Vec::new()))
    }

    /// Calls `look` with the history and the faults so far.
    pub(crate) fn with_world<T>(&self, look: impl FnOnce(&World<'_>) -> T) -> T {
        let watch = self.watch.borrow();
        look(&World { history: watch.history(), ledger: watch.ledger(), cluster: watch.cluster() })
    }

    /// Advances the clock by `ms`.
    pub(crate) fn pass(&mut self, ms: u64) {
        self.now_ms += ms;
    }

    /// Returns the current time in ms.
    pub(crate) fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Advances the clock by 1 ms and records an event.
    pub(crate) fn event(&mut self, what: What) -> usize {
        self.now_ms += 1;
        self.watch.get_mut().record(self.now_ms, what)
    }

    /// Records several events with the same timestamp.
    pub(crate) fn events(&mut self, all: impl Iterator<Item = What>) {
        self.now_ms += 1;
        for what in all {
            self.watch.get_mut().record(self.now_ms, what);
        }
    }

    /// Advances the clock by 1 ms and records a fault on node `n`. A power failure or a lost disk
    /// truncates an unflushed record from the start of the run.
    pub(crate) fn fault(&mut self, fault: Fault) {
        if matches!(fault, Fault::PowerLoss | Fault::DiskLost) {
            let lost = record(Identity::new(8, 8, 8), 0, 1);
            self.watch.get_mut().wrote(1, "n", (LOG, 1), &lost.into());
        }
        self.fault_on("n", fault);
    }

    /// Records that a disk of node `n` fails for 135 s.
    pub(crate) fn fail_device(&mut self, device: crate::device::Device) {
        let for_ms = 135_000;
        self.fault(Fault::Stall { for_ms });
        self.watch.get_mut().device_failed("n", device, (self.now_ms, self.now_ms + for_ms));
    }

    /// Records a request for a graceful shutdown of `node`.
    pub(crate) fn request_shutdown(&mut self, node: &str) {
        self.watch.get_mut().shutdown_requested(node);
    }

    /// Advances the clock by 1 ms and records that the cluster has converged.
    pub(crate) fn converge(&mut self) {
        self.now_ms += 1;
        self.watch.get_mut().converged(self.now_ms);
    }

    /// Records that all faults end now.
    pub(crate) fn heal(&mut self) {
        self.watch.get_mut().healed(self.now_ms);
    }

    /// Records that `node` is whole again.
    pub(crate) fn return_token(&mut self, node: &str) {
        self.watch.get_mut().token_returned(self.now_ms, node);
    }

    /// Advances the clock by 1 ms and records a fault on `node`.
    pub(crate) fn fault_on(&mut self, node: &str, fault: Fault) {
        self.now_ms += 1;
        self.watch.get_mut().fault(self.now_ms, node, fault);
    }

    /// Records the start of a send.
    pub(crate) fn begin(&mut self, op: u32) -> Identity {
        let id = Identity::new(1, op, 0);
        self.event(What::send_started(&message(id), Kind::Plain));
        id
    }

    /// Records an acknowledged send of a half message, and returns its identity and start event.
    pub(crate) fn half(&mut self, op: u32) -> (Identity, usize) {
        let id = Identity::new(1, op, 0);
        let began = self.event(What::send_started(&message(id), Kind::Half));
        self.end(id, Outcome::Ok(placed(0)));
        (id, began)
    }

    /// Records a transaction check for half message `id`.
    pub(crate) fn check(
        &mut self,
        id: Identity,
        store_timestamp: u64,
        immunity_ms: Option<u64>,
    ) -> usize {
        let producer = "p.0".to_owned();
        self.event(What::Checked(Checked { producer, id, store_timestamp, immunity_ms }))
    }

    /// Records an operation on the broker's state that started 1 ms ago.
    pub(crate) fn state(&mut self, op: StateOp) -> usize {
        self.event(What::State(StateEvent { broker_name: "b".into(), started_ms: self.now_ms, op }))
    }

    /// Records an acknowledged change of the broker's state, and returns the acknowledgement.
    pub(crate) fn write_state(&mut self, key: StateKey, value: Option<u64>) -> usize {
        self.state(StateOp::Writing(key.clone(), value));
        self.state(StateOp::Written(key))
    }

    /// Records the outcome of a send.
    pub(crate) fn end(&mut self, id: Identity, outcome: Outcome) -> usize {
        self.event(What::SendEnded { id, outcome })
    }

    /// Records a send that is acknowledged with `OK` at `offset`.
    pub(crate) fn send(&mut self, op: u32, offset: u64) -> Identity {
        let id = self.begin(op);
        self.store(id, offset);
        self.end(id, Outcome::Ok(placed(offset)));
        id
    }

    /// Records a delivery to the only consumer of group `g`.
    pub(crate) fn deliver(&mut self, seen: Seen) -> usize {
        let (group, consumer) = ("g".to_owned(), "c".to_owned());
        self.event(What::Delivered { group, consumer, in_order: true, seen })
    }

    /// Records `fault`, followed by a successful startup.
    pub(crate) fn restart(&mut self, fault: Fault, before: NodeDisk, after: NodeDisk) {
        self.recover(fault, Recovery { end: RecoveryEnd::Started, before, after, again: None });
    }

    /// Records `fault`, followed by the startup `recovery`.
    pub(crate) fn recover(&mut self, fault: Fault, recovery: Recovery) {
        self.fault(fault);
        self.fault(Fault::Started);
        self.watch.get_mut().recovered(&recovery);
    }

    /// Records a deletion on node `n`, after which the node has the files of `image`.
    pub(crate) fn delete(&mut self, deletion: Deletion, image: &DiskImage) {
        self.fault(Fault::Deleted(deletion));
        self.watch.get_mut().deleted_segments("n", image);
    }

    /// Runs the end-of-run checks on `disks`.
    pub(crate) fn quiet(&mut self, disks: &[NodeDisk]) {
        self.is_finished.set(true);
        disks.iter().for_each(|disk| self.watch.get_mut().adopt(disk));
        self.watch.get_mut().quiet(disks);
    }

    /// Asserts that the invariant performed at least one check and found no violation.
    #[track_caller]
    pub(crate) fn assert_green(&self) {
        assert_eq!(self.results().violations(), []);
        assert!(self.results().found().all(|found| found.checks() > 0), "nothing was checked");
    }

    /// Returns true if there is at least one violation.
    pub(crate) fn has_violation(&self) -> bool {
        !self.results().violations().is_empty()
    }

    /// Asserts that there is no violation. The invariant may have performed no checks.
    #[track_caller]
    pub(crate) fn assert_no_violation(&self) {
        assert_eq!(self.results().violations(), []);
    }

    /// Asserts that there is exactly one violation and that it cites `events`.
    #[track_caller]
    pub(crate) fn assert_red(&self, events: &[usize]) {
        let violations = self.results().violations();
        let found: Vec<String> = violations.iter().map(ToString::to_string).collect();
        assert_eq!(violations.len(), 1, "{found:#?}");
        assert_eq!(violations[0].events, events, "{found:#?}");
    }
}

mod tests {
    use super::*;
    use crate::disk::Stop;

    #[test]
    fn decoder_reads_what_the_product_encoder_wrote() {
        let ids: Vec<Identity> = (0..7).map(|op| Identity::new(1, op, 0)).collect();
        let disk = disk(&ids);
        assert_eq!(disk.log.stop, Stop::Clean);
        assert_eq!(disk.log.residue, None);
        assert_eq!(disk.log.end, address(7));
        assert_eq!(disk.log.records.len(), 7);
        for (n, record) in disk.log.records.iter().enumerate() {
            assert!(record.is_sound() && record.is_queued());
            assert_eq!((record.address, record.queue_offset), (address(n as u64), n as u64));
            assert_eq!(record.id, Some(ids[n]));
            assert_eq!(record.digest, Some(Digest::of(&message(ids[n]))));
            assert_eq!((record.topic.as_str(), record.store_timestamp), ("t", 7));
        }
        let queue = &disk.queues[&("t".to_owned(), 0)];
        assert_eq!((queue.max(), queue.damage.as_deref()), (7, None));
        assert_eq!(disk.marks, ids.into_iter().collect());
    }

    #[test]
    fn corruption_stops_the_scan_and_is_reported() {
        let ids = [Identity::new(1, 0, 0), Identity::new(1, 1, 0)];
        let torn = changed(image(&ids), LOG, |bytes| bytes[RECORD_LEN as usize + 84] = 0xff);
        assert_eq!(torn.log.records.len(), 1);
        assert!(matches!(&torn.log.stop, Stop::Damaged { .. }));
        assert_eq!(torn.log.residue, Some(RECORD_LEN + 3));
        let flipped = changed(image(&ids), LOG, |bytes| bytes[88] ^= 1);
        assert_eq!(flipped.log.records.len(), 2);
        assert_eq!(flipped.log.sound_prefix(), []);
    }
}

/// Returns the deletion of an expired oldest segment on a disk with plenty of free space.
pub(crate) fn deletion() -> Deletion {
    Deletion {
        base: 0,
        end: 1_000,
        newest_ms: Some(1),
        at_ms: 1_000_000,
        kept_ms: 60_000,
        used_percent: 10,
        forcible_percent: 85,
        older_left: false,
        was_last: false,
    }
}

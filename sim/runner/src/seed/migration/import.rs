//! Rewrites a broker's messages as a DLedger store, and imports that store.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use invariants::disk::{LogScan, Record};
use message::record::{Fields, View, body_crc};
use message::{PhysicalOffset, QueueOffset, SysFlag, topic};
use runtime::{Disk, Rng};
use serde_json::json;
use store::StorePaths;
use store::rocketmq::{DledgerPaths, DledgerStore, REVIVE_PREFIX, StoreFiles};

use super::dledger::DledgerLog;
use super::target::{Step, Target, failed};

/// The number of messages in the POP checkpoint.
const POPPED: u64 = 3;

/// Imports the messages in `files`, and compares the result with them.
pub(super) async fn run(mut target: Target, files: &BTreeMap<String, Bytes>) -> Step {
    let records = imported_records(files);
    if records.is_empty() {
        return Ok(());
    }
    // The largest record needs room for its entry header.
    target.config.segment_size *= 2;
    let mut log = DledgerLog::new(target.config.segment_size);
    records.iter().flat_map(|it| View::parse(&it.bytes)).for_each(|view| log.copy(&view));
    let (unacknowledged, pop_files) = add_pop_state(&mut log, &target.rng);
    let (control, node) = (&target.control, target.control.node("dledger"));
    for (path, bytes) in log.into_files().into_iter().chain(pop_files) {
        control.lay_file(&node, &path, &bytes).expect("the path is relative");
    }
    let (source, original) = (control.runtime(&node).disk, control.disk_image(&node).cache);
    target.run(check_source(source.clone(), unacknowledged)).await?;

    let (first, operations) = (import(target.clone(), source.clone()), 1 + target.rng.below(40));
    let has_ended = target.run_until_power_failure(operations, first).await?.is_some();
    let (disk, root) = (control.runtime(&target.node).disk, target.config.root.clone());
    let is_refused = target.run(async move { is_refused(&disk, &root).await }).await?;
    let is_empty = LogScan::of(&control.disk_image(&target.node).cache).records.is_empty();
    if !has_ended && (is_refused || is_empty) {
        runtime::sometimes!("runner: an interrupted import was repeated", !is_empty);
        target.run(import(target.clone(), source)).await?;
    } else if is_refused {
        return Err("a broker refuses the completed import".to_owned());
    }
    if control.disk_image(&node).cache != original {
        return Err("the import modified its source".to_owned());
    }
    target.run(check_target(target.clone(), records)).await
}

/// Returns the records that the DLedger store gets. Workloads never delete their topics, so their
/// queue offsets are consecutive.
fn imported_records(files: &BTreeMap<String, Bytes>) -> Vec<Record> {
    let mut records = LogScan::of(files).records;
    records.retain(|it| it.topic.starts_with("Traffic") || it.topic == topic::TRANS_HALF);
    records
}

/// Appends a POP checkpoint of RocketMQ 5, and acknowledgements for a random subset of its messages.
/// Returns the number of the other messages, and the files that the checkpoint refers to.
fn add_pop_state(log: &mut DledgerLog, rng: &Rng) -> (u64, Vec<(String, Vec<u8>)>) {
    let topic = format!("{REVIVE_PREFIX}Cluster");
    let acknowledged: Vec<u64> = (0..POPPED).filter(|_| rng.chance(0.7)).collect();
    let acks = acknowledged.iter().map(|offset| ("ack", "ao", *offset));
    for (queue_offset, (tag, field, value)) in
        (0..).zip([("ck", "n", POPPED)].into_iter().chain(acks))
    {
        let body = json!({ "c": "workers", "t": "Jobs", "q": 0, "so": 0, "pt": 1, field: value });
        let (body, host) = (body.to_string(), ([10, 0, 0, 1], 10_911).into());
        log.append(Fields {
            queue_id: 0,
            flag: 0,
            queue_offset: QueueOffset(queue_offset),
            physical_offset: PhysicalOffset(0),
            sys_flag: SysFlag(0),
            born_timestamp: 1,
            born_host: host,
            store_timestamp: 1,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: PhysicalOffset(0),
            body_crc: body_crc(body.as_bytes()),
            body: body.as_bytes(),
            topic: &topic,
            properties: &[b"TAGS\x01", tag.as_bytes()],
        });
    }
    let (topics, groups) = (json!({ "Jobs": {} }), json!({ "workers": {} }));
    let table = |name: &str, entries| json!({ name: entries }).to_string().into_bytes();
    let files = vec![
        (format!("consumequeue/{topic}/0/{:020}", 0), vec![0; 20]),
        ("config/topics.json".to_owned(), table("topicConfigTable", topics)),
        ("config/subscriptionGroup.json".to_owned(), table("subscriptionGroupTable", groups)),
    ];
    (POPPED - acknowledged.len() as u64, files)
}

async fn is_refused(disk: &Disk, root: &str) -> Step<bool> {
    let refusal = broker::check_store(disk, root, &StorePaths::default()).await;
    Ok(refusal.map_err(failed("check the store"))?.is_some())
}

async fn open_source(source: &Disk) -> Step<DledgerStore> {
    let files = StoreFiles::open(source, "", &StorePaths::default()).await;
    let files = files.map_err(failed("read the source"))?;
    DledgerStore::open(files, &DledgerPaths::default()).await.map_err(failed("open the source"))
}

/// Checks that a broker refuses the source, and that the unfinished POP messages are reported.
async fn check_source(source: Disk, unacknowledged: u64) -> Step {
    if !is_refused(&source, "").await? {
        return Err("a broker accepts the DLedger store".to_owned());
    }
    let store = open_source(&source).await?;
    let found = broker::check_contents(store.files(), store.log()).await;
    let found = found.map_err(failed("check the source"))?.map(|it| it.evidence);
    let expected = format!("{unacknowledged} unacknowledged by group workers in topic Jobs");
    if found != (unacknowledged > 0).then_some(expected) {
        return Err(format!("{unacknowledged} POP messages are unfinished, but found {found:?}"));
    }
    Ok(())
}

async fn import(target: Target, source: Disk) -> Step {
    let (disk, progress) = (target.control.runtime(&target.node).disk, AtomicU64::new(0));
    let store = open_source(&source).await?;
    store.import(&disk, &target.config.root, &progress).await.map(drop).map_err(failed("import"))
}

/// Checks that the imported store has `expected`, and that its queues end after them.
async fn check_target(target: Target, expected: Vec<Record>) -> Step {
    let store = target.open().await?;
    let found = imported_records(&target.control.disk_image(&target.node).cache);
    let (found_messages, expected_messages) = (messages(&found), messages(&expected));
    if found_messages != expected_messages {
        let (found, expected) = (found.len(), expected.len());
        return Err(format!("the {found} imported records differ from the source's {expected}"));
    }
    let ends = expected.iter().map(|it| ((&it.topic, it.queue_id), it.queue_offset + 1));
    for ((topic, queue_id), end) in ends.collect::<BTreeMap<_, _>>() {
        let max = store.queue(topic, queue_id).max_offset();
        if max.0 != end {
            return Err(format!("the imported queue {topic}/{queue_id} ends at {max}, not {end}"));
        }
    }
    store.shutdown().await.map_err(failed("close the store"))
}

/// Returns the parts of each record that an import must keep, including the position of the half
/// message that it commits.
fn messages(records: &[Record]) -> Vec<impl PartialEq> {
    let position = |offset| records.binary_search_by_key(&offset, |it| it.address).ok();
    let kept = records.iter().map(|it| {
        let contents = View::parse(&it.bytes).ok().map(|view| (view.body, view.properties));
        (&it.topic, it.queue_id, it.queue_offset, contents, it.commits.and_then(position))
    });
    kept.collect()
}

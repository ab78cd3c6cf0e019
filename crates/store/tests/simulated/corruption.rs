//! Tests bit rot and lost files in durable data. Corruption must be reported, skipped and
//! preserved, and must never truncate the log.

use std::collections::BTreeSet;

use message::record::View;
use message::{PhysicalOffset, QueueOffset};
use sim::{Node, World, fault};
use store::{
    Boundary, FlushMode, GetRequest, GetStatus, OpenError, QueryRequest, QueueHandle, ReadError,
    Store,
};

use crate::harness::{QUEUES, append, open, read_all, small, unique_key};
use crate::replication::{catch_up, replica_config};

const COUNT: u64 = 300;
/// The length of the segments in `small`.
const SEGMENT: u64 = 64 << 10;

/// Fills a store with several segments of messages and shuts it down.
async fn filled(world: &World, node: &Node) {
    let store = open(world, node, small(FlushMode::Async)).await.unwrap();
    for number in 0..COUNT {
        let (topic, queue_id) = QUEUES[(number % 4) as usize];
        append(&store, &store.queue(topic, queue_id), &[number as u8; 700]).await.unwrap();
    }
    store.shutdown().await.unwrap();
    world.restart(node);
}

/// Deletes one queue's files, which makes recovery read the whole log.
async fn forget_queues(world: &World, node: &Node) {
    let disk = world.runtime(node).disk;
    for file in disk.list("store/consumequeue/Orders/1").await.unwrap() {
        let path = format!("store/consumequeue/Orders/1/{}", file.name);
        disk.remove_file(&path).await.unwrap();
    }
}

fn segment_path(number: u64) -> String {
    format!("store/commitlog/{:020}", number * SEGMENT)
}

/// Reads all queues like a consumer. Returns the messages found and the number skipped.
async fn read_skipping_corrupt(store: &Store) -> (BTreeSet<(String, u32, u64)>, u64) {
    let (mut found, skipped) = (BTreeSet::new(), store.skipped_count());
    for queue in store.queues() {
        let mut from = queue.min_offset();
        while from < queue.max_offset() {
            let filter = |_| true;
            let request =
                GetRequest { queue: &queue, from, count_max: 1, bytes_max: 1, filter: &filter };
            let result = store.get(&request).await;
            match result.status {
                GetStatus::Found => {
                    found.insert((queue.topic().into(), queue.queue_id(), result.next_begin.0 - 1));
                }
                GetStatus::MessageWasRemoving => {}
                other => panic!("{queue:?} at {from}: {other:?}"),
            }
            assert!(result.next_begin > from, "the read makes progress");
            from = result.next_begin;
        }
    }
    (found, store.skipped_count() - skipped)
}

#[test]
fn flipped_bit_in_durable_data_loses_one_message_and_is_quarantined() {
    for at in [4, 24, 300] {
        let world = World::new(4);
        let node = world.node("broker");
        world.block_on(async {
            filled(&world, &node).await;
            // `at` is in the magic, the queue offset or the body of the second segment's first
            // record.
            assert!(fault::bit_rot::flip(&world, &node, &segment_path(1), (at, 3)));
            forget_queues(&world, &node).await;
            let rotten = world.disk_image(&node).durable[&segment_path(1)].clone();
            world.restart(&node);
            let store = open(&world, &node, small(FlushMode::Async)).await.unwrap();
            let ranges = store.quarantined();
            assert_eq!(ranges.len(), 1, "{ranges:?}");
            assert_eq!(ranges[0].from, SEGMENT);
            assert!(ranges[0].to - ranges[0].from < 1_000, "one record: {ranges:?}");
            let (found, skips) = read_skipping_corrupt(&store).await;
            assert_eq!((found.len() as u64, skips), (COUNT - 1, 1));
            // Corruption found by dispatch is written to the file before the next checkpoint.
            world.sleep(std::time::Duration::from_secs(3)).await;
            let image = world.disk_image(&node).durable;
            assert_eq!(image[&segment_path(1)], rotten, "its bytes are kept");
            assert!(image.contains_key("store/quarantine.json"), "the quarantine is persisted");
            // The corrupt message's queue offset is not reused.
            for (topic, queue_id) in QUEUES {
                let queue = store.queue(topic, queue_id);
                let appended = append(&store, &queue, b"new").await.unwrap();
                assert_eq!(appended.queue_offset, QueueOffset(COUNT / 4));
            }
            store.shutdown().await.unwrap();
            world.restart(&node);
            let store = open(&world, &node, small(FlushMode::Async)).await.unwrap();
            assert_eq!(store.quarantined(), ranges, "the quarantine survives a restart");
            let (found, _) = read_skipping_corrupt(&store).await;
            assert_eq!(found.len() as u64, COUNT - 1 + 4);
        });
    }
}

#[test]
fn offset_of_a_corrupt_last_message_is_not_reused() {
    let world = World::new(6);
    let node = world.node("broker");
    world.block_on(async {
        filled(&world, &node).await;
        // Corrupt the body of the last message in its queue.
        let (number, body) = (COUNT - 2, [(COUNT - 2) as u8; 700]);
        let log = world.disk_image(&node).durable;
        let found = log.iter().find_map(|(path, bytes)| {
            let at = bytes.windows(body.len()).rposition(|window| window == body)?;
            path.contains("commitlog").then(|| (path.clone(), at as u64))
        });
        let (path, at) = found.expect("it was stored");
        assert!(fault::bit_rot::flip(&world, &node, &path, (at, 3)));
        forget_queues(&world, &node).await;
        let (topic, queue_id) = QUEUES[(number % 4) as usize];
        for _ in 0..2 {
            // The offset stays reserved across a second restart.
            world.restart(&node);
            let store = open(&world, &node, small(FlushMode::Async)).await.unwrap();
            assert_eq!(store.quarantined().len(), 1);
            assert_eq!(store.queue(topic, queue_id).known_end(), QueueOffset(COUNT / 4));
            store.shutdown().await.unwrap();
        }
        world.restart(&node);
        let store = open(&world, &node, small(FlushMode::Async)).await.unwrap();
        let appended = append(&store, &store.queue(topic, queue_id), b"new").await.unwrap();
        assert_eq!(appended.queue_offset, QueueOffset(COUNT / 4));
    });
}

#[test]
fn scan_of_the_newest_records_continues_after_a_corrupt_record() {
    let world = World::new(4);
    let node = world.node("broker");
    world.block_on(async {
        let store = open(&world, &node, small(FlushMode::Sync)).await.unwrap();
        let queue = store.queue("Orders", 0);
        let first = append(&store, &queue, &[1; 5_000]).await.unwrap();
        append(&store, &queue, &[2; 5_000]).await.unwrap();
        let last = append(&store, &queue, &[3; 5_000]).await.unwrap();
        store.flushed().wait(last.end).await.unwrap();
        assert!(fault::bit_rot::flip(&world, &node, &segment_path(0), (first.end + 4, 3)));
        let mut found = Vec::new();
        let age = std::time::Duration::from_secs(60);
        store.each_newest(age, SEGMENT, |record| found.push(record.body[0])).await.unwrap();
        assert_eq!(found, [1, 3]);
    });
}

/// Fills and reopens a store, then flips one bit in byte `at` of the file at `path`.
async fn store_with_flipped_bit(world: &World, node: &Node, path: &str, at: u64) -> Store {
    filled(world, node).await;
    let store = open(world, node, small(FlushMode::Async)).await.unwrap();
    assert!(fault::bit_rot::flip(world, node, path, (at, 3)));
    store
}

#[test]
fn quarantined_record_is_repaired_from_a_replica_even_after_a_queue_rebuild() {
    for is_rebuilt in [false, true] {
        let world = World::new(4);
        let node = world.node("broker");
        world.block_on(async {
            let mut store = store_with_flipped_bit(&world, &node, &segment_path(1), 300).await;
            assert_eq!(read_skipping_corrupt(&store).await.1, 1);
            if is_rebuilt {
                store.shutdown().await.unwrap();
                let (disk, files) = (world.runtime(&node).disk, world.disk_image(&node).cache);
                for path in files.keys().filter(|path| path.contains("/consumequeue/")) {
                    disk.remove_file(path).await.unwrap();
                }
                world.restart(&node);
                store = open(&world, &node, small(FlushMode::Async)).await.unwrap();
            }
            let mut sound = world.disk_image(&node).durable[&segment_path(1)].to_vec();
            sound[300] ^= 1 << 3;
            let mut corruptions = store.corruptions();
            world.spawn_on(&node, async move {
                // The replica is unreachable for the first report.
                drop(corruptions.recv().await);
                let corruption = corruptions.recv().await.unwrap();
                sound.truncate((corruption.range().end - SEGMENT) as usize);
                corruption.repair(sound.into()).unwrap();
            });
            assert!(!store.repair_quarantined().await.unwrap());
            assert_eq!(store.quarantined().len(), 1);
            assert_eq!(store.repair_quarantined().await.unwrap(), is_rebuilt);
            // A read must not skip the message that the next startup restores to its queue.
            let (queue, from) = (&store.queue("Bills", 0), QueueOffset(18));
            let request = GetRequest { queue, from, count_max: 1, bytes_max: 1, filter: &|_| true };
            let expected = if is_rebuilt { GetStatus::ReadFailed } else { GetStatus::Found };
            assert_eq!(store.get(&request).await.status, expected);
            store.shutdown().await.unwrap();
            world.restart(&node);
            let store = open(&world, &node, small(FlushMode::Async)).await.unwrap();
            let (found, skips) = read_skipping_corrupt(&store).await;
            assert_eq!((found.len() as u64, skips), (COUNT, 0));
            assert_eq!(store.quarantined(), []);
        });
    }
}

#[test]
fn record_corrupted_while_the_store_is_open_is_never_served() {
    // The bytes are in the magic, queue offset, log offset, body length, body and topic.
    for at in [5, 23, 30, 86, 300, 790] {
        let world = World::new(8);
        let node = world.node("broker");
        world.block_on(async {
            filled(&world, &node).await;
            let store = open(&world, &node, small(FlushMode::Async)).await.unwrap();
            let start = PhysicalOffset(SEGMENT);
            let whole = store.message_at(start).await.unwrap().expect("a segment starts there");
            let (body, topic) = {
                let view = View::parse(&whole).unwrap();
                (view.body.to_vec(), view.topic.to_owned())
            };
            assert!(fault::bit_rot::flip(&world, &node, &segment_path(1), (at, 3)));
            let (found, skips) = read_skipping_corrupt(&store).await;
            assert_eq!((found.len() as u64, skips), (COUNT - 1, 1), "at {at}");
            let ranges = store.quarantined();
            assert_eq!((ranges.len(), ranges[0].from), (1, SEGMENT), "{ranges:?}");
            assert!(ranges[0].to - SEGMENT < 1_000, "one record: {ranges:?}");
            let image = world.disk_image(&node).durable;
            assert!(image.contains_key("store/quarantine.json"), "the quarantine is persisted");
            let refused = store.message_at(start).await;
            assert!(matches!(refused, Err(ReadError::Damaged { .. })), "{refused:?}");
            let key = unique_key(&body);
            let request = QueryRequest {
                topic: &topic,
                key: &key,
                count_max: 1,
                begin_ms: 0,
                end_ms: u64::MAX,
            };
            let refused = store.query(&request).await;
            assert!(matches!(refused, Err(ReadError::Damaged { .. })), "{refused:?}");
        });
    }
}

#[test]
fn lookup_by_offset_reports_corruption() {
    let world = World::new(9);
    let node = world.node("broker");
    world.block_on(async {
        let store = store_with_flipped_bit(&world, &node, &segment_path(1), 300).await;
        let refused = store.message_at(PhysicalOffset(SEGMENT)).await.map(|_| ());
        assert!(refused.unwrap_err().to_string().contains("restore the segment"));
        assert_eq!(store.quarantined().len(), 1);
        // An offset that is not the start of a record is not reported as corrupt.
        assert_eq!(store.message_at(PhysicalOffset(2 * SEGMENT + 9)).await.unwrap(), None);
    });
}

#[test]
fn search_by_time_skips_a_corrupt_message() {
    // Corrupt the body, or the queue offset. No checksum covers the latter, so the record then
    // appears to belong to another entry.
    for bit in [300, 27] {
        let world = World::new(10);
        let node = world.node("broker");
        world.block_on(async {
            filled(&world, &node).await;
            let store = open(&world, &node, small(FlushMode::Async)).await.unwrap();
            let queue = store.find_queue("Orders", 1).unwrap();
            let mut found = Vec::new();
            for queue_offset in [10, 37, 38, 60] {
                let time = store.store_time(&queue, QueueOffset(queue_offset)).await.unwrap();
                found.push(time.expect("it exists"));
            }
            let before: Vec<_> = search_all(&store, &queue, &found).await;
            // Corrupt the message that a binary search probes first.
            let file = "store/consumequeue/Orders/1/00000000000000000400";
            let entry = world.disk_image(&node).cache[file].slice(17 * 20..17 * 20 + 8);
            let at = u64::from_be_bytes(entry[..].try_into().unwrap());
            let path = segment_path(at / SEGMENT);
            assert!(fault::bit_rot::flip(&world, &node, &path, (at % SEGMENT + bit, 1)));
            let after = search_all(&store, &queue, &found).await;
            // A search for the next message may return the corrupt one, which the consumer then
            // skips.
            let is_same = |(before, after): (&QueueOffset, &QueueOffset)| {
                after == before || (before.0, after.0) == (38, 37)
            };
            assert!(before.iter().zip(&after).all(is_same), "{before:?} {after:?}");
            assert!(store.store_time(&queue, QueueOffset(37)).await.is_err());
        });
    }
}

async fn search_all(store: &Store, queue: &QueueHandle, times: &[u64]) -> Vec<QueueOffset> {
    let mut found = Vec::new();
    for time in times {
        found.push(store.search_offset(queue, *time, Boundary::Lower).await.unwrap());
    }
    found
}

#[test]
fn corrupt_entry_is_rebuilt_on_read() {
    // The bytes are in the high and low parts of the log offset and in the length. They include the
    // first and last entry of the file.
    for at in [0, 7, 60, 66, 67, 68, 71, 386, 391] {
        let world = World::new(11);
        let node = world.node("broker");
        world.block_on(async {
            let file = "store/consumequeue/Orders/1/00000000000000000000";
            let store = store_with_flipped_bit(&world, &node, file, at).await;
            let (found, skips) = read_skipping_corrupt(&store).await;
            assert_eq!((found.len() as u64, skips), (COUNT, 0), "at {at}");
            assert_eq!(store.quarantined(), [], "the log is valid");
            let image = world.disk_image(&node);
            assert_ne!(
                image.cache[file], image.durable[file],
                "the entry was rewritten, byte {at}"
            );
        });
    }
}

/// Regression test for scenario `bit_rot`, seed 91. A corrupt length made the search for the next
/// record start past that record.
#[test]
fn adjacent_corrupt_entries_are_rebuilt() {
    let world = World::new(14);
    let node = world.node("broker");
    world.block_on(async {
        filled(&world, &node).await;
        let file = "store/consumequeue/Orders/1/00000000000000000000";
        // Add 2^14 to the third entry's length, and corrupt the log offsets of the next two
        // entries.
        for at in [(2 * 20 + 10, 6), (3 * 20, 0), (4 * 20 + 6, 1)] {
            assert!(fault::bit_rot::flip(&world, &node, file, at));
        }
        let store = open(&world, &node, small(FlushMode::Async)).await.unwrap();
        let (found, skips) = read_skipping_corrupt(&store).await;
        assert_eq!((found.len() as u64, skips), (COUNT, 0));
    });
}

#[test]
fn search_by_time_rebuilds_a_corrupt_entry() {
    let world = World::new(12);
    let node = world.node("broker");
    world.block_on(async {
        filled(&world, &node).await;
        let store = open(&world, &node, small(FlushMode::Async)).await.unwrap();
        let queue = store.find_queue("Orders", 1).unwrap();
        let mut found = Vec::new();
        for queue_offset in [10, 37, 38, 60] {
            let time = store.store_time(&queue, QueueOffset(queue_offset)).await.unwrap();
            found.push(time.expect("it exists"));
        }
        let before: Vec<_> = search_all(&store, &queue, &found).await;
        // Point the entry that a binary search probes first beyond the log, and then at another
        // entry's record.
        for target in [1 << 40, 0] {
            redirect_entry(&world, &node, 37, target);
            assert_eq!(search_all(&store, &queue, &found).await, before, "{target}");
        }
    });
}

/// Flips bits until the entry at offset `at` of queue `Orders/1` points to `target`.
fn redirect_entry(world: &World, node: &Node, at: u64, target: u64) {
    // In the `small` configuration, a file has 20 entries of 20 bytes.
    let file = format!("store/consumequeue/Orders/1/{:020}", at / 20 * 400);
    let from = (at % 20) as usize * 20;
    let entry = world.disk_image(node).durable[&file].slice(from..from + 8);
    let wrong = target ^ u64::from_be_bytes(entry[..].try_into().expect("eight bytes"));
    for bit in (0..64).filter(|bit| wrong >> bit & 1 == 1) {
        let byte = from as u64 + 7 - bit / 8;
        assert!(fault::bit_rot::flip(world, node, &file, (byte, (bit % 8) as u8)));
    }
}

/// Regression test for scenario `bit_rot`, seed 669027. The corrupt entry was trusted, so its valid
/// message was skipped.
#[test]
fn corrupt_entry_pointing_into_a_quarantined_range_is_rebuilt() {
    // Use the first, middle and last entry of a file, both before and after the corrupt range.
    for at in [20, 29, 39, 45] {
        let world = World::new(15);
        let node = world.node("broker");
        world.block_on(async {
            let store = store_with_flipped_bit(&world, &node, &segment_path(1), 30).await;
            let (found, skips) = read_skipping_corrupt(&store).await;
            assert_eq!((found.len() as u64, skips), (COUNT - 1, 1));
            let corrupt = store.quarantined()[0].from;
            let (whole, _) = read_skipping_corrupt(&store).await;
            redirect_entry(&world, &node, at, corrupt);
            let (found, skips) = read_skipping_corrupt(&store).await;
            assert_eq!((found, skips), (whole, 1), "entry {at}");
        });
    }
}

#[test]
fn failed_store_does_not_skip_a_corrupt_entry_pointing_into_a_quarantined_range() {
    let world = World::new(16);
    let node = world.node("broker");
    world.block_on(async {
        let store = store_with_flipped_bit(&world, &node, &segment_path(1), 30).await;
        let _ = read_skipping_corrupt(&store).await;
        let queue = store.queue("Orders", 1);
        fault::sync_error::next(&world.control(), &node, 1);
        let appended = append(&store, &queue, &[7; 700]).await.unwrap();
        assert!(store.flushed().wait(appended.end).await.is_err(), "the sync fails");
        redirect_entry(&world, &node, 20, store.quarantined()[0].from);
        let (from, count_max, bytes_max) = (QueueOffset(20), 1, 1);
        let filter = &|_| true;
        let request = GetRequest { queue: &queue, from, count_max, bytes_max, filter };
        // A failed store cannot classify the entry, so it neither skips nor rebuilds it.
        let result = store.get(&request).await;
        assert_eq!((result.status, result.next_begin), (GetStatus::ReadFailed, from));
    });
}

#[test]
fn corrupt_entry_pointing_beyond_the_checkpoint_is_rebuilt() {
    // The targets are inside a record after the checkpoint, beyond the log, and near `u64::MAX`.
    for target in [None, Some(1 << 20), Some(u64::MAX - 3)] {
        let world = World::new(13);
        let node = world.node("broker");
        world.block_on(async {
            let store = open(&world, &node, small(FlushMode::Sync)).await.unwrap();
            let queue = store.queue("Orders", 1);
            for number in 0..COUNT {
                append(&store, &queue, &[number as u8; 700]).await.unwrap();
            }
            // Wait for a checkpoint that covers these messages but not the next one.
            world.sleep(std::time::Duration::from_secs(5)).await;
            let last = append(&store, &queue, &[7; 700]).await.unwrap();
            store.acknowledgeable().wait(last.end).await.unwrap();
            // The binary search for the queue's end does not probe this entry.
            redirect_entry(&world, &node, COUNT - 4, target.unwrap_or(last.physical.0 + 8));
            world.power_fail(&node);
            world.restart(&node);
            let store = open(&world, &node, small(FlushMode::Sync)).await.unwrap();
            let (found, skips) = read_skipping_corrupt(&store).await;
            assert_eq!((found.len() as u64, skips), (COUNT + 1, 0), "{target:?}");
            assert_eq!(store.quarantined(), [], "the log is valid");
        });
    }
}

/// Regression test for scenario `misdirected_write`, seed 115. The entries of corrupt records were
/// truncated and their offsets reused, so groups that had consumed the old messages skipped the new
/// ones.
#[test]
fn recovery_does_not_reuse_the_offsets_of_corrupt_durable_records() {
    // Corrupt the magic, then the body.
    for at in [4, 300] {
        let world = World::new(12);
        let node = world.node("broker");
        world.block_on(async {
            let store = open(&world, &node, small(FlushMode::Sync)).await.unwrap();
            let mut last = Vec::new();
            for number in 0..COUNT {
                let (topic, queue_id) = QUEUES[(number % 4) as usize];
                let queue = store.queue(topic, queue_id);
                last.push(append(&store, &queue, &[number as u8; 700]).await.unwrap());
            }
            // Wait for a checkpoint that covers all messages.
            world.sleep(std::time::Duration::from_secs(5)).await;
            for lost in last.iter().rev().take(8) {
                let (segment, from) = (lost.physical.0 / SEGMENT, lost.physical.0 % SEGMENT);
                assert!(fault::bit_rot::flip(
                    &world,
                    &node,
                    &segment_path(segment),
                    (from + at, 3)
                ));
            }
            world.power_fail(&node);
            for _ in 0..2 {
                world.restart(&node);
                let store = open(&world, &node, small(FlushMode::Sync)).await.unwrap();
                for (topic, queue_id) in QUEUES {
                    let queue = store.queue(topic, queue_id);
                    assert_eq!(queue.max_offset().0, COUNT / 4, "{topic}/{queue_id}, byte {at}");
                }
                let (found, skips) = read_skipping_corrupt(&store).await;
                assert_eq!((found.len() as u64, skips), (COUNT - 8, 8), "byte {at}");
                world.kill(&node);
            }
        });
    }
}

#[test]
fn missing_middle_segment_loses_only_its_own_messages() {
    let world = World::new(5);
    let node = world.node("broker");
    world.block_on(async {
        filled(&world, &node).await;
        world.runtime(&node).disk.remove_file(&segment_path(1)).await.unwrap();
        world.restart(&node);
        let store = open(&world, &node, small(FlushMode::Async)).await.unwrap();
        let ranges: Vec<_> =
            store.quarantined().iter().map(|range| (range.from, range.to)).collect();
        assert_eq!(ranges, [(SEGMENT, 2 * SEGMENT)]);
        let (found, skips) = read_skipping_corrupt(&store).await;
        assert_eq!(found.len() as u64 + skips, COUNT);
        assert!(skips > 50, "{skips}");
    });
}

#[test]
fn store_refuses_to_open_without_its_newest_segments() {
    let world = World::new(6);
    let node = world.node("broker");
    world.block_on(async {
        filled(&world, &node).await;
        let disk = world.runtime(&node).disk;
        for segment in disk.list("store/commitlog").await.unwrap().iter().skip(2) {
            disk.remove_file(&format!("store/commitlog/{}", segment.name)).await.unwrap();
        }
        world.restart(&node);
        let before = world.disk_image(&node).cache;
        let refused = open(&world, &node, small(FlushMode::Async)).await.err();
        assert!(matches!(refused, Some(OpenError::Damaged { .. })), "{refused:?}");
        let segments = |image: &std::collections::BTreeMap<String, _>| {
            image.keys().filter(|path| path.contains("commitlog")).cloned().collect::<Vec<_>>()
        };
        assert_eq!(segments(&before), segments(&world.disk_image(&node).cache));
    });
}

#[test]
fn without_a_checkpoint_corruption_in_an_old_segment_does_not_truncate_the_log() {
    for unclean in [false, true] {
        let world = World::new(7);
        let node = world.node("broker");
        world.block_on(async {
            filled(&world, &node).await;
            let disk = world.runtime(&node).disk;
            disk.remove_file("store/checkpoint").await.unwrap();
            if unclean {
                disk.write("store/abort", &[]).await.unwrap();
            }
            assert!(fault::bit_rot::flip(&world, &node, &segment_path(0), (300, 3)));
            world.restart(&node);
            let store = open(&world, &node, small(FlushMode::Async)).await.unwrap();
            assert_eq!(store.quarantined().len(), 1);
            let (found, _) = read_skipping_corrupt(&store).await;
            assert_eq!(found.len() as u64, COUNT - 1);
        });
    }
}

#[test]
fn recovering_twice_leaves_the_same_bytes_as_recovering_once() {
    for seed in 0..20 {
        let world = World::new(seed);
        let node = world.node("broker");
        let rng = world.stream("test");
        world.block_on(async {
            let store = open(&world, &node, small(FlushMode::Async)).await.unwrap();
            for _ in 0..rng.below(200) {
                let (topic, queue_id) = QUEUES[rng.below(4) as usize];
                append(&store, &store.queue(topic, queue_id), &[7; 700]).await.unwrap();
                world.sleep(std::time::Duration::from_millis(rng.below(20))).await;
            }
            drop(store);
            world.power_fail(&node);
            world.restart(&node);
            let mut images = Vec::new();
            for _ in 0..2 {
                let store = open(&world, &node, small(FlushMode::Async)).await.unwrap();
                let held: usize = {
                    let mut held = 0;
                    for queue in store.queues() {
                        held += read_all(&store, &queue).await.len();
                    }
                    held
                };
                let mut files = world.disk_image(&node).cache;
                // Ignore empty files, because the next segment may or may not have been prepared.
                files.retain(|path, bytes| {
                    let derived = path.contains("/commitlog/") || path.contains("/consumequeue/");
                    derived && bytes.iter().any(|byte| *byte != 0)
                });
                images.push((held, files));
                world.kill(&node);
                world.restart(&node);
            }
            assert_eq!(images[0].0, images[1].0, "seed {seed}");
            for (path, bytes) in &images[0].1 {
                assert!(images[1].1.get(path) == Some(bytes), "seed {seed}: {path}");
            }
            assert_eq!(images[0].1.len(), images[1].1.len(), "seed {seed}");
        });
    }
}

#[test]
fn replica_of_a_corrupt_log_has_all_valid_records() {
    for at in [4, 24, 300] {
        let world = World::new(5);
        let (node, slave) = (world.node("broker"), world.node("slave"));
        world.block_on(async {
            filled(&world, &node).await;
            assert!(fault::bit_rot::flip(&world, &node, &segment_path(1), (at, 3)));
            world.restart(&node);
            let store = open(&world, &node, small(FlushMode::Async)).await.unwrap();
            let copy =
                open(&world, &slave, replica_config(&small(FlushMode::Async))).await.unwrap();
            catch_up(&world, &store, &copy).await;
            assert_eq!(copy.replicated_to(), store.replicated_to());
            let (found, _) = read_skipping_corrupt(&copy).await;
            assert_eq!(found.len() as u64, COUNT - 1, "bit 3 of byte {at}");
            assert_eq!(found, read_skipping_corrupt(&store).await.0);
            // The replica also quarantines the range, and the quarantine survives a restart.
            copy.shutdown().await.unwrap();
            world.restart(&slave);
            let copy =
                open(&world, &slave, replica_config(&small(FlushMode::Async))).await.unwrap();
            assert_eq!(copy.quarantined().len(), 1);
            assert_eq!(read_skipping_corrupt(&copy).await.0, found);
        });
    }
}

#[test]
fn search_by_time_finds_the_messages_before_the_gap_of_a_corrupt_record() {
    for lost in 1..8 {
        let world = World::new(4);
        let node = world.node("broker");
        world.block_on(async {
            let store = open(&world, &node, small(FlushMode::Sync)).await.unwrap();
            let mut starts = Vec::new();
            for _ in 0..9 {
                starts.push(
                    append(&store, &store.queue("Orders", 1), b"body").await.unwrap().physical.0,
                );
            }
            store.shutdown().await.unwrap();
            world.restart(&node);
            assert!(fault::bit_rot::flip(&world, &node, &segment_path(0), (starts[lost] + 89, 3)));
            forget_queues(&world, &node).await;
            let store = open(&world, &node, small(FlushMode::Sync)).await.unwrap();
            store.caught_up().await.unwrap();
            let queue = store.queue("Orders", 1);
            for (time, expected) in [(1, 0), (u64::MAX, 9)] {
                let found = store.search_offset(&queue, time, Boundary::Lower).await.unwrap();
                assert_eq!(found.0, expected, "message {lost} is corrupt");
            }
        });
    }
}

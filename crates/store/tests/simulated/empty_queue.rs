//! Tests queues that have lost some or all of their messages. The minimum offset must never exceed
//! the end offset (RocketMQ #10417), and a corrupt entry must not move it.

use std::time::Duration;

use sim::{Node, World, fault};
use store::{FlushMode, Hours, QueueHandle, Retention, Store, StoreConfig};

use crate::harness::{append, open, read_all, small};

/// The retention time in these tests.
const KEPT: Duration = Duration::from_secs(600);
/// The directory of the only queue.
const QUEUE: &str = "store/consumequeue/Orders/0";

/// Returns a configuration that deletes expired segments at any hour.
fn expiring() -> StoreConfig {
    let retention = Retention {
        reserved_ms: KEPT.as_millis() as u64,
        hours: Hours::ALL,
        ..Retention::default()
    };
    StoreConfig { retention, ..small(FlushMode::Sync) }
}

/// Appends `count` messages of 4,000 bytes. About 16 fit into a segment.
async fn fill(store: &Store, queue: &QueueHandle, count: usize) {
    for _ in 0..count {
        let appended = append(store, queue, &[1; 4_000]).await.unwrap();
        store.acknowledgeable().wait(appended.end).await.unwrap();
    }
    store.dispatched().wait(store.appended().reached()).await.unwrap();
}

/// Returns a store with one queue whose first file retention has deleted, and the queue's minimum
/// and end offsets.
async fn headless(world: &World, node: &Node) -> (Store, QueueHandle, (u64, u64)) {
    let store = open(world, node, expiring()).await.unwrap();
    let queue = store.queue("Orders", 0);
    fill(&store, &queue, 40).await;
    world.sleep(KEPT).await;
    fill(&store, &queue, 41).await;
    world.sleep(Duration::from_secs(30)).await;
    let bounds = (queue.min_offset().0, queue.max_offset().0);
    assert!(bounds.0 >= 20, "{bounds:?}: the first file is gone");
    (store, queue, bounds)
}

async fn remove_all(world: &World, node: &Node, directory: &str) {
    let disk = world.runtime(node).disk;
    for file in disk.list(directory).await.unwrap() {
        disk.remove_file(&format!("{directory}/{}", file.name)).await.unwrap();
    }
}

#[test]
fn fully_truncated_queue_has_no_minimum_offset_above_its_end() {
    let world = World::new(1);
    let node = world.node("broker");
    world.block_on(async {
        let _store = headless(&world, &node).await;
        world.kill(&node);
        world.restart(&node);
        // Replace the log with an empty one and remove the checkpoint, so that no entry has a
        // record.
        remove_all(&world, &node, "store/commitlog").await;
        let disk = world.runtime(&node).disk;
        disk.create_segment("store/commitlog/00000000000000000000", 64 << 10).await.unwrap();
        disk.remove_file("store/checkpoint").await.unwrap();
        // A store of format 3 does not have this file, from which the queue would continue.
        disk.remove_file("store/expired.json").await.unwrap();
        let store = open(&world, &node, expiring()).await.unwrap();
        let queue = store.queue("Orders", 0);
        assert_eq!((queue.min_offset().0, queue.max_offset().0), (0, 0));
        let appended = append(&store, &queue, b"the first again").await.unwrap();
        store.dispatched().wait(appended.end).await.unwrap();
        assert_eq!(appended.queue_offset.0, 0);
        assert_eq!((queue.min_offset().0, queue.max_offset().0), (0, 1));
        assert_eq!(read_all(&store, &queue).await.len(), 1);
    });
}

#[test]
fn queue_without_files_recovers_its_offsets_from_the_log() {
    for is_clean in [true, false] {
        let world = World::new(2);
        let node = world.node("broker");
        world.block_on(async {
            let (store, queue, (min, max)) = headless(&world, &node).await;
            let count = read_all(&store, &queue).await.len();
            if is_clean {
                store.shutdown().await.unwrap();
            } else {
                world.power_fail(&node);
            }
            world.restart(&node);
            remove_all(&world, &node, QUEUE).await;
            let store = open(&world, &node, expiring()).await.unwrap();
            store.caught_up().await.unwrap();
            let queue = store.queue("Orders", 0);
            assert_eq!((queue.min_offset().0, queue.max_offset().0), (min, max), "{is_clean}");
            assert_eq!(read_all(&store, &queue).await.len(), count);
            let appended = append(&store, &queue, b"the next").await.unwrap();
            assert_eq!(appended.queue_offset.0, max, "no queue offset is reused");
        });
    }
}

#[test]
fn corrupt_entry_does_not_shift_the_expired_offsets() {
    let expired_with = |corrupt: Option<u64>, is_expired: bool| {
        let world = World::new(3);
        let node = world.node("broker");
        let corrupt_if = |is_due: bool| {
            let Some(offset) = corrupt.filter(|_| is_due) else { return };
            let file = format!("{QUEUE}/{:020}", offset / 20 * 400);
            assert!(fault::bit_rot::flip(&world, &node, &file, (offset % 20 * 20, 3)));
        };
        world.block_on(async {
            let store = open(&world, &node, expiring()).await.unwrap();
            fill(&store, &store.queue("Orders", 0), 40).await;
            world.sleep(KEPT / 2).await;
            corrupt_if(!is_expired);
            world.sleep(KEPT).await;
            corrupt_if(is_expired);
            world.kill(&node);
            world.restart(&node);
            let store = open(&world, &node, expiring()).await.unwrap();
            store.caught_up().await.unwrap();
            store.expired_offsets(0).await.unwrap().topics["Orders"][&0]
        })
    };
    let next = expired_with(None, false);
    for corrupt in [20, next - 5, next - 1, next] {
        for is_expired in [false, true] {
            assert_eq!(expired_with(Some(corrupt), is_expired), next, "{corrupt} {is_expired}");
        }
    }
}

/// Regression test. The binary search for the minimum offset hit a corrupt entry that pointed below
/// the log, and treated all earlier messages as deleted.
#[test]
fn corrupt_entry_does_not_hide_earlier_messages() {
    for is_reopened in [false, true] {
        let world = World::new(3);
        let node = world.node("broker");
        world.block_on(async {
            let (store, queue, (min, max)) = headless(&world, &node).await;
            let before = read_all(&store, &queue).await.len();
            if is_reopened {
                world.kill(&node);
                world.restart(&node);
            }
            // Make one entry per file point below the log, which starts beyond 2^16, by clearing
            // its high bytes.
            for queue_offset in (min + 1..max).filter(|queue_offset| queue_offset % 20 == 7) {
                let file = format!("{QUEUE}/{:020}", queue_offset / 20 * 400);
                let at = queue_offset % 20 * 20;
                let entry = world.disk_image(&node).cache[&file].slice(at as usize..);
                for (byte, bits) in entry[..6].iter().enumerate() {
                    for bit in (0..8).filter(|bit| bits >> bit & 1 == 1) {
                        assert!(fault::bit_rot::flip(
                            &world,
                            &node,
                            &file,
                            (at + byte as u64, bit)
                        ));
                    }
                }
            }
            let (store, queue) = if is_reopened {
                let store = open(&world, &node, expiring()).await.unwrap();
                store.caught_up().await.unwrap();
                let queue = store.queue("Orders", 0);
                (store, queue)
            } else {
                // Wait long enough for a cleaning pass.
                world.sleep(Duration::from_secs(30)).await;
                (store, queue)
            };
            assert_eq!((queue.min_offset().0, queue.max_offset().0), (min, max), "{is_reopened}");
            assert_eq!(read_all(&store, &queue).await.len(), before, "{is_reopened}");
        });
    }
}

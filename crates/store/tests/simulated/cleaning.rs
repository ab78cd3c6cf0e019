//! Tests the deletion of old segments by age, by disk usage and on request, and that the remaining
//! messages are still served.

use std::time::Duration;

use message::QueueOffset;
use sim::{Node, World, fault};
use store::{
    AppendError, Busy, FlushMode, GetRequest, GetStatus, Hours, QueueHandle, Retention, Store,
    StoreConfig, StoreHandles,
};

use crate::harness::{append, open, read_all, small};

/// The retention time in these tests.
const KEPT: Duration = Duration::from_secs(600);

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
    store.expedite_dispatch(store.appended().reached());
    store.dispatched().wait(store.appended().reached()).await.unwrap();
}

fn segments(world: &World, node: &Node) -> usize {
    let image = world.disk_image(node).cache;
    image.keys().filter(|path| path.contains("commitlog/")).count()
}

async fn get(store: &Store, queue: &QueueHandle, from: u64) -> store::GetResult {
    let (filter, from) = (|_| true, QueueOffset(from));
    store.get(&GetRequest { queue, from, count_max: 32, bytes_max: 1 << 18, filter: &filter }).await
}

#[test]
fn expired_segments_and_their_queue_files_stay_deleted_after_restart() {
    let world = World::new(1);
    let node = world.node("broker");
    world.block_on(async {
        let store = open(&world, &node, expiring()).await.unwrap();
        let queue = store.queue("Orders", 0);
        fill(&store, &queue, 40).await;
        let held = get(&store, &queue, 0).await.messages;
        let bytes = held[0].to_vec();
        world.sleep(KEPT).await;
        fill(&store, &queue, 1).await;
        world.sleep(Duration::from_secs(30)).await;
        let min = queue.min_offset().0;
        assert!(store.min_offset().0 > 0 && min > 0, "{} {min}", store.min_offset());
        assert_eq!(held[0], bytes, "a reader's slice stays valid");
        let outcome = get(&store, &queue, 0).await;
        assert_eq!((outcome.status, outcome.next_begin.0), (GetStatus::OffsetTooSmall, min));
        let there = read_all(&store, &queue).await;
        assert_eq!(there.len() as u64, 41 - min);
        assert_eq!(
            there[0].1.physical,
            store.min_offset().0,
            "the first remaining message is served"
        );
        let files = |topic: &str| {
            let image = world.disk_image(&node).cache;
            image.keys().filter(|path| path.contains(topic)).count()
        };
        assert_eq!(files("consumequeue/Orders/0"), 2, "one file of 20 entries was removed");

        world.power_fail(&node);
        world.restart(&node);
        let store = open(&world, &node, expiring()).await.unwrap();
        let queue = store.queue("Orders", 0);
        assert_eq!((queue.min_offset().0, queue.max_offset().0), (min, 41));
        assert_eq!(read_all(&store, &queue).await, there);
    });
}

#[test]
fn no_segment_is_deleted_until_retention_is_enabled() {
    let world = World::new(2);
    let node = world.node("broker");
    world.block_on(async {
        let runtime::Runtime { disk, clock, tasks, .. } = world.runtime(&node);
        let opening = Store::open(StoreHandles { disk, clock, tasks }, expiring());
        let store = world.on(&node, opening).await.unwrap().unwrap();
        fill(&store, &store.queue("Orders", 0), 40).await;
        fault::full_disk::fill(&world, &node, 95);
        world.sleep(KEPT * 2).await;
        assert_eq!(store.min_offset().0, 0);
        store.enable_retention();
        world.sleep(Duration::from_secs(30)).await;
        assert_eq!(store.min_offset().0, 2 * (64 << 10));
    });
}

#[test]
fn segment_that_closes_while_the_clock_is_behind_does_not_expire_early() {
    let world = World::new(2);
    let node = world.node("broker");
    world.block_on(async {
        let store = open(&world, &node, expiring()).await.unwrap();
        let queue = store.queue("Orders", 0);
        fill(&store, &queue, 10).await;
        fault::clock::jump(&world, &node, -86_400_000);
        fill(&store, &queue, 10).await;
        fault::clock::repair(&world, &node);
        fill(&store, &queue, 20).await;
        world.sleep(KEPT / 2).await;
        assert_eq!(store.min_offset().0, 0);
        world.sleep(KEPT).await;
        assert_eq!(store.min_offset().0, 2 * (64 << 10));
    });
}

#[test]
fn unexpired_and_active_segments_are_kept() {
    let world = World::new(2);
    let node = world.node("broker");
    world.block_on(async {
        let store = open(&world, &node, expiring()).await.unwrap();
        let queue = store.queue("Orders", 0);
        fill(&store, &queue, 40).await;
        store.delete_expired();
        world.sleep(KEPT - Duration::from_secs(60)).await;
        assert_eq!(store.min_offset().0, 0, "nothing is old enough");
        world.sleep(KEPT * 10).await;
        assert_eq!(store.min_offset().0, 2 * (64 << 10), "the third segment is active");
        assert_eq!(segments(&world, &node), 2, "the fourth segment is prepared");
        fill(&store, &queue, 1).await;
        assert!(get(&store, &queue, 40).await.status == GetStatus::Found);
    });
}

#[test]
fn only_a_manual_request_deletes_outside_the_configured_hours() {
    let world = World::new(3);
    let node = world.node("broker");
    world.block_on(async {
        let now_ms = world.runtime(&node).clock.now_ms();
        let far_hour = (now_ms / 3_600_000 + 12) % 24;
        let mut config = expiring();
        config.retention.hours = far_hour.to_string().parse().unwrap();
        let store = open(&world, &node, config).await.unwrap();
        let queue = store.queue("Orders", 0);
        fill(&store, &queue, 40).await;
        world.sleep(KEPT * 2).await;
        assert_eq!(store.min_offset().0, 0);
        store.delete_expired();
        world.sleep(Duration::from_secs(2)).await;
        assert_eq!(store.min_offset().0, 2 * (64 << 10));
    });
}

#[test]
fn full_disk_rejects_appends_until_the_oldest_segments_are_deleted() {
    let world = World::new(4);
    let node = world.node("broker");
    world.block_on(async {
        let config = StoreConfig { retention: Retention::default(), ..expiring() };
        let store = open(&world, &node, config).await.unwrap();
        let queue = store.queue("Orders", 0);
        fill(&store, &queue, 100).await;
        let space = world.runtime(&node).disk.space().unwrap();
        let used = space.total - space.available;
        fault::full_disk::capacity(&world, &node, used * 100 / 92);
        world.sleep(Duration::from_secs(10)).await;
        let refused = append(&store, &queue, b"too full").await.unwrap_err();
        assert!(matches!(refused, AppendError::Busy { cause: Busy::Disk, .. }), "{refused:?}");
        assert!(refused.to_string().starts_with("[DISK]"), "{refused}");
        world.sleep(Duration::from_secs(15)).await;
        assert_eq!(store.disk_full(), None, "the oldest segments were deleted");
        let min = queue.min_offset().0;
        assert!((1..50).contains(&min), "no more than necessary was deleted: {min}");
        fill(&store, &queue, 1).await;
        assert_eq!(read_all(&store, &queue).await.len() as u64, 101 - min);
    });
}

#[test]
fn without_forced_deletion_a_full_disk_rejects_appends_until_space_is_freed() {
    let world = World::new(5);
    let node = world.node("broker");
    world.block_on(async {
        let mut config = expiring();
        config.retention = Retention { forcible: false, ..Retention::default() };
        let store = open(&world, &node, config).await.unwrap();
        let queue = store.queue("Orders", 0);
        fill(&store, &queue, 40).await;
        fault::full_disk::capacity(&world, &node, 5 * (64 << 10));
        world.sleep(Duration::from_secs(60)).await;
        fault::full_disk::capacity(&world, &node, 4 * (64 << 10));
        world.sleep(Duration::from_secs(60)).await;
        assert!(append(&store, &queue, b"too full").await.is_err());
        assert_eq!(store.min_offset().0, 0);
        fault::full_disk::capacity(&world, &node, 1 << 30);
        world.sleep(Duration::from_secs(2)).await;
        fill(&store, &queue, 1).await;
        assert_eq!(read_all(&store, &queue).await.len(), 41);
    });
}

#[test]
fn queues_are_cleaned_for_segments_deleted_before_a_restart() {
    let world = World::new(6);
    let node = world.node("broker");
    world.block_on(async {
        let store = open(&world, &node, expiring()).await.unwrap();
        let queue = store.queue("Orders", 0);
        fill(&store, &queue, 40).await;
        world.sleep(KEPT - Duration::from_secs(20)).await;
        let of_queue = |path: &&String| path.contains("consumequeue/Orders/0");
        // Stop during the delay after the second and last segment deletion.
        while store.min_offset().0 < 2 * (64 << 10) {
            world.sleep(Duration::from_millis(1)).await;
        }
        let image = world.disk_image(&node).cache;
        assert_eq!(image.keys().filter(of_queue).count(), 2, "the queue has not been cleaned yet");
        world.kill(&node);
        world.restart(&node);
        let _store = open(&world, &node, expiring()).await.unwrap();
        world.sleep(Duration::from_secs(30)).await;
        let image = world.disk_image(&node).cache;
        assert_eq!(image.keys().filter(of_queue).count(), 1, "the first file was removed");
    });
}

/// Regression test for scenario `retention`, seed 60. A queue's last file is kept even if it is
/// stale. When the queue later started a new file, the stale one was not removed until the log lost
/// another segment.
#[test]
fn stale_last_file_is_removed_once_the_queue_has_a_new_file() {
    let world = World::new(7);
    let node = world.node("broker");
    world.block_on(async {
        let store = open(&world, &node, expiring()).await.unwrap();
        let (orders, bills) = (store.queue("Orders", 0), store.queue("Bills", 0));
        fill(&store, &orders, 20).await;
        fill(&store, &bills, 20).await;
        world.sleep(KEPT * 2).await;
        let log_start = store.min_offset();
        let files = || {
            let image = world.disk_image(&node).cache;
            image.keys().filter(|path| path.contains("consumequeue/Orders/0")).count()
        };
        assert_eq!(
            (orders.min_offset().0, files()),
            (20, 1),
            "the last file is kept without messages"
        );

        fill(&store, &orders, 1).await;
        world.sleep(Duration::from_secs(1)).await;
        assert_eq!(store.min_offset(), log_start, "no further segment was deleted");
        assert_eq!((orders.min_offset().0, files()), (20, 1), "the stale file was removed");
        assert_eq!(read_all(&store, &orders).await.len(), 1);
    });
}

/// Regression test for scenario `delay_power`. The stale file was removed before the next message
/// was flushed, so after a power loss the queue restarted at offset 0.
#[test]
fn a_stale_file_stays_until_the_next_message_is_durable() {
    let world = World::new(7);
    let node = world.node("broker");
    world.block_on(async {
        let flush = store::FlushMode::Async;
        let config = store::StoreConfig { flush, flush_pages_least: 1_000, ..expiring() };
        let store = open(&world, &node, config).await.unwrap();
        let (orders, bills) = (store.queue("Orders", 0), store.queue("Bills", 0));
        fill(&store, &orders, 20).await;
        fill(&store, &bills, 20).await;
        world.sleep(KEPT * 2 + Duration::from_secs(30)).await;
        let files = || {
            let image = world.disk_image(&node).cache;
            image.keys().filter(|path| path.contains("consumequeue/Orders/0")).count()
        };
        assert_eq!((orders.min_offset().0, files()), (20, 1));
        fill(&store, &orders, 1).await;
        world.sleep(Duration::from_secs(1)).await;
        assert_eq!(files(), 2, "only the old file durably records offset 20");
        world.sleep(Duration::from_secs(30)).await;
        assert_eq!(files(), 1);
    });
}

/// The corrupt entry pointed beyond the log, so its message never appeared to be durable.
#[test]
fn a_stale_file_is_removed_although_the_next_entry_is_corrupt() {
    let world = World::new(7);
    let node = world.node("broker");
    world.block_on(async {
        let config =
            StoreConfig { flush: FlushMode::Async, flush_pages_least: 1_000, ..expiring() };
        let store = open(&world, &node, config).await.unwrap();
        let (orders, bills) = (store.queue("Orders", 0), store.queue("Bills", 0));
        fill(&store, &orders, 20).await;
        fill(&store, &bills, 20).await;
        world.sleep(KEPT * 2 + Duration::from_secs(30)).await;
        fill(&store, &orders, 2).await;
        let path = |base: u64| format!("store/consumequeue/Orders/0/{base:020}");
        let file = world.runtime(&node).disk.open_sparse(&path(400)).await.unwrap();
        // Set a high bit in the log offset of entry 20.
        file.write_at(2, &[&[1]]).unwrap();
        let has_stale_file = || world.disk_image(&node).cache.contains_key(&path(0));
        assert!(has_stale_file());
        world.sleep(Duration::from_secs(30)).await;
        assert!(!has_stale_file());
    });
}

#[test]
fn retention_waits_for_a_pending_transaction() {
    for (progress, is_pending) in [(1, true), (2, false)] {
        let world = World::new(1);
        let node = world.node("broker");
        world.block_on(async {
            let store = open(&world, &node, expiring()).await.unwrap();
            store.retain_transactions(move || progress);
            fill(&store, &store.queue(message::topic::TRANS_HALF, 0), 2).await;
            fill(&store, &store.queue("Orders", 0), 40).await;
            world.sleep(2 * KEPT).await;
            assert_eq!(store.min_offset().0 == 0, is_pending);
        });
    }
}

#[test]
fn queue_offsets_are_durable_before_their_segment_is_deleted() {
    let world = World::new(1);
    let node = world.node("broker");
    world.block_on(async {
        let store = open(&world, &node, expiring()).await.unwrap();
        fill(&store, &store.queue("Quiet", 0), 2).await;
        fill(&store, &store.queue("Orders", 0), 40).await;
        world.sleep(KEPT).await;
        while store.min_offset().0 == 0 {
            world.sleep(Duration::from_millis(10)).await;
        }
        let files = world.disk_image(&node).durable;
        let (_, file) = files.iter().find(|(path, _)| path.ends_with("expired.json")).unwrap();
        assert!(String::from_utf8_lossy(file).contains(r#""Quiet":{"0":2}"#));
    });
}

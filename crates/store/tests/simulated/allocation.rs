//! Tests incremental block allocation. An append that lacks blocks waits for its own blocks and for
//! nothing else.

use std::time::Duration;

use sim::{Node, World, fault};
use store::{AppendError, FlushMode, Store, StoreConfig};

use crate::harness::{append_plain, message, open, read_all, small};

/// A body length that exceeds the initial allocation of a new segment.
const LONG: usize = 3 << 20;

fn config() -> StoreConfig {
    StoreConfig { segment_size: 8 << 20, ..small(FlushMode::Async) }
}

/// Appends a message, retrying up to ten times after `segment_ready` returns.
async fn append_soon(world: &World, node: &Node, store: &Store, len: usize) {
    let clock = world.runtime(node).clock;
    let (queue, body) = (store.queue("Orders", 0), vec![1; len]);
    for _ in 0..10 {
        match store.appender().append(&message(&queue, &body, &[b"TAGS\x01A"])) {
            Err(AppendError::SegmentNotReady) => {}
            appended => {
                appended.expect("the disk has space");
                return;
            }
        }
        // Start waiting late, to cover the case in which the blocks are already allocated.
        world.sleep(Duration::from_secs(1)).await;
        let ready = clock.timeout(Duration::from_secs(60), store.segment_ready()).await;
        ready.expect("the segment becomes ready").expect("the store has not failed");
    }
    panic!("no space for {len} bytes after ten attempts");
}

async fn start(world: &World, node: &Node) -> Store {
    open(world, node, config()).await.expect("the store opens")
}

#[test]
fn first_message_may_exceed_the_initial_allocation() {
    let world = World::new(1);
    let node = world.node("store");
    world.block_on(async {
        let store = start(&world, &node).await;
        append_soon(&world, &node, &store, LONG).await;
    });
}

/// Retention needs free space for a checkpoint, although a segment is a large share of this disk.
#[test]
fn busy_log_does_not_allocate_the_free_space_of_a_small_disk() {
    const CAPACITY: u64 = 50 << 20;
    let world = World::new(3);
    let node = world.node("store");
    fault::full_disk::capacity(&world, &node, CAPACITY);
    world.block_on(async {
        let store = start(&world, &node).await;
        let disk = world.runtime(&node).disk;
        while store.appended().reached() < CAPACITY / 4 * 3 {
            append_soon(&world, &node, &store, 100_000).await;
            world.sleep(Duration::from_millis(100)).await;
            let available = disk.space().expect("the disk works").available;
            assert!(available > CAPACITY / 10, "only {available} bytes are free");
        }
    });
}

/// A long message lacks blocks in the next segment, and its producer does not retry. Short messages
/// must still go into the current segment.
#[test]
fn short_messages_do_not_wait_for_the_blocks_of_a_long_one() {
    let world = World::new(2);
    let node = world.node("store");
    world.block_on(async {
        let store = start(&world, &node).await;
        let queue = store.queue("Orders", 0);
        for _ in 0..6 {
            append_plain(&store, &queue, &[1; 900_000]).await.expect("the disk has space");
            world.sleep(Duration::from_secs(1)).await;
        }
        let body = vec![2; LONG];
        let long = store.appender().append(&message(&queue, &body, &[]));
        assert!(matches!(long, Err(AppendError::SegmentNotReady)), "{long:?}");
        world.sleep(Duration::from_secs(1)).await;
        for _ in 0..40 {
            append_soon(&world, &node, &store, 60_000).await;
        }
    });
}

/// If `has_room` succeeds for a batch, all its messages can be appended, even across a segment
/// boundary.
#[test]
fn batch_that_passes_has_room_is_appended_completely() {
    let world = World::new(3);
    let node = world.node("store");
    world.block_on(async {
        let store = start(&world, &node).await;
        let queue = store.queue("Orders", 0);
        for _ in 0..6 {
            append_plain(&store, &queue, &[1; 1_000_000]).await.expect("the disk has space");
            world.sleep(Duration::from_secs(1)).await;
        }
        let body = vec![2; 100_000];
        for _ in 0..10 {
            {
                let mut appender = store.appender();
                if appender.has_room(30 * 101_000).is_ok() {
                    for number in 0..30 {
                        let appended = appender.append(&message(&queue, &body, &[]));
                        appended.unwrap_or_else(|error| panic!("message {number}: {error}"));
                    }
                    return;
                }
            }
            world.sleep(Duration::from_secs(1)).await;
        }
        panic!("the batch never got space");
    });
}

/// The first segment was created with a smaller configured size.
#[test]
fn message_too_long_for_an_old_empty_segment_goes_into_the_next() {
    let world = World::new(4);
    let node = world.node("store");
    world.block_on(async {
        let short = open(&world, &node, small(FlushMode::Async)).await.expect("the store opens");
        short.shutdown().await.expect("the shutdown succeeds");
        world.restart(&node);
        let store = start(&world, &node).await;
        append_soon(&world, &node, &store, 100_000).await;
    });
}

/// A process is killed and the disk is full. Its segments are only partly allocated, and opening
/// them must not need more blocks.
#[test]
fn a_store_opens_on_a_full_disk() {
    let world = World::new(5);
    let node = world.node("store");
    world.block_on(async {
        let config = || StoreConfig { queue_flush_interval_ms: 3_600_000, ..config() };
        let store = open(&world, &node, config()).await.expect("the store opens");
        for _ in 0..7 {
            let queue = store.queue("Orders", 0);
            append_plain(&store, &queue, &[1; 1_000_000]).await.expect("the disk has space");
        }
        store.shutdown().await.expect("the shutdown succeeds");
        world.restart(&node);
        let store = open(&world, &node, config()).await.expect("the store opens");
        let queue = store.queue("Orders", 0);
        // The second message rolls over to the next segment and leaves partly unallocated padding.
        for len in [500_000, 900_000] {
            append_plain(&store, &queue, &vec![1; len]).await.expect("the disk has space");
        }
        assert!(store.appended().reached() > 8 << 20, "the next segment is written");
        store.dispatched().wait(store.appended().reached()).await.expect("dispatch succeeds");
        let space = world.runtime(&node).disk.space().expect("the disk reports its space");
        world.kill(&node);
        // Shrink the disk further, so that it stays full even if startup frees some space.
        let used = space.total - space.available;
        fault::full_disk::capacity(&world, &node, used - (4 << 20));
        world.restart(&node);
        let store = open(&world, &node, config()).await.expect("the store opens on a full disk");
        assert_eq!(read_all(&store, &store.queue("Orders", 0)).await.len(), 9);
        fault::full_disk::capacity(&world, &node, 1 << 40);
        world.sleep(Duration::from_secs(5)).await;
        append_soon(&world, &node, &store, LONG).await;
    });
}

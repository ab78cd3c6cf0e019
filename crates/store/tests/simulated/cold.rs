//! Tests reads of data that is not in the page cache: the smaller size limits, the rate limit and
//! read-ahead.

use std::time::Duration;

use message::QueueOffset;
use runtime::SegmentFile;
use sim::{Node, World};
use store::{FlushMode, GetRequest, GetResult, GetStatus, QueueHandle, Store, StoreConfig};

use crate::harness::{append, open, small};

/// Opens the first segment of the log directly, bypassing the store.
async fn first_segment(world: &World, node: &Node) -> SegmentFile {
    let disk = world.runtime(node).disk;
    disk.open_segment("store/commitlog/00000000000000000000").await.unwrap()
}

/// Evicts the segment from the page cache and waits for the store's cached residency checks to
/// expire.
async fn evict(world: &World, segment: &SegmentFile) {
    segment.release(0..segment.len());
    world.control().sleep(Duration::from_millis(100)).await;
}

/// Returns a reopened store with `count` messages of `len` bytes that an earlier process wrote.
async fn written(
    world: &World,
    node: &Node,
    config: &StoreConfig,
    (count, len): (usize, usize),
) -> Store {
    let store = open(world, node, config.clone()).await.unwrap();
    for _ in 0..count {
        append(&store, &store.queue("Orders", 0), &vec![1; len]).await.unwrap();
    }
    store.shutdown().await.unwrap();
    world.restart(node);
    let store = open(world, node, config.clone()).await.unwrap();
    let queue = store.queue("Orders", 0);
    queue.caught_up().await.unwrap();
    assert_eq!(queue.max_offset(), QueueOffset(count as u64));
    store
}

async fn get(store: &Store, queue: &QueueHandle, from: u64) -> GetResult {
    let request = GetRequest {
        queue,
        from: QueueOffset(from),
        count_max: 32,
        bytes_max: 256 << 10,
        filter: &|_| true,
    };
    store.get(&request).await
}

#[test]
fn cold_reads_return_smaller_batches() {
    let world = World::new(1);
    let node = world.node("broker");
    world.block_on(async {
        let config = StoreConfig { queue_segment_entries: 300, ..small(FlushMode::Async) };
        let store = written(&world, &node, &config, (100, 100)).await;
        let queue = store.queue("Orders", 0);
        let segment = first_segment(&world, &node).await;
        assert_eq!(get(&store, &queue, 0).await.count, 32, "recovery has just read it");
        evict(&world, &segment).await;
        let cold = get(&store, &queue, 0).await;
        assert_eq!((cold.status, cold.count, cold.next_begin.0), (GetStatus::Found, 8, 8));
        let end = store.appended().reached();
        assert!(segment.is_loaded(0..end), "the load reads ahead");
        assert_eq!(get(&store, &queue, 8).await.count, 32, "the next read is served from memory");
    });
}

#[test]
fn cold_read_byte_limit_exempts_the_first_message() {
    let world = World::new(2);
    let node = world.node("broker");
    world.block_on(async {
        let config = StoreConfig { disk_read_bytes_max: 5_000, ..small(FlushMode::Async) };
        let store = written(&world, &node, &config, (12, 2_300)).await;
        let queue = store.queue("Orders", 0);
        let segment = first_segment(&world, &node).await;
        segment.release(0..segment.len());
        assert_eq!(get(&store, &queue, 0).await.count, 2);
        let config = StoreConfig { disk_read_bytes_max: 1, ..config };
        store.shutdown().await.unwrap();
        world.restart(&node);
        let store = open(&world, &node, config).await.unwrap();
        let queue = store.queue("Orders", 0);
        queue.caught_up().await.unwrap();
        let segment = first_segment(&world, &node).await;
        segment.release(0..segment.len());
        assert_eq!(
            get(&store, &queue, 0).await.count,
            1,
            "the first message ignores the byte limit"
        );
    });
}

#[test]
fn rate_limit_applies_to_cold_reads_but_not_hot_reads() {
    let world = World::new(3);
    let node = world.node("broker");
    world.block_on(async {
        // This rate allows about one segment per minute.
        let config = StoreConfig { cold_read_bytes_per_s_max: 1_000, ..small(FlushMode::Async) };
        let store = written(&world, &node, &config, (100, 1_000)).await;
        let queue = store.queue("Orders", 0);
        let clock = world.runtime(&node).clock;
        let first = first_segment(&world, &node).await;
        let read = async |from: u64| {
            let begun = clock.monotonic();
            assert_eq!(get(&store, &queue, from).await.status, GetStatus::Found);
            clock.monotonic().since(begun)
        };
        first.release(0..first.len());
        assert!(read(0).await < Duration::from_secs(5), "the first read is not throttled");
        evict(&world, &first).await;
        let paid = read(0).await;
        assert!(paid > Duration::from_secs(60), "the second read is throttled: {paid:?}");
        // Appending and reading at the tail are not affected by the rate limit.
        first.release(0..first.len());
        let end = append(&store, &queue, b"new").await.unwrap().end;
        store.dispatched().wait(end).await.unwrap();
        assert_eq!(read(100).await, Duration::ZERO);
    });
}

#[test]
fn recent_data_bypassed_by_direct_io_is_exempt_from_the_rate_limit() {
    // The log has 110 KB.
    for (unbudgeted_len, is_paid_for) in [(100_000, true), (200_000, false)] {
        let world = World::new(6);
        let node = world.node("broker");
        world.block_on(async {
            let config = StoreConfig {
                cold_read_bytes_per_s_max: 1_000,
                unbudgeted_len,
                ..small(FlushMode::Async)
            };
            let store = written(&world, &node, &config, (100, 1_000)).await;
            let (clock, first) = (world.runtime(&node).clock, first_segment(&world, &node).await);
            let begun = clock.monotonic();
            for _ in 0..2 {
                evict(&world, &first).await;
                assert_eq!(get(&store, &store.queue("Orders", 0), 0).await.count, 8);
            }
            assert_eq!(clock.monotonic().since(begun) > Duration::from_secs(60), is_paid_for);
        });
    }
}

#[test]
fn sequential_reader_gets_bounded_read_ahead() {
    let world = World::new(7);
    let node = world.node("broker");
    world.block_on(async {
        const MIB: u64 = 1 << 20;
        let config = StoreConfig {
            segment_size: 16 * MIB,
            queue_segment_entries: 1_000,
            ..small(FlushMode::Async)
        };
        // Four messages fit into a response, but only one if the read has to wait for the device.
        let store = written(&world, &node, &config, (600, 60_000)).await;
        let (queue, disk) = (store.queue("Orders", 0), world.runtime(&node).disk);
        let mut segments = Vec::new();
        for base in [0, 16 * MIB, 32 * MIB] {
            segments.push(disk.open_segment(&format!("store/commitlog/{base:020}")).await.unwrap());
        }
        segments.iter().for_each(|segment| segment.release(0..segment.len()));
        let mut next = 0;
        // Read up to 21 MiB, which crosses a segment boundary.
        while next < 370 {
            let read = get(&store, &queue, next).await;
            assert!(read.count == 4 || next < 70, "the read at {next} waited for the device");
            next = read.next_begin.0;
            world.control().sleep(Duration::from_millis(50)).await;
        }
        world.control().sleep(Duration::from_secs(60)).await;
        assert!(segments[1].is_loaded(0..8 * MIB));
        assert!(!segments[2].is_loaded(0..1), "two steps ahead at most");
        store.shutdown().await.unwrap();
    });
}

#[test]
fn concurrent_readers_share_one_load() {
    let world = World::new(5);
    let node = world.node("broker");
    world.block_on(async {
        let config = StoreConfig { cold_read_bytes_per_s_max: 1_000, ..small(FlushMode::Async) };
        let store = written(&world, &node, &config, (60, 1_000)).await;
        let queue = store.queue("Orders", 0);
        let runtime = world.runtime(&node);
        let first = first_segment(&world, &node).await;
        first.release(0..first.len());
        let begun = runtime.clock.monotonic();
        let readers: Vec<_> = (0..3)
            .map(|_| {
                let (store, queue) = (store.clone(), queue.clone());
                runtime.tasks.spawn("reader", async move {
                    assert_eq!(get(&store, &queue, 0).await.status, GetStatus::Found);
                })
            })
            .collect();
        for reader in readers {
            reader.join().await;
        }
        let took = runtime.clock.monotonic().since(begun);
        assert!(took < Duration::from_secs(5), "only one load was charged: {took:?}");
    });
}

#[test]
fn record_filter_skips_unwanted_messages() {
    let world = World::new(4);
    let node = world.node("broker");
    world.block_on(async {
        let store = open(&world, &node, small(FlushMode::Async)).await.unwrap();
        let queue = store.queue("Orders", 0);
        let mut end = 0;
        for number in 0..20 {
            end = append(&store, &queue, &[number; 10]).await.unwrap().end;
        }
        store.dispatched().wait(end).await.unwrap();
        let request = GetRequest {
            queue: &queue,
            from: QueueOffset(0),
            count_max: 4,
            bytes_max: 256 << 10,
            filter: &|_| true,
        };
        let odd = store.get_where(&request, &|view| view.body[0] % 2 == 1).await;
        assert_eq!((odd.status, odd.count, odd.messages.len()), (GetStatus::Found, 4, 4));
        assert_eq!(odd.next_begin.0, 8, "the read stops after the fourth match");
        let none = store.get_where(&request, &|_| false).await;
        assert_eq!((none.status, none.next_begin.0), (GetStatus::NoMatchedMessage, 20));
    });
}

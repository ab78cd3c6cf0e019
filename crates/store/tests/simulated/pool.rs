//! Tests the transient store pool, in particular which messages a process crash may and may not
//! lose.

use std::time::Duration;

use runtime::Rng;
use sim::{Node, World, fault};
use store::{AppendError, Busy, FlushMode, PoolConfig, Store, StoreConfig};

use crate::harness::{append, message, open, pooled, read_all};

/// Opens a store on a new node and creates the file of one queue.
async fn ready(world: &World, config: StoreConfig) -> (Node, Store) {
    let node = world.node("broker");
    let store = open(world, &node, config).await.unwrap();
    let queue = store.queue("Orders", 0);
    let first = append(&store, &queue, b"the queue has its file").await.unwrap();
    store.dispatched().wait(first.end).await.unwrap();
    (node, store)
}

/// Restarts the store and returns the number of messages in the queue.
async fn left(world: &World, node: &Node, config: StoreConfig) -> usize {
    world.restart(node);
    let store = open(world, node, config).await.unwrap();
    read_all(&store, &store.queue("Orders", 0)).await.len()
}

#[test]
fn kill_loses_only_uncommitted_messages_which_were_never_visible() {
    let world = World::new(1);
    world.block_on(async {
        let (node, store) = ready(&world, pooled()).await;
        let queue = store.queue("Orders", 0);
        let appended = append(&store, &queue, b"in a buffer").await.unwrap();
        store.acknowledgeable().wait(appended.end).await.unwrap();
        assert!(store.visible().reached() < appended.end, "it is acknowledged, not committed");
        assert_eq!(store.message_at(appended.physical).await.unwrap(), None);
        world.sleep(Duration::from_millis(150)).await;
        assert_eq!(queue.max_offset().0, 1, "an uncommitted message must not be visible");
        world.kill(&node);
        assert_eq!(left(&world, &node, pooled()).await, 1);
    });
}

#[test]
fn kill_after_the_commit_interval_loses_nothing() {
    let world = World::new(2);
    world.block_on(async {
        let (node, store) = ready(&world, pooled()).await;
        let queue = store.queue("Orders", 0);
        let appended = append(&store, &queue, b"committed in time").await.unwrap();
        world.sleep(Duration::from_millis(201)).await;
        assert_eq!(store.visible().reached(), appended.end);
        world.kill(&node);
        assert_eq!(left(&world, &node, pooled()).await, 2);
    });
}

#[test]
fn enough_pages_are_committed_at_once() {
    let world = World::new(3);
    world.block_on(async {
        let (_, store) = ready(&world, pooled()).await;
        let queue = store.queue("Orders", 0);
        let appended = append(&store, &queue, &[7; 4 * 4096]).await.unwrap();
        world.sleep(Duration::from_millis(1)).await;
        assert_eq!(store.visible().reached(), appended.end);
    });
}

/// Returns a configuration whose pool commits rarely, so that its buffers fill up.
fn lazy() -> StoreConfig {
    let pool = PoolConfig {
        buffers: 2,
        commit_interval_ms: 10_000,
        commit_thorough_ms: 10_000,
        commit_pages_least: 1_000,
    };
    StoreConfig { pool: Some(pool), ..pooled() }
}

#[test]
fn exhausted_pool_rejects_appends_until_the_next_commit() {
    let world = World::new(4);
    world.block_on(async {
        let (_, store) = ready(&world, lazy()).await;
        let queue = store.queue("Orders", 0);
        let mut taken = 1;
        let refused = loop {
            match append(&store, &queue, &[1; 3_000]).await {
                Ok(_) => taken += 1,
                Err(refused) => break refused,
            }
        };
        assert!(matches!(refused, AppendError::Busy { cause: Busy::Memory, .. }), "{refused:?}");
        assert!((20..=43).contains(&taken), "{taken} of 3,000 bytes in two buffers of 64 KiB");
        let again = append(&store, &queue, &[1; 3_000]).await;
        assert!(matches!(again, Err(AppendError::Busy { cause: Busy::Memory, .. })));
        world.sleep(Duration::from_secs(10)).await;
        let appended = append(&store, &queue, b"room again").await.unwrap();
        assert_eq!(appended.queue_offset.0, taken, "a rejection consumes no queue offset");
        assert_eq!(store.poisoned(), None);
        store.shutdown().await.unwrap();
    });
}

/// Checks for space and appends a batch under the same lock. Returns the number of messages
/// appended.
fn append_batch(store: &Store, bodies: &[&[u8]]) -> Result<usize, AppendError> {
    let queue = store.queue("Orders", 0);
    let mut appender = store.appender();
    // 150 bytes is an upper bound on the record's fixed fields and properties.
    appender.has_room(bodies.iter().map(|body| body.len() as u64 + 150).sum())?;
    for body in bodies {
        let appended = appender.append(&message(&queue, body, &[b"TAGS\x01TagA"]));
        appended.expect("there was room for the whole batch");
    }
    Ok(bodies.len())
}

/// Regression test. A batch that only partly fit into the last buffer was partly appended, and its
/// outcome was reported as unknown.
#[test]
fn batch_that_does_not_fit_the_pool_is_rejected_before_any_write() {
    let world = World::new(9);
    world.block_on(async {
        let rng = Rng::from_seed([9; 32]);
        let (_, store) = ready(&world, lazy()).await;
        let (mut taken, mut refused, mut rolled) = (1, 0, 0);
        for _ in 0..600 {
            let body = vec![3; 1 + rng.below(9_000) as usize];
            let batch = vec![&body[..]; 2 + rng.below(5) as usize];
            let before = store.appended().reached();
            match append_batch(&store, &batch) {
                Ok(count) => taken += count,
                Err(AppendError::SegmentNotReady) => store.segment_ready().await.unwrap(),
                Err(AppendError::Busy { cause: Busy::Memory, .. }) => {
                    refused += 1;
                    assert_eq!(
                        store.appended().reached(),
                        before,
                        "no part of the batch was appended"
                    );
                    world.sleep(Duration::from_millis(rng.below(5_000))).await;
                }
                Err(other) => panic!("{other:?}"),
            }
            rolled += usize::from(before >> 16 != store.appended().reached() >> 16);
        }
        assert!(refused > 50 && rolled > 50 && taken > 300, "{refused} {rolled} {taken}");
        world.sleep(Duration::from_secs(20)).await;
        let queue = store.queue("Orders", 0);
        assert_eq!(
            read_all(&store, &queue).await.len(),
            taken,
            "rejected batches left no messages"
        );
    });
}

#[test]
fn a_batch_that_no_empty_pool_could_take_is_too_large_and_not_busy() {
    let world = World::new(10);
    world.block_on(async {
        let (_, store) = ready(&world, lazy()).await;
        let refused = append_batch(&store, &[&[1; 40_000], &[1; 40_000]]).unwrap_err();
        assert!(matches!(refused, AppendError::TooLarge { part: "batch", .. }), "{refused:?}");
    });
}

#[test]
fn long_commit_yields_and_becomes_visible_only_when_complete() {
    let world = World::new(11);
    world.block_on(async {
        let (_, store) = ready(&world, StoreConfig { segment_size: 8 << 20, ..lazy() }).await;
        let queue = store.queue("Orders", 0);
        let body = vec![5; 3 << 20];
        let appended = append(&store, &queue, &body).await.unwrap();
        // The record is below the threshold of 1,000 pages, so the interval triggers the commit.
        let before = store.visible().reached();
        store.visible().wait(before + 1).await.unwrap();
        assert_eq!(store.visible().reached(), appended.end, "all of it at once");
        store.dispatched().wait(appended.end).await.unwrap();
        assert_eq!(read_all(&store, &queue).await[1].1.body, body);
    });
}

#[test]
fn a_shutdown_commits_and_flushes_everything() {
    let world = World::new(5);
    world.block_on(async {
        let (node, store) = ready(&world, lazy()).await;
        let queue = store.queue("Orders", 0);
        append(&store, &queue, b"the last").await.unwrap();
        let closing = store.clone();
        let closed = world.on(&node, async move { closing.shutdown().await }).await;
        closed.expect("the node is running").expect("the shutdown succeeds");
        world.power_fail(&node);
        assert_eq!(left(&world, &node, lazy()).await, 2);
    });
}

#[test]
fn acknowledged_messages_reach_the_page_cache_after_a_failed_fsync() {
    let world = World::new(6);
    world.block_on(async {
        let (node, store) = ready(&world, lazy()).await;
        let queue = store.queue("Orders", 0);
        world.sleep(Duration::from_secs(10)).await;
        fault::sync_error::chance(&world, &node, 1.0);
        let failed = loop {
            match append(&store, &queue, b"acknowledged").await {
                Ok(appended) => store.acknowledgeable().wait(appended.end).await.unwrap(),
                Err(error) => break error,
            }
            world.sleep(Duration::from_millis(100)).await;
        };
        assert!(matches!(failed, AppendError::Poisoned(_)), "{failed:?}");
        let taken = store.appended().reached();
        world.sleep(Duration::from_millis(1)).await;
        world.kill(&node);
        fault::sync_error::chance(&world, &node, 0.0);
        world.restart(&node);
        let store = open(&world, &node, lazy()).await.unwrap();
        assert_eq!(store.appended().reached(), taken, "all of it was written");
    });
}

#[test]
fn failed_commit_fails_the_store() {
    let world = World::new(7);
    world.block_on(async {
        let (node, store) = ready(&world, pooled()).await;
        let queue = store.queue("Orders", 0);
        fault::io_error::writes(&world, &node, 1.0);
        append(&store, &queue, b"in a buffer").await.unwrap();
        let closed = store.failed().await;
        assert!(closed.reason.contains("failed to write"), "{closed}");
        let refused = append(&store, &queue, b"refused").await;
        assert!(matches!(refused, Err(AppendError::Poisoned(_))));
        assert!(store.visible().closed().is_some() && store.acknowledgeable().closed().is_some());
        assert!(store.shutdown().await.is_err());
    });
}

#[test]
fn sync_flush_ignores_the_pool() {
    let world = World::new(8);
    world.block_on(async {
        let config = StoreConfig { flush: FlushMode::Sync, ..pooled() };
        let (node, store) = ready(&world, config.clone()).await;
        let queue = store.queue("Orders", 0);
        let appended = append(&store, &queue, b"durable").await.unwrap();
        store.acknowledgeable().wait(appended.end).await.unwrap();
        world.power_fail(&node);
        assert_eq!(left(&world, &node, config).await, 2);
    });
}

#[test]
fn flush_and_expedite_do_not_wait_for_the_commit_interval() {
    let world = World::new(1);
    world.block_on(async {
        let (_node, store) = ready(&world, pooled()).await;
        let queue = store.queue("Orders", 0);
        let expedited = append(&store, &queue, b"expedited").await.unwrap();
        store.expedite(expedited.end);
        world.sleep(Duration::from_millis(50)).await;
        assert!(store.visible().reached() >= expedited.end);

        let flushed = append(&store, &queue, b"flushed").await.unwrap();
        runtime::sync::race(store.flush(), world.sleep(Duration::from_millis(50))).await;
        assert!(store.visible().reached() >= flushed.end);
    });
}

#[test]
fn scan_of_the_newest_records_includes_buffered_ones() {
    let world = World::new(20);
    world.block_on(async {
        let (_, store) = ready(&world, pooled()).await;
        append(&store, &store.queue("Orders", 0), b"in a buffer").await.unwrap();
        let mut last = Vec::new();
        let scan =
            store.each_newest(Duration::from_secs(60), 1 << 20, |it| last = it.body.to_vec());
        scan.await.unwrap();
        assert_eq!(last, b"in a buffer");
    });
}

#[test]
fn truncation_saves_buffered_records() {
    let world = World::new(21);
    world.block_on(async {
        let (node, store) = ready(&world, pooled()).await;
        let last = append(&store, &store.queue("Orders", 0), b"in a buffer").await.unwrap();
        store.truncate_at_next_open(last.physical.0).await.unwrap();
        let name = format!("cut/{:020}-{:020}", last.physical.0, last.end);
        assert!(world.disk_image(&node).cache.keys().any(|path| path.ends_with(&name)));
    });
}

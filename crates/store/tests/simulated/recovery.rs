//! Tests that recovery is idempotent if it is killed, is cheap after a graceful shutdown, and
//! rebuilds missing queues.

use std::time::Duration;

use bytes::Bytes;
use runtime::Rng;
use sim::fault::{lost_files, sync_error};
use sim::{Node, World};
use store::{FlushMode, OpenError, Store};

use crate::harness::{Location, Oracle, QUEUES, append, open, read_all, read_everything, small};

/// Writes to a store for a while, cuts the power and restarts the node.
async fn broken(world: &World, node: &Node, oracle: &Oracle, rng: &Rng) {
    let store = open(world, node, small(FlushMode::Sync)).await.unwrap();
    oracle.check(&store, &format!("seed {}", world.seed())).await;
    let clock = world.runtime(node).clock;
    world.spawn_on(node, oracle.clone().keep_writing(store.clone(), clock, rng.stream("writer")));
    world.sleep(Duration::from_millis(200 + rng.below(3_000))).await;
    oracle.note_acknowledgeable(&store);
    world.power_fail(node);
    oracle.forget_unacknowledgeable();
    world.restart(node);
}

/// Starts opening the store, then kills the process or cuts the power after `delay`.
async fn interrupted(world: &World, node: &Node, delay: Duration, rng: &Rng) {
    let runtime = world.runtime(node);
    let (disk, clock, tasks) = (runtime.disk, runtime.clock, runtime.tasks);
    let handles = store::StoreHandles { disk, clock, tasks };
    world.spawn_on(node, async move {
        // If recovery finishes in time, keep the store open until the node dies.
        let opened = Store::open(handles, small(FlushMode::Sync)).await;
        let _held = opened.expect("recovery succeeds");
        std::future::pending::<()>().await;
    });
    world.sleep(delay).await;
    if rng.chance(0.5) {
        world.power_fail(node)
    } else {
        world.kill(node)
    }
    world.restart(node);
}

#[test]
fn recovery_that_is_killed_anywhere_can_be_run_again() {
    for seed in sim::test_seeds(0..60) {
        let world = World::new(seed);
        let node = world.node("broker");
        let oracle = Oracle::default();
        let rng = world.stream("test");
        world.block_on(async {
            for round in 0..2 {
                broken(&world, &node, &oracle, &rng.stream(&format!("round {round}"))).await;
                for _ in 0..rng.below(6) {
                    let delay = Duration::from_micros(rng.below(1 << (10 + rng.below(8))));
                    interrupted(&world, &node, delay, &rng).await;
                }
            }
            let store = open(&world, &node, small(FlushMode::Sync)).await.unwrap();
            oracle.check(&store, &format!("seed {seed}, at last")).await;
        });
    }
}

/// Fills a store and shuts it down. Returns the contents of all queues.
async fn filled(world: &World, node: &Node, count: u64) -> Vec<(Location, Bytes)> {
    let store = open(world, node, small(FlushMode::Async)).await.unwrap();
    for number in 0..count {
        let (topic, queue_id) = QUEUES[(number % 4) as usize];
        append(&store, &store.queue(topic, queue_id), &[number as u8; 700]).await.unwrap();
    }
    store.shutdown().await.unwrap();
    contents(&store).await
}

async fn contents(store: &Store) -> Vec<(Location, Bytes)> {
    read_everything(store)
        .await
        .into_iter()
        .map(|(location, taken)| (location, taken.body))
        .collect()
}

#[test]
fn graceful_shutdown_leaves_no_abort_file_and_nothing_to_rebuild() {
    let world = World::new(1);
    let node = world.node("broker");
    world.block_on(async {
        let before = filled(&world, &node, 300).await;
        assert_eq!(before.len(), 300);
        let closed = world.disk_image(&node);
        assert!(!closed.cache.contains_key("store/abort"));
        assert_eq!(closed.cache, closed.durable, "a graceful shutdown syncs everything");
        world.restart(&node);
        let store = open(&world, &node, small(FlushMode::Async)).await.unwrap();
        let opened = world.disk_image(&node);
        assert!(opened.durable.contains_key("store/abort"), "the abort file is durable first");
        let queue_files = |images: &sim::DiskImages| -> Vec<_> {
            let files = images.cache.clone().into_iter();
            files.filter(|(path, _)| path.starts_with("store/consumequeue")).collect()
        };
        assert_eq!(queue_files(&opened), queue_files(&closed));
        assert_eq!(contents(&store).await, before);
    });
}

#[test]
fn deleted_queue_files_are_rebuilt_from_the_log() {
    let world = World::new(2);
    let node = world.node("broker");
    world.block_on(async {
        let before = filled(&world, &node, 200).await;
        let disk = world.runtime(&node).disk;
        for file in disk.list("store/consumequeue/Orders/1").await.unwrap() {
            let path = format!("store/consumequeue/Orders/1/{}", file.name);
            disk.remove_file(&path).await.unwrap();
        }
        world.restart(&node);
        let store = open(&world, &node, small(FlushMode::Async)).await.unwrap();
        assert_eq!(contents(&store).await, before);
    });
}

#[test]
fn queue_that_is_lost_before_a_truncation_is_rebuilt() {
    let world = World::new(6);
    let node = world.node("broker");
    world.block_on(async {
        let mut before = filled(&world, &node, 100).await;
        world.restart(&node);
        let store = open(&world, &node, small(FlushMode::Sync)).await.unwrap();
        let divergent = append(&store, &store.queue("Orders", 0), b"divergent").await.unwrap();
        world.sleep(Duration::from_secs(60)).await;
        store.truncate_at_next_open(divergent.physical.0).await.unwrap();
        // The second loss interrupts the rebuild.
        for (lost, next) in [("Orders/1/", 25), ("Orders/1/00000000000000000000", 26)] {
            world.kill(&node);
            lost_files::remove(&world, &node, |path| path.contains(lost));
            world.restart(&node);
            let store = open(&world, &node, small(FlushMode::Sync)).await.unwrap();
            assert_eq!(contents(&store).await, before, "{lost}");
            // The rebuild of the key index also restores the entries, but not the next offset.
            let appended = append(&store, &store.queue("Orders", 1), b"new").await.unwrap();
            assert_eq!(appended.queue_offset.0, next, "{lost}");
            store.dispatched().wait(appended.end).await.unwrap();
            before = contents(&store).await;
        }
    });
}

#[test]
fn hole_that_an_interrupted_rebuild_leaves_inside_a_queue_is_filled() {
    let world = World::new(7);
    let node = world.node("broker");
    world.block_on(async {
        filled(&world, &node, 100).await;
        let path = "store/consumequeue/Orders/1/00000000000000000000";
        let complete = world.disk_image(&node).cache[path].clone();
        world.kill(&node);
        lost_files::remove(&world, &node, |it| it.contains("Orders/1/"));
        world.restart(&node);
        let _rebuilding = open(&world, &node, small(FlushMode::Sync)).await.unwrap();
        world.kill(&node);
        // Entries 5 to 9 do not reach the device. Both ends of the queue are valid.
        let mut torn = complete.to_vec();
        torn[5 * 20..10 * 20].fill(0);
        world.lay_file(&node, path, &torn).unwrap();
        world.restart(&node);
        open(&world, &node, small(FlushMode::Sync)).await.unwrap().shutdown().await.unwrap();
        // Compare the file, because a read can repair entries.
        assert_eq!(world.disk_image(&node).cache[path], complete);
    });
}

#[test]
fn interrupted_rebuild_is_repeated_for_a_queue_after_a_lost_segment() {
    let world = World::new(7);
    let node = world.node("broker");
    world.block_on(async {
        let mut store = open(&world, &node, small(FlushMode::Sync)).await.unwrap();
        for (topic, count, len) in [("Early", 4, 40_000), ("Late", 30, 1)] {
            for _ in 0..count {
                append(&store, &store.queue(topic, 0), &vec![1; len]).await.unwrap();
            }
        }
        store.shutdown().await.unwrap();
        // Without the first segment, `expired.json` cannot reveal where the queue must start.
        let interrupted = [
            "Late/0/00000000000000000000",
            "commitlog/00000000000000000000",
            "commitlog/00000000000000131072",
        ];
        for lost in [&["Late/0/"][..], &interrupted] {
            world.kill(&node);
            lost_files::remove(&world, &node, |path| lost.iter().any(|it| path.contains(it)));
            world.restart(&node);
            store = open(&world, &node, small(FlushMode::Sync)).await.unwrap();
        }
        assert_eq!(read_all(&store, &store.queue("Late", 0)).await.len(), 30);
    });
}

/// Regression test for scenario `dense`, seed 140002821.
#[test]
fn entries_of_a_rebuild_whose_fsync_failed_become_durable_after_a_restart() {
    let world = World::new(8);
    let node = world.node("broker");
    world.block_on(async {
        filled(&world, &node, 200).await;
        world.kill(&node);
        lost_files::remove(&world, &node, |path| path.contains("Orders/"));
        world.restart(&node);
        let store = open(&world, &node, small(FlushMode::Sync)).await.unwrap();
        sync_error::chance(&world.control(), &node, 1.0);
        world.sleep(Duration::from_secs(60)).await;
        assert!(store.shutdown().await.is_err());
        world.kill(&node);
        sync_error::chance(&world.control(), &node, 0.0);
        world.restart(&node);
        open(&world, &node, small(FlushMode::Sync)).await.unwrap().shutdown().await.unwrap();
        let image = world.disk_image(&node);
        for (path, cached) in image.cache.iter().filter(|(path, _)| path.contains("Orders/")) {
            assert!(image.durable.get(path) == Some(cached), "{path} is not durable");
        }
    });
}

#[test]
fn missing_checkpoint_rebuilds_all_queues() {
    let world = World::new(3);
    let node = world.node("broker");
    world.block_on(async {
        let before = filled(&world, &node, 200).await;
        let disk = world.runtime(&node).disk;
        disk.remove_file("store/checkpoint").await.unwrap();
        world.restart(&node);
        let store = open(&world, &node, small(FlushMode::Async)).await.unwrap();
        assert_eq!(contents(&store).await, before);
    });
}

#[test]
fn a_second_process_is_refused_before_it_reads_anything() {
    let world = World::new(5);
    let node = world.node("broker");
    world.block_on(async {
        let store = open(&world, &node, small(FlushMode::Sync)).await.unwrap();
        let before = world.disk_image(&node);
        let second = open(&world, &node, small(FlushMode::Sync)).await.err();
        assert!(matches!(second, Some(OpenError::Locked { .. })), "{second:?}");
        assert_eq!(world.disk_image(&node), before);
        store.shutdown().await.unwrap();
        let third = open(&world, &node, small(FlushMode::Sync)).await;
        assert!(third.is_ok(), "a shutdown releases the lock");
    });
}

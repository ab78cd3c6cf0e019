//! Tests that retention and monitoring do not read the files of idle queues again.

use std::time::Duration;

use message::QueueOffset;
use sim::{Node, World, fault};
use store::{FlushMode, Retention, Store};

use crate::harness::{append, open, small};

/// Appends three messages to a queue, one second apart.
async fn fill(world: &World, store: &Store, topic: &str) {
    for _ in 0..3 {
        let appended = append(store, &store.queue(topic, 0), b"x").await.unwrap();
        store.dispatched().wait(appended.end).await.unwrap();
        world.sleep(Duration::from_secs(1)).await;
    }
}

async fn reopen(world: &World, node: &Node, store: Store) -> Store {
    store.shutdown().await.unwrap();
    world.restart(node);
    open(world, node, small(FlushMode::Sync)).await.unwrap()
}

#[test]
fn store_times_are_read_at_most_once() {
    let world = World::new(1);
    let node = world.node("broker");
    world.block_on(async {
        let time = async |store: &Store, offset: u64| {
            let queue = store.queue("Idle", 0);
            store.store_time(&queue, QueueOffset(offset)).await
        };
        let store = open(&world, &node, small(FlushMode::Sync)).await.unwrap();
        fill(&world, &store, "Idle").await;
        fault::io_error::reads(&world, &node, 1.0);
        let first = time(&store, 0).await.unwrap();
        let newest = time(&store, 2).await.unwrap();
        assert!(first < newest);
        assert!(time(&store, 1).await.is_err(), "this time needs a read");
        fault::io_error::reads(&world, &node, 0.0);

        let store = reopen(&world, &node, store).await;
        for error_chance in [0.0, 1.0] {
            fault::io_error::reads(&world, &node, error_chance);
            assert_eq!(time(&store, 0).await.unwrap(), first);
            assert_eq!(time(&store, 2).await.unwrap(), newest);
            let queue = store.queue("Idle", 0);
            assert_eq!(store.first_unexpired(&queue, first.unwrap()).await.unwrap().0, 0);
        }
    });
}

#[test]
fn retention_reads_only_the_queues_with_messages_before_the_new_log_start() {
    let world = World::new(2);
    let node = world.node("broker");
    world.block_on(async {
        let store = open(&world, &node, small(FlushMode::Sync)).await.unwrap();
        fill(&world, &store, "Expired").await;
        fill(&world, &store, "Resumed").await;
        for _ in 0..8 {
            append(&store, &store.queue("Busy", 0), &[1; 20_000]).await.unwrap();
        }
        store.set_retention(&Retention { reserved_ms: 1, ..Retention::default() });
        store.delete_expired();
        world.sleep(Duration::from_secs(60)).await;
        assert_eq!(store.queue("Expired", 0).min_offset().0, 3);
        store.delete_topic("Busy").await.unwrap();
        let boundary = store.appended().reached();
        fill(&world, &store, "Resumed").await;
        fill(&world, &store, "New").await;

        let store = reopen(&world, &node, store).await;
        let before = store.expired_offsets(boundary - 1).await.unwrap();
        fault::io_error::reads(&world, &node, 1.0);
        assert_eq!(store.expired_offsets(boundary).await.unwrap().topics, before.topics);
        assert!(store.expired_offsets(boundary + 1).await.is_err(), "a queue starts there");
        fault::io_error::reads(&world, &node, 0.0);
        assert_eq!(store.expired_offsets(boundary + 1).await.unwrap().topics["Resumed"][&0], 4);
    });
}

#[test]
fn preloaded_store_times_need_no_further_read() {
    let world = World::new(3);
    let node = world.node("broker");
    world.block_on(async {
        let store = open(&world, &node, small(FlushMode::Sync)).await.unwrap();
        // The last three queues close the files of the first two.
        for topic in ["A", "B", "C", "D", "E"] {
            fill(&world, &store, topic).await;
        }
        let messages = ["A", "B"].map(|topic| (store.queue(topic, 0), QueueOffset(1)));
        store.preload_times(&messages).await;
        fault::io_error::reads(&world, &node, 1.0);
        for (queue, _) in &messages {
            let time = async |offset| store.store_time(queue, QueueOffset(offset)).await.unwrap();
            assert!(time(0).await < time(1).await && time(1).await < time(2).await);
        }
    });
}

#[test]
fn retention_finds_a_queue_that_started_after_its_last_search() {
    let world = World::new(4);
    world.block_on(async {
        let store = open(&world, &world.node("broker"), small(FlushMode::Sync)).await.unwrap();
        for topic in ["First", "Second"] {
            fill(&world, &store, topic).await;
            let offsets = store.expired_offsets(store.appended().reached()).await.unwrap();
            assert_eq!(offsets.topics[topic][&0], 3);
        }
    });
}

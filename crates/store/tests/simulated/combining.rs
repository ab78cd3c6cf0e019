//! Tests the combining of concurrent writers' appends into one write.

use sim::World;
use store::{Appended, FlushMode, Store};

use crate::harness::{append, message, open, read_all, small};

/// Appends a message as a writer whose previous append ended at `previous_end`.
fn append_combining(store: &Store, previous_end: u64) -> Appended {
    let (queue, mut appender) = (store.queue("Orders", 0), store.appender());
    let appended = appender.append(&message(&queue, b"combined", &[])).unwrap();
    assert_eq!(store.release_combining(appender, previous_end), appended.end);
    appended
}

#[test]
fn only_concurrent_appends_are_deferred_and_then_survive_a_kill() {
    let world = World::new(1);
    world.block_on(async {
        let node = world.node("broker");
        let store = open(&world, &node, small(FlushMode::Async)).await.unwrap();
        let first = append(&store, &store.queue("Orders", 0), b"first").await.unwrap();
        let alone = append_combining(&store, first.end);
        assert_eq!(store.acknowledgeable().reached(), alone.end, "a single writer never waits");
        append_combining(&store, 0);
        let last = append_combining(&store, 0);
        assert_eq!(
            store.acknowledgeable().reached(),
            alone.end,
            "an unwritten record is not acknowledged"
        );
        assert_eq!(store.visible().reached(), alone.end);
        store.acknowledgeable().wait(last.end).await.unwrap();
        world.kill(&node);
        world.restart(&node);
        let store = open(&world, &node, small(FlushMode::Async)).await.unwrap();
        assert_eq!(read_all(&store, &store.queue("Orders", 0)).await.len(), 4);
    });
}

#[test]
fn any_other_use_of_the_log_tail_writes_deferred_records_first() {
    let world = World::new(2);
    world.block_on(async {
        let store = open(&world, &world.node("broker"), small(FlushMode::Async)).await.unwrap();
        append(&store, &store.queue("Orders", 0), b"first").await.unwrap();
        let deferred = append_combining(&store, 0);
        assert!(store.appended().reached() < deferred.end);
        assert_eq!(store.replicated_to(), deferred.end);
        assert_eq!(store.appended().reached(), deferred.end);
    });
}

//! Tests that a failed fsync permanently fails the store.

use std::time::Duration;

use message::QueueOffset;
use sim::{World, fault};
use store::{AppendError, FlushMode, GetRequest, GetStatus, ShutdownError};

use crate::harness::{Oracle, append, open, read_all, small};

/// Fails an fsync after some messages were acknowledged. Checks that nothing is acknowledged,
/// appended or made visible afterwards, and that a restart finds all acknowledged messages.
fn a_sync_fails(seed: u64) {
    let world = World::new(seed);
    let node = world.node("broker");
    let rng = world.stream("test");
    let oracle = Oracle::default();
    world.block_on(async {
        let store = open(&world, &node, small(FlushMode::Sync)).await.unwrap();
        let queue = store.queue("Orders", 0);
        let mut sound = 0;
        for number in 0..rng.below(60) {
            let appended = append(&store, &queue, &number.to_be_bytes()).await.unwrap();
            store.acknowledgeable().wait(appended.end).await.unwrap();
            sound = appended.end;
        }
        store.dispatched().wait(sound).await.unwrap();
        let visible = queue.max_offset();

        fault::sync_error::next(&world, &node, 1);
        let failed = append(&store, &queue, b"never acknowledged").await.unwrap();
        let closed = store.acknowledgeable().wait(failed.end).await.unwrap_err();
        assert!(closed.reason.contains("failed to fsync"), "seed {seed}: {closed}");
        assert_eq!(store.poisoned(), Some(closed.clone()));
        assert_eq!(store.failed().await, closed);

        // The disk works again, but a later successful fsync proves nothing about the failed range.
        world.sleep(Duration::from_secs(20)).await;
        let refused = append(&store, &queue, b"refused").await;
        assert!(matches!(refused, Err(AppendError::Poisoned(_))), "seed {seed}");
        assert_eq!(store.flushed().reached(), sound, "seed {seed}: flushed passed a failed sync");
        assert_eq!(queue.max_offset(), visible, "seed {seed}: visible but never durable");
        let from = visible;
        let request =
            GetRequest { queue: &queue, from, count_max: 9, bytes_max: 9, filter: &|_| true };
        assert_ne!(store.get(&request).await.status, GetStatus::Found, "seed {seed}");
        let ended = store.shutdown().await;
        assert!(matches!(ended, Err(ShutdownError::Poisoned(_))), "seed {seed}: {ended:?}");
        let there = read_all(&store, &queue).await;
        oracle.state().acknowledgeable.extend(there);

        // The range of the failed fsync must not become a hole before messages that are
        // acknowledged later.
        let writes = small(FlushMode::Sync);
        world.restart(&node);
        let store = open(&world, &node, writes.clone()).await.unwrap();
        oracle.check(&store, &format!("seed {seed}: after the failure")).await;
        let queue = store.queue("Orders", 0);
        let later = append(&store, &queue, b"after the restart").await.unwrap();
        store.acknowledgeable().wait(later.end).await.unwrap();
        store.dispatched().wait(later.end).await.unwrap();
        oracle.check(&store, &format!("seed {seed}: after the restart")).await;
        world.power_fail(&node);
        world.restart(&node);
        let store = open(&world, &node, writes).await.unwrap();
        oracle.check(&store, &format!("seed {seed}: after the power failure")).await;
        let queue = store.queue("Orders", 0);
        assert!(queue.max_offset() > QueueOffset(0));
    });
}

#[test]
fn nothing_is_acknowledged_or_visible_after_a_failed_fsync() {
    (0..60).for_each(a_sync_fails);
}

#[test]
fn intermittent_fsync_failures_lose_no_acknowledged_message() {
    let mut failures = 0;
    for seed in 0..20 {
        let world = World::new(seed);
        let node = world.node("broker");
        let oracle = Oracle::default();
        let rng = world.stream("test");
        world.block_on(async {
            for life in 0..6 {
                let store = loop {
                    match open(&world, &node, small(FlushMode::Sync)).await {
                        Ok(store) => break store,
                        // An fsync failed during recovery. The process exits, and the next one
                        // retries.
                        Err(error) => {
                            assert!(!matches!(error, store::OpenError::Damaged { .. }), "{error}");
                            failures += 1;
                            world.restart(&node);
                            fault::sync_error::chance(&world, &node, 0.0);
                        }
                    }
                };
                oracle.check(&store, &format!("seed {seed}, life {life}")).await;
                let chance = [0.0, 0.01, 0.1][rng.below(3) as usize];
                fault::sync_error::chance(&world, &node, chance);
                let clock = world.runtime(&node).clock;
                let draws = rng.stream(&format!("writer {life}"));
                world.spawn_on(&node, oracle.clone().keep_writing(store.clone(), clock, draws));
                world.sleep(Duration::from_millis(rng.below(3_000))).await;
                oracle.note_acknowledgeable(&store);
                failures += u64::from(store.poisoned().is_some());
                if rng.chance(0.5) {
                    fault::sync_error::evict_clean_pages(&world, &node);
                }
                if rng.chance(0.5) {
                    world.power_fail(&node)
                } else {
                    world.kill(&node)
                }
                oracle.forget_unacknowledgeable();
                world.restart(&node);
            }
        });
    }
    assert!(failures > 20, "{failures} failures are too few to show anything");
}

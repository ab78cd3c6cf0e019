//! Tests kills, power losses and restarts with a few random histories each. The simulator's
//! scenarios run thousands more.

use std::time::Duration;

use sim::{Node, World};
use store::{FlushMode, Store, StoreConfig};

use crate::harness::{Oracle, open, pooled, small};

/// How a run of the process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Kill,
    PowerFailure,
    Shutdown,
}

/// Runs the process once: opens the store, checks the guaranteed messages, writes and reads for a
/// while, and ends as `end` specifies.
async fn live(world: &World, node: &Node, config: &StoreConfig, oracle: &Oracle, end: End) {
    let seed = world.seed();
    let store = open(world, node, config.clone()).await.expect("the store opens");
    oracle.check(&store, &format!("seed {seed}, {:?}", config.flush)).await;
    check_zeros(world, node, &store);
    let clock = world.runtime(node).clock;
    let rng = world.stream(&format!("life/{}", world.incarnation(node)));
    let pace = rng.below(600);
    let (writer, reader) = (rng.stream("writer"), rng.stream("reader"));
    world.spawn_on(node, oracle.clone().keep_writing(store.clone(), clock.clone(), writer));
    world.spawn_on(node, oracle.clone().keep_reading(store.clone(), clock, reader));
    world.sleep(Duration::from_millis(pace)).await;
    oracle.note_acknowledgeable(&store);
    match end {
        End::Kill if config.pool_in_use().is_some() => {
            let committed = store.visible().reached();
            world.kill(node);
            let state = oracle.state();
            let unseen = |location| state.taken[location].end > committed;
            assert!(!state.seen.keys().any(unseen), "seed {seed}: seen before it was committed");
            drop(state);
            oracle.forget_from(committed);
        }
        End::Kill => {
            // All appended records are in the page cache, so all of them must survive.
            world.kill(node);
            let state = &mut *oracle.state();
            state.acknowledgeable.clone_from(&state.taken);
        }
        End::PowerFailure => {
            let flushed = store.flushed().reached();
            world.power_fail(node);
            match config.flush {
                FlushMode::Sync => oracle.forget_unacknowledgeable(),
                FlushMode::Async => oracle.forget_from(flushed),
            }
        }
        End::Shutdown => {
            let closing = store.clone();
            let closed = world.on(node, async move { closing.shutdown().await }).await;
            closed.expect("the node is running").expect("the shutdown succeeds");
            let state = &mut *oracle.state();
            state.acknowledgeable.clone_from(&state.taken);
            drop(store);
            world.kill(node);
        }
    }
    world.restart(node);
}

/// Checks that the log contains only zeros after its end, so that nothing there can parse as a
/// record.
fn check_zeros(world: &World, node: &Node, store: &Store) {
    let images = world.disk_image(node);
    let end = store.appended().reached();
    for (path, bytes) in &images.cache {
        let Some(name) = path.strip_prefix("store/commitlog/") else { continue };
        let base: u64 = name.parse().expect("a segment's name is a number");
        let behind = end.saturating_sub(base).min(bytes.len() as u64) as usize;
        assert!(bytes[behind..].iter().all(|byte| *byte == 0), "{path} is not zero from {behind}");
    }
}

fn histories(seeds: std::ops::Range<u64>, ends: &[End], config: &StoreConfig) {
    for seed in sim::test_seeds(seeds) {
        let world = World::new(seed);
        let node = world.node("broker");
        let oracle = Oracle::default();
        let rng = world.stream("ends");
        world.block_on(async {
            for _ in 0..5 {
                let end = ends[rng.below(ends.len() as u64) as usize];
                live(&world, &node, config, &oracle, end).await;
            }
            live(&world, &node, config, &oracle, End::Shutdown).await;
            live(&world, &node, config, &oracle, End::Shutdown).await;
        });
        let state = oracle.state();
        assert!(!state.acknowledgeable.is_empty(), "seed {seed}: the run acknowledged no message");
    }
}

#[test]
fn acknowledged_messages_survive_every_crash_under_sync_flush() {
    histories(0..10, &[End::Kill, End::PowerFailure, End::Shutdown], &small(FlushMode::Sync));
}

#[test]
fn flushed_messages_survive_every_crash_under_async_flush() {
    histories(1000..1010, &[End::Kill, End::PowerFailure, End::Shutdown], &small(FlushMode::Async));
}

#[test]
fn a_killed_process_loses_nothing_it_appended() {
    histories(2000..2010, &[End::Kill], &small(FlushMode::Async));
}

#[test]
fn with_a_pool_committed_messages_survive_kills_and_flushed_ones_every_crash() {
    histories(3000..3010, &[End::Kill, End::PowerFailure, End::Shutdown], &pooled());
    histories(4000..4005, &[End::Kill], &pooled());
}

//! Tests when queue entries are written and checkpointed, and what recovery knows in between.

use std::collections::BTreeSet;
use std::time::Duration;

use sim::{Node, World, fault};
use store::{Appended, FlushMode, Store, StoreConfig};

use crate::harness::{append_plain, open, open_without_catch_up};
use crate::replication::{catch_up, replica_config};

const STEP: Duration = Duration::from_millis(100);

fn config(segment_size: u64) -> StoreConfig {
    StoreConfig {
        segment_size,
        flush: FlushMode::Sync,
        queue_flush_interval_ms: 30_000,
        ..StoreConfig::default()
    }
}

fn run(segment_size: u64, test: impl AsyncFnOnce(&World, &Node, Store)) {
    let world = World::new(1);
    let node = world.node("broker");
    world.block_on(async {
        let store = open(&world, &node, config(segment_size)).await.unwrap();
        test(&world, &node, store).await;
    });
}

/// Appends `count` messages, one per [`STEP`], and returns the last.
async fn trickle(world: &World, store: &Store, count: usize) -> Appended {
    let mut last = None;
    for _ in 0..count {
        last = Some(append_plain(store, &store.queue("Orders", 0), b"body").await.unwrap());
        world.sleep(STEP).await;
    }
    last.unwrap()
}

async fn checkpointed(world: &World, node: &Node) -> u64 {
    let page = world.runtime(node).disk.read("store/checkpoint").await.unwrap();
    u64::from_be_bytes(*page[72..].first_chunk().unwrap())
}

#[test]
fn a_steady_load_is_visible_at_once_but_rarely_written_and_checkpointed() {
    run(1 << 20, async |world, node, store| {
        let mut writes = BTreeSet::new();
        let mut checkpoints = BTreeSet::new();
        for _ in 0..700 {
            let last = trickle(world, &store, 1).await;
            assert_eq!(store.published().reached(), last.end);
            writes.insert(store.dispatched().reached());
            checkpoints.insert(checkpointed(world, node).await);
        }
        assert!((120..160).contains(&writes.len()), "{} writes", writes.len());
        assert_eq!(checkpoints.len(), 4, "at startup, and after 1, 31 and 61 seconds");
        world.sleep(30 * STEP).await;
        assert_eq!(checkpointed(world, node).await, store.appended().reached());
    });
}

#[test]
fn a_flood_is_checkpointed_by_its_size() {
    run(128 << 20, async |world, node, store| {
        trickle(world, &store, 15).await;
        let body = vec![1; 1 << 20];
        for _ in 0..80 {
            let last = append_plain(&store, &store.queue("Orders", 0), &body).await.unwrap();
            store.published().wait(last.end).await.unwrap();
            assert!(last.end - store.dispatched().reached() < 10 << 20);
        }
        trickle(world, &store, 2).await;
        assert!(checkpointed(world, node).await >= 64 << 20);
    });
}

#[test]
fn a_flood_that_gradually_reaches_many_queues_is_written_by_its_size() {
    run(128 << 20, async |world, _, store| {
        let queues: Vec<_> = (0..300).map(|queue_id| store.queue("Orders", queue_id)).collect();
        for queue in &queues {
            append_plain(&store, queue, b"creates the file").await.unwrap();
        }
        world.sleep(30 * STEP).await;
        let start = trickle(world, &store, 1).await.end;
        let body = vec![1; 30 << 10];
        for batch in queues.chunks(100) {
            for queue in batch {
                append_plain(&store, queue, &body).await.unwrap();
            }
            store.published().wait(store.appended().reached()).await.unwrap();
        }
        world.sleep(2 * STEP).await;
        assert!(store.dispatched().reached() >= start + (8 << 20));
    });
}

#[test]
fn a_closed_segment_and_a_deleted_topic_are_checkpointed_early() {
    run(64 << 10, async |world, node, store| {
        trickle(world, &store, 17).await;
        for _ in 0..3 {
            append_plain(&store, &store.queue("Bills", 0), &vec![1; 25_000]).await.unwrap();
        }
        world.sleep(STEP / 5).await;
        assert_eq!(store.closed_segments().len(), 1);
        let last = trickle(world, &store, 40).await;
        assert!((64 << 10..last.end).contains(&checkpointed(world, node).await));
        store.delete_topic("Bills").await.unwrap();
        trickle(world, &store, 15).await;
        assert!(checkpointed(world, node).await >= last.end);
    });
}

#[test]
fn an_awaited_write_of_queue_entries_skips_the_interval() {
    run(1 << 20, async |world, _, store| {
        let last = trickle(world, &store, 2).await;
        assert!(store.dispatched().reached() < last.end);
        store.expedite_dispatch(last.end);
        world.sleep(STEP / 10).await;
        assert_eq!(store.dispatched().reached(), last.end);
    });
}

#[test]
fn corruption_between_two_checkpoints_does_not_truncate_the_log() {
    run(1 << 20, async |world, node, store| {
        let corrupt = trickle(world, &store, 50).await.physical.0;
        let last = trickle(world, &store, 15).await;
        assert!(checkpointed(world, node).await < corrupt);
        world.power_fail(node);
        assert!(fault::bit_rot::flip(
            world,
            node,
            &format!("store/commitlog/{:020}", 0),
            (corrupt + 4, 0)
        ));
        world.restart(node);
        let store = open(world, node, config(1 << 20)).await.unwrap();
        assert_eq!(store.appended().reached(), last.end);
        assert_eq!(store.queue("Orders", 0).max_offset().0, 65);
    });
}

#[test]
fn a_busy_single_store_keeps_the_offset_of_a_recent_record_with_a_corrupt_header() {
    let world = World::new(1);
    let node = world.node("broker");
    let config =
        StoreConfig { segment_size: 1 << 20, flush: FlushMode::Sync, ..StoreConfig::default() };
    world.block_on(async {
        let store = open(&world, &node, config.clone()).await.unwrap();
        trickle(&world, &store, 50).await;
        let corrupt = append_plain(&store, &store.queue("Bills", 0), b"old").await.unwrap();
        trickle(&world, &store, 20).await;
        world.power_fail(&node);
        let path = format!("store/commitlog/{:020}", 0);
        assert!(fault::bit_rot::flip(&world, &node, &path, (corrupt.physical.0 + 4, 0)));
        world.restart(&node);
        let store = open(&world, &node, config).await.unwrap();
        assert_eq!(store.queue("Bills", 0).max_offset().0, 1, "the entry was checkpointed");
        let next = append_plain(&store, &store.queue("Bills", 0), b"new").await.unwrap();
        assert_eq!(next.queue_offset.0, corrupt.queue_offset.0 + 1);
    });
}

#[test]
fn the_offset_of_a_corrupt_record_after_the_checkpoint_is_never_reused() {
    for crashes in [1, 3] {
        run(1 << 20, async |world, node, mut store| {
            trickle(world, &store, 50).await;
            let corrupt = append_plain(&store, &store.queue("Bills", 0), b"old").await.unwrap();
            trickle(world, &store, 40).await;
            assert!(checkpointed(world, node).await < corrupt.physical.0);
            for crash in 0..crashes {
                world.power_fail(node);
                if crash == 0 {
                    let path = format!("store/commitlog/{:020}", 0);
                    assert!(fault::bit_rot::flip(world, node, &path, (corrupt.physical.0 + 4, 0)));
                }
                world.restart(node);
                store = open(world, node, config(1 << 20)).await.unwrap();
                trickle(world, &store, 20).await;
                assert!(checkpointed(world, node).await > corrupt.end);
            }
            let next = append_plain(&store, &store.queue("Bills", 0), b"new").await.unwrap();
            assert_eq!(next.queue_offset.0, corrupt.queue_offset.0 + 1, "{crashes} crashes");
        });
    }
}

#[test]
fn a_replica_keeps_its_committed_offset_until_a_truncation_lowers_it() {
    run(1 << 20, async |world, _, master| {
        let node = world.node("replica");
        let config = StoreConfig { shows_found: false, ..replica_config(&config(1 << 20)) };
        let restart = async || {
            world.power_fail(&node);
            world.restart(&node);
            open_without_catch_up(world, &node, config.clone()).await.unwrap()
        };
        let replica = restart().await;
        let mut ends = Vec::new();
        for _ in 0..60 {
            ends.push(trickle(world, &master, 1).await.end);
            catch_up(world, &master, &replica).await;
        }
        let replica = restart().await;
        assert!(replica.visible().reached() >= ends[45]);
        replica.truncate_at_next_open(ends[30]).await.unwrap();
        assert!(checkpointed(world, &node).await < ends[30]);
        for _ in 0..2 {
            assert_eq!(restart().await.appended().reached(), ends[30]);
        }
    });
}

#[test]
fn a_member_detects_the_loss_of_its_newest_record_before_the_periodic_write() {
    run(1 << 20, async |world, _, master| {
        let node = world.node("member");
        let config = StoreConfig { shows_found: false, ..replica_config(&config(1 << 20)) };
        let member = open(world, &node, config.clone()).await.unwrap();
        let path = format!("store/commitlog/{:020}", 0);
        let mut outdated = Vec::new();
        for topic in ["Orders", "Bills"] {
            outdated = world.disk_image(&node).cache[&path].to_vec();
            let appended = append_plain(&master, &master.queue(topic, 0), b"body").await.unwrap();
            let part = master.part(appended.physical.0, 1).await.unwrap().unwrap();
            member.append_replicated(&part).await.unwrap();
            member.flushed().wait(appended.end).await.unwrap();
            member.advance_commit_point(appended.end);
            world.sleep(STEP).await;
        }
        assert!(member.dispatched().reached() < member.published().reached());
        world.kill(&node);
        world.lay_file(&node, &path, &outdated).unwrap();
        world.restart(&node);
        assert!(open_without_catch_up(world, &node, config).await.unwrap().has_lost_tail());
    });
}

//! Records that leave the log for a doubtful reason stay readable in a set-aside directory.

use std::time::Duration;

use sim::{Node, World, fault};
use store::{ExpiredOffsets, FlushMode, Store, StoreConfig, StoreHandles};

use crate::harness::{append, open, read_everything, small};

const HOUR: Duration = Duration::from_secs(3_600);

/// Fills three segments, and returns the store with the offset of its second message.
async fn filled(world: &World, node: &Node) -> (Store, u64) {
    let store = open(world, node, small(FlushMode::Sync)).await.unwrap();
    let mut offsets = Vec::new();
    for number in 0..15 {
        let appended = append(&store, &store.queue("Orders", 0), &[number; 10_000]).await;
        offsets.push(appended.unwrap().physical.0);
    }
    world.sleep(Duration::from_secs(60)).await;
    (store, offsets[1])
}

#[test]
fn a_committed_tail_or_a_whole_log_survives_a_power_loss_while_it_is_set_aside() {
    for seed in 0..40 {
        let world = World::new(seed);
        let node = world.node("broker");
        world.block_on(async {
            let config = small(FlushMode::Sync);
            let (store, second) = filled(&world, &node).await;
            let before = read_everything(&store).await;
            let is_tail = seed % 2 == 0;
            if is_tail {
                store.truncate_at_next_open(second).await.unwrap();
            } else {
                store.begin_at_next_open(10 * config.segment_size).await.unwrap();
            }
            world.restart(&node);
            let runtime = world.runtime(&node);
            let handles =
                StoreHandles { disk: runtime.disk, clock: runtime.clock, tasks: runtime.tasks };
            world.record_crashes(&node);
            world.spawn_on(&node, async { _ = Store::open(handles, small(FlushMode::Sync)).await });
            for _ in 0..10_000 {
                if world.recorded_operations(&node) as u64 <= seed {
                    world.sleep(Duration::from_micros(100)).await;
                }
            }
            world.power_fail(&node);
            world.restart(&node);
            let store = open(&world, &node, config.clone()).await.unwrap();
            assert_eq!(read_everything(&store).await.len(), usize::from(is_tail), "seed {seed}");
            let [(root, _)] = store.set_aside().try_into().expect("there is one directory");
            let aside = open(&world, &node, StoreConfig { root, ..config }).await.unwrap();
            assert_eq!(read_everything(&aside).await, before, "seed {seed}");
        });
    }
}

#[test]
fn a_replaced_log_and_the_next_queue_offsets_survive_a_power_loss_at_any_step() {
    for seed in 0..150 {
        let world = World::new(seed);
        let node = world.node("broker");
        world.block_on(async {
            let config = small(FlushMode::Sync);
            let (store, _) = filled(&world, &node).await;
            let before = read_everything(&store).await;
            let at = seed % 2 * config.segment_size;
            let offsets = ExpiredOffsets::new(at, [("Orders".into(), [(0, 7)].into())].into());
            // Without a plan, the offsets have no effect.
            let unused = ExpiredOffsets::new(0, [("Quiet".into(), [(0, 7)].into())].into());
            store.save_offsets_of_next_log(&unused).await.unwrap();
            world.restart(&node);
            let store = open(&world, &node, config.clone()).await.unwrap();
            assert_eq!(store.queue("Quiet", 0).appended_end().0, 0);
            store.save_offsets_of_next_log(&offsets).await.unwrap();
            store.replace_log_at_next_open(at).await.unwrap();
            world.lay_file(&node, "store/config/consumerOffset.json", b"Orders@CG").unwrap();
            world.restart(&node);
            let runtime = world.runtime(&node);
            let handles =
                StoreHandles { disk: runtime.disk, clock: runtime.clock, tasks: runtime.tasks };
            world.record_crashes(&node);
            world.spawn_on(&node, async { _ = Store::open(handles, small(FlushMode::Sync)).await });
            for _ in 0..10_000 {
                if world.recorded_operations(&node) as u64 <= seed / 2 {
                    world.sleep(Duration::from_micros(100)).await;
                }
            }
            world.power_fail(&node);
            world.restart(&node);
            let store = open(&world, &node, config.clone()).await.unwrap();
            assert_eq!((store.min_offset().0, store.replicated_to()), (at, at), "seed {seed}");
            assert_eq!(store.queue("Orders", 0).appended_end().0, 7, "seed {seed}");
            let [(root, _)] = store.set_aside().try_into().expect("there is one directory");
            let aside = open(&world, &node, StoreConfig { root, ..config }).await.unwrap();
            assert_eq!(read_everything(&aside).await, before, "seed {seed}");
        });
    }
}

#[test]
fn a_directory_outlasts_a_clock_jump_but_not_seven_days_or_a_full_disk() {
    for is_full in [false, true] {
        let world = World::new(1);
        let node = world.node("broker");
        world.block_on(async {
            let (store, second) = filled(&world, &node).await;
            store.truncate_at_next_open(second).await.unwrap();
            world.restart(&node);
            let store = open(&world, &node, small(FlushMode::Sync)).await.unwrap();
            fault::clock::jump(&world, &node, 8 * 86_400_000);
            world.sleep(HOUR).await;
            assert_eq!(store.set_aside().len(), 1);
            if is_full {
                fault::full_disk::fill(&world, &node, 95);
            }
            world.sleep(if is_full { HOUR / 60 } else { 6 * HOUR }).await;
            let notes: Vec<bool> =
                store.set_aside().iter().map(|(_, note)| note.is_deleted).collect();
            assert_eq!(notes, Vec::from_iter(is_full.then_some(true)));
            let files = world.disk_image(&node).cache;
            assert_eq!(files.keys().filter(|path| path.contains("set-aside")).count(), notes.len());
        });
    }
}

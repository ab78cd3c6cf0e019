//! Tests that a full disk rejects appends with cause `DISK`, and that appends resume when space is
//! freed.

use std::time::Duration;

use sim::{World, fault};
use store::{AppendError, Busy, FlushMode, StoreConfig};

use crate::harness::{append, open, read_all, small};

#[test]
fn full_disk_rejects_appends_that_need_a_segment_until_space_is_freed() {
    let world = World::new(1);
    let node = world.node("broker");
    world.block_on(async {
        // Disable the index, because the small IndexFiles fill quickly and each new one needs
        // space.
        let config = StoreConfig { index_enabled: false, ..small(FlushMode::Sync) };
        let store = open(&world, &node, config).await.unwrap();
        let queue = store.queue("Orders", 0);
        append(&store, &queue, b"the queue has its file").await.unwrap();
        store.dispatched().wait(store.appended().reached()).await.unwrap();
        fault::full_disk::capacity(&world, &node, 100_000);
        let mut taken = 1;
        let refused = loop {
            match append(&store, &queue, &[1; 4_000]).await {
                Ok(appended) => {
                    taken += 1;
                    store.acknowledgeable().wait(appended.end).await.unwrap();
                }
                Err(refused) => break refused,
            }
        };
        assert!(matches!(refused, AppendError::Busy { cause: Busy::Disk, .. }), "{refused:?}");
        assert!(taken > 10, "the segment that was there is used up first");
        assert_eq!(store.poisoned(), None, "a full disk does not fail the store");

        fault::full_disk::capacity(&world, &node, 1 << 30);
        world.sleep(Duration::from_secs(5)).await;
        let appended = append(&store, &queue, b"room again").await.unwrap();
        assert_eq!(appended.queue_offset.0, taken);
        store.acknowledgeable().wait(appended.end).await.unwrap();
        store.dispatched().wait(appended.end).await.unwrap();
        assert_eq!(read_all(&store, &queue).await.len() as u64, taken + 1);
    });
}

/// The burst ends long before the next periodic check, and retention needs space for a checkpoint.
#[test]
fn burst_is_rejected_before_it_fills_the_disk() {
    const CAPACITY: u64 = 4 << 20;
    let world = World::new(2);
    let node = world.node("broker");
    fault::full_disk::capacity(&world, &node, CAPACITY);
    world.block_on(async {
        let store = open(&world, &node, small(FlushMode::Async)).await.unwrap();
        let queue = store.queue("Orders", 0);
        while append(&store, &queue, &[1; 20_000]).await.is_ok() {
            world.sleep(Duration::from_millis(5)).await;
        }
        let available = world.runtime(&node).disk.space().unwrap().available;
        assert!((CAPACITY / 20..CAPACITY / 5).contains(&available), "{available} bytes are free");
    });
}

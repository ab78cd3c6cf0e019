//! Tests that corruption outside a record's body is neither delivered nor replicated.

use message::QueueOffset;
use sim::{Node, World};
use store::{FlushMode, GetRequest, Part, ReplicateError, Store};

use crate::harness::{append_plain, open, small};
use crate::replication::replica_config;

const LOG: &str = "store/commitlog/00000000000000000000";
/// The position of the first record's properties, which is the start of the second page.
const PROPERTIES_AT: usize = 4096;

/// Stores three messages, applies `corrupt` to the log, and opens the store again.
async fn corrupted(world: &World, node: &Node, corrupt: impl FnOnce(&mut [u8])) -> Store {
    let store = open(world, node, small(FlushMode::Sync)).await.unwrap();
    for len in [PROPERTIES_AT - 97, 5_000, 10] {
        append_plain(&store, &store.queue("Orders", 0), &vec![b'x'; len]).await.unwrap();
    }
    store.shutdown().await.unwrap();
    let mut log = world.disk_image(node).cache[LOG].to_vec();
    assert!(log[PROPERTIES_AT..].starts_with(b"__CRC32#"));
    corrupt(&mut log);
    world.restart(node);
    world.lay_file(node, LOG, &log).unwrap();
    open(world, node, small(FlushMode::Sync)).await.unwrap()
}

/// Returns the number of messages that a filter on the tag receives.
async fn read(store: &Store) -> u64 {
    let queue = &store.queue("Orders", 0);
    let request = GetRequest {
        queue,
        from: QueueOffset(0),
        count_max: 9,
        bytes_max: 1 << 20,
        filter: &|_| true,
    };
    store.get_where(&request, &|record| record.property("TAGS") == Some(b"TagA")).await.count
}

#[test]
fn flipped_flag_time_topic_checksum_or_tag_is_quarantined() {
    for at in [19, 47, PROPERTIES_AT - 3, PROPERTIES_AT, PROPERTIES_AT + 20, PROPERTIES_AT + 33] {
        let world = World::new(1);
        let node = world.node("broker");
        world.block_on(async {
            let store = corrupted(&world, &node, |log| log[at] ^= 1).await;
            assert_eq!((read(&store).await, store.skipped_count()), (2, 1), "byte {at}");
            assert!(matches!(store.part(0, 1).await, Ok(Some(Part::Damaged { from: 0, .. }))));
        });
    }
}

#[test]
fn misdirected_page_that_replaces_the_checksum_is_quarantined() {
    let world = World::new(2);
    let node = world.node("broker");
    world.block_on(async {
        let page = &b"TAGS\x01TagA\x02".repeat(410)[..4096];
        let store = corrupted(&world, &node, |log| log[4096..8192].copy_from_slice(page)).await;
        assert_eq!((read(&store).await, store.skipped_count()), (1, 2));
    });
}

#[test]
fn replica_rejects_a_record_with_a_flipped_topic() {
    let world = World::new(3);
    let (one, two) = (world.node("one"), world.node("two"));
    world.block_on(async {
        let master = corrupted(&world, &one, |log| log[PROPERTIES_AT - 3] ^= 1).await;
        let next = master.replicated_to();
        let part = Part::Records { from: 0, bytes: master.unchecked(0..next).await.unwrap(), next };
        let replica = open(&world, &two, replica_config(&small(FlushMode::Sync))).await.unwrap();
        assert!(matches!(
            replica.append_replicated(&part).await,
            Err(ReplicateError::Misfit { .. })
        ));
        assert_eq!(replica.replicated_to(), 0);
    });
}

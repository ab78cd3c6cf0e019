//! Tests that a queue continues at its offset after all of its messages have expired.

use std::time::Duration;

use sim::{Node, World, fault};
use store::{FlushMode, ReplicateError, Retention, Store, StoreConfig, StoreHandles};

use crate::harness::{append, open, read_all, small};
use crate::replication::{catch_up, replica_config};

fn config() -> StoreConfig {
    small(FlushMode::Sync)
}

/// Appends a message to the quiet queue, and returns its offset once it is visible.
async fn send(store: &Store) -> u64 {
    let appended = append(store, &store.queue("Quiet", 0), b"x").await.unwrap();
    store.dispatched().wait(appended.end).await.unwrap();
    appended.queue_offset.0
}

/// Returns a store in which the 30 messages of the quiet queue have expired.
async fn aged(world: &World, node: &Node) -> Store {
    let store = open(world, node, config()).await.unwrap();
    for _ in 0..30 {
        send(&store).await;
    }
    for _ in 0..8 {
        append(&store, &store.queue("Busy", 0), &[1; 20_000]).await.unwrap();
    }
    store.set_retention(&Retention { reserved_ms: 1, ..Retention::default() });
    store.delete_expired();
    world.sleep(Duration::from_secs(60)).await;
    assert!(store.min_offset().0 > 0);
    store
}

async fn reopen(world: &World, node: &Node, store: Store, config: StoreConfig) -> Store {
    store.shutdown().await.unwrap();
    world.restart(node);
    open(world, node, config).await.unwrap()
}

/// Returns an empty replica whose log starts where the master's does.
async fn new_replica(world: &World, node: &Node, master: &Store) -> Store {
    let replica = open(world, node, replica_config(&config())).await.unwrap();
    replica.begin_at_next_open(master.min_offset().0).await.unwrap();
    reopen(world, node, replica, replica_config(&config())).await
}

async fn remove_queue(world: &World, node: &Node) {
    for path in world.disk_image(node).cache.keys().filter(|path| path.contains("/Quiet/")) {
        world.runtime(node).disk.remove_file(path).await.unwrap();
    }
}

#[test]
fn rebuilt_queue_continues_and_a_corrupt_offset_file_is_rebuilt() {
    let world = World::new(1);
    let node = world.node("broker");
    world.block_on(async {
        let store = aged(&world, &node).await;
        remove_queue(&world, &node).await;
        let store = reopen(&world, &node, store, config()).await;
        assert_eq!(store.queue("Quiet", 0).max_offset().0, 30);
        assert_eq!(send(&store).await, 30);
        let store = reopen(&world, &node, store, config()).await;
        assert_eq!(read_all(&store, &store.queue("Quiet", 0)).await.len(), 1);

        store.shutdown().await.unwrap();
        let file = world.disk_image(&node).cache["store/expired.json"].to_vec();
        let file = String::from_utf8(file).unwrap().replace(":30}", ":20}");
        world.restart(&node);
        world.lay_file(&node, "store/expired.json", file.as_bytes()).unwrap();
        let store = open(&world, &node, config()).await.unwrap();
        assert!(store.has_rebuilt_expired_offsets().await);
        assert_eq!(send(&store).await, 31);
    });
}

/// Expires the quiet queue on a full disk, kills the broker, and removes the files that match `lost`.
async fn lose_after_full_disk(world: &World, node: &Node, lost: &str) {
    let store = aged(world, node).await;
    let store = reopen(world, node, store, config()).await;
    assert_eq!(send(&store).await, 30);
    let busy = store.queue("Busy", 0);
    for _ in 0..8 {
        append(&store, &busy, &[1; 20_000]).await.unwrap();
    }
    world.sleep(Duration::from_secs(60)).await;
    fault::full_disk::capacity(world, node, 1);
    world.sleep(Duration::from_secs(60)).await;
    assert_eq!(store.queue("Quiet", 0).min_offset().0, 31);
    fault::full_disk::capacity(world, node, 1 << 30);
    world.kill(node);
    fault::lost_files::remove(world, node, |path| path.contains(lost));
    world.restart(node);
}

#[test]
fn queue_loss_after_retention_on_a_full_disk_is_detected() {
    let world = World::new(1);
    let (single, replica) = (world.node("single"), world.node("replica"));
    world.block_on(async {
        lose_after_full_disk(&world, &single, "/Quiet/").await;
        for _ in 0..2 {
            let Err(error) = open(&world, &single, config()).await else { panic!("it opened") };
            assert!(error.to_string().contains("remove store/checkpoint"), "{error}");
            world.kill(&single);
            world.restart(&single);
        }
        world.runtime(&single).disk.remove_file("store/checkpoint").await.unwrap();
        assert_eq!(send(&open(&world, &single, config()).await.unwrap()).await, 30);

        // Kill the replica after it has begun a rebuild, but before a task can save the offsets.
        lose_after_full_disk(&world, &replica, "/consumequeue/").await;
        let runtime::Runtime { disk, clock, tasks, .. } = world.runtime(&replica);
        let handles = StoreHandles { disk, clock, tasks };
        let recovery = Store::recover(handles, replica_config(&config()));
        let _recovered = world.on(&replica, recovery).await.unwrap().unwrap();
        world.kill(&replica);
        world.restart(&replica);
        for _ in 0..2 {
            let store = open(&world, &replica, replica_config(&config())).await.unwrap();
            assert!(store.has_rebuilt_expired_offsets().await);
            world.kill(&replica);
            world.restart(&replica);
        }
    });
}

#[test]
fn outdated_offset_file_is_accepted_if_no_offset_is_lost() {
    for lost in ["nothing", "/Busy/", "/expired.json"] {
        let world = World::new(1);
        let node = world.node("broker");
        world.block_on(async {
            lose_after_full_disk(&world, &node, lost).await;
            assert_eq!(send(&open(&world, &node, config()).await.unwrap()).await, 31, "{lost}");
        });
    }
}

#[test]
fn lost_first_entries_do_not_look_expired() {
    // The file has the offsets 20 to 39, and the queue starts at 30.
    const FILE: &str = "store/consumequeue/Quiet/0/00000000000000000400";
    let whole_entries = Some(200..300);
    let one_log_offset = Some(200..208);
    for zeroed in [None, whole_entries, one_log_offset] {
        for is_unclean in [false, true] {
            let world = World::new(1);
            let node = world.node("broker");
            world.block_on(async {
                let store = aged(&world, &node).await;
                for _ in 0..25 {
                    send(&store).await;
                }
                store.shutdown().await.unwrap();
                world.restart(&node);
                let disk = world.runtime(&node).disk;
                match zeroed.clone() {
                    Some(range) => {
                        let file = disk.open_sparse(FILE).await.unwrap();
                        file.write_at(range.start, &[&vec![0; range.count()]]).unwrap();
                    }
                    None => disk.remove_file(FILE).await.unwrap(),
                }
                if is_unclean {
                    disk.write("store/abort", &[]).await.unwrap();
                }
                let store = open(&world, &node, config()).await.unwrap();
                world.sleep(Duration::from_secs(30)).await;
                let messages = read_all(&store, &store.queue("Quiet", 0)).await;
                assert_eq!(messages.len(), 25, "{zeroed:?}, unclean: {is_unclean}");
            });
        }
    }
}

#[test]
fn replica_that_is_promoted_before_it_has_any_message_continues_every_queue() {
    let world = World::new(2);
    let (one, two) = (world.node("one"), world.node("two"));
    world.block_on(async {
        let master = aged(&world, &one).await;
        send(&master).await;
        let replica = new_replica(&world, &two, &master).await;
        replica.adopt_expired_offsets(&master.expired_offsets(0).await.unwrap()).await.unwrap();
        world.power_fail(&two);
        world.restart(&two);
        assert_eq!(send(&open(&world, &two, config()).await.unwrap()).await, 30);
    });
}

#[test]
fn reused_offset_stops_a_follower_and_is_reported_as_a_conflict() {
    let world = World::new(3);
    let (one, two) = (world.node("one"), world.node("two"));
    world.block_on(async {
        let old = aged(&world, &one).await;
        let expired = old.expired_offsets(0).await.unwrap();
        // Like a replica of an older version, this one does not learn the offsets.
        let new = new_replica(&world, &two, &old).await;
        catch_up(&world, &old, &new).await;
        let new = reopen(&world, &two, new, config()).await;
        assert_eq!(new.conflicting_queues(&expired).await.unwrap(), []);
        assert_eq!(send(&new).await, 0);

        let old = reopen(&world, &one, old, replica_config(&config())).await;
        let end = old.replicated_to();
        let error =
            old.append_replicated(&new.part(end, 1).await.unwrap().unwrap()).await.unwrap_err();
        assert!(
            matches!(error, ReplicateError::Misfit { .. }) && old.replicated_to() == end,
            "{error}"
        );

        new.adopt_expired_offsets(&expired).await.unwrap();
        assert_eq!(new.conflicting_queues(&expired).await.unwrap(), [("Quiet".to_owned(), 0)]);
        assert_eq!(read_all(&new, &new.queue("Quiet", 0)).await.len(), 1, "nothing is hidden");
    });
}

#[test]
fn replica_with_a_longer_log_reports_the_offsets_at_the_start_of_its_peer() {
    let world = World::new(4);
    let node = world.node("broker");
    world.block_on(async {
        let store = open(&world, &node, config()).await.unwrap();
        send(&store).await;
        let peer_start = store.appended().reached();
        send(&store).await;
        assert!(store.expired_offsets(0).await.unwrap().topics.is_empty());
        let offsets = store.expired_offsets(peer_start).await.unwrap();
        assert_eq!((offsets.position, offsets.topics["Quiet"][&0]), (peer_start, 1));
    });
}

/// Without `expired.json`, only the entries show where a queue starts.
#[test]
fn crash_recovery_finds_the_first_message_without_the_offset_file() {
    let world = World::new(1);
    let node = world.node("broker");
    world.block_on(async {
        let store = aged(&world, &node).await;
        let before = read_all(&store, &store.queue("Busy", 0)).await;
        assert!(!before.is_empty());
        world.kill(&node);
        world.restart(&node);
        world.runtime(&node).disk.remove_file("store/expired.json").await.unwrap();
        let store = open(&world, &node, config()).await.unwrap();
        assert_eq!(read_all(&store, &store.queue("Busy", 0)).await, before);
    });
}

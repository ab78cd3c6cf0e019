//! Tests that a replica has the same bytes at the same offsets as its master, despite crashes and
//! divergence.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use sim::{Node, World};
use store::{
    AppendError, FlushMode, GetRequest, GetStatus, Part, ReplicateError, ReplicationMode, Store,
    StoreConfig,
};

use crate::harness::{Oracle, append, open, read_everything, small};

pub(crate) fn replica_config(config: &StoreConfig) -> StoreConfig {
    StoreConfig { copies: ReplicationMode::Followed, ..config.clone() }
}

/// Replicates the missing records in parts of random length and makes them visible.
pub(crate) async fn catch_up(world: &World, master: &Store, copy: &Store) {
    let rng = world.stream(&format!("parts/{}", copy.replicated_to()));
    while let Some(part) = master.part(copy.replicated_to(), 1 + rng.below(100_000)).await.unwrap()
    {
        loop {
            match copy.append_replicated(&part).await {
                Ok(()) => break,
                Err(ReplicateError::Append(AppendError::Busy { .. })) => {
                    world.sleep(Duration::from_millis(50)).await;
                }
                Err(error) => panic!("{error}"),
            }
        }
        assert_eq!(copy.replicated_to(), part.next());
    }
    let end = copy.appended().reached();
    copy.held().wait(end).await.unwrap();
    copy.advance_commit_point(end);
    copy.dispatched().wait(end).await.unwrap();
}

/// Writes to a store for a while.
async fn write(world: &World, node: &Node, store: &Store, for_ms: u64) {
    let clock = world.runtime(node).clock;
    let rng = world.stream(&format!("writer/{}", store.appended().reached()));
    let writing = Oracle::default().keep_writing(store.clone(), clock.clone(), rng);
    let _ = clock.timeout(Duration::from_millis(for_ms), writing).await;
    let end = store.appended().reached();
    store.advance_commit_point(end);
    store.dispatched().wait(end).await.unwrap();
}

/// Returns the contents of the log, by segment path.
fn log(world: &World, node: &Node) -> BTreeMap<String, Bytes> {
    let files = world.disk_image(node).cache;
    let segments = files.into_iter().filter(|(path, _)| path.starts_with("store/commitlog/"));
    // Ignore empty segments, because only one of the stores may have prepared its next segment.
    let used = segments.filter(|(_, bytes)| bytes.iter().any(|byte| *byte != 0));
    used.collect()
}

#[test]
fn replica_matches_its_master_after_any_kind_of_restart() {
    for seed in 0..12 {
        let world = World::new(seed);
        let flush = if seed % 2 == 0 { FlushMode::Sync } else { FlushMode::Async };
        let (one, two) = (world.node("one"), world.node("two"));
        world.block_on(async {
            let master = open(&world, &one, small(flush)).await.unwrap();
            for round in 0..4 {
                let copy = open(&world, &two, replica_config(&small(flush))).await.unwrap();
                write(&world, &one, &master, 400).await;
                catch_up(&world, &master, &copy).await;
                assert_eq!(log(&world, &two), log(&world, &one), "seed {seed}, round {round}");
                assert_eq!(read_everything(&copy).await, read_everything(&master).await);
                match (seed + round) % 3 {
                    0 => world.power_fail(&two),
                    1 => world.kill(&two),
                    _ => {
                        world
                            .on(&two, async move { copy.shutdown().await })
                            .await
                            .unwrap()
                            .unwrap();
                        world.kill(&two);
                    }
                }
                world.restart(&two);
            }
            // After its promotion, the replica must not reuse any queue offset.
            let copy = open(&world, &two, replica_config(&small(flush))).await.unwrap();
            catch_up(&world, &master, &copy).await;
            let queue = copy.queue("Orders", 0);
            let refused = append(&copy, &queue, b"to a slave").await;
            assert!(matches!(refused, Err(AppendError::IsCopy)), "{refused:?}");
            let next = master.queue("Orders", 0).known_end();
            world.on(&two, async move { copy.shutdown().await }).await.unwrap().unwrap();
            world.kill(&two);
            world.restart(&two);
            let promoted = open(&world, &two, small(flush)).await.unwrap();
            let appended = append(&promoted, &promoted.queue("Orders", 0), b"new").await.unwrap();
            assert_eq!(appended.queue_offset, next);
        });
    }
}

#[test]
fn nothing_is_acknowledged_or_visible_before_the_commit_point() {
    for flush in [FlushMode::Sync, FlushMode::Async] {
        let world = World::new(1);
        let node = world.node("broker");
        world.block_on(async {
            let config = StoreConfig { copies: ReplicationMode::Counted, ..small(flush) };
            let store = open(&world, &node, config).await.unwrap();
            let queue = store.queue("Orders", 0);
            let first = append(&store, &queue, b"first").await.unwrap();
            let second = append(&store, &queue, b"second").await.unwrap();
            store.held().wait(second.end).await.unwrap();
            world.sleep(Duration::from_secs(1)).await;
            assert_eq!((store.acknowledgeable().reached(), store.dispatched().reached()), (0, 0));
            store.advance_commit_point(first.end);
            store.dispatched().wait(first.end).await.unwrap();
            world.sleep(Duration::from_secs(1)).await;
            assert_eq!(store.acknowledgeable().reached(), first.end);
            assert_eq!(read_everything(&store).await.len(), 1);
            let third = append(&store, &queue, b"third").await.unwrap();
            store.advance_commit_point(u64::MAX);
            let held = store.held().reached();
            assert!(
                store.acknowledgeable().reached() <= held,
                "the commit point is capped by the local log"
            );
            store.held().wait(third.end).await.unwrap();
            store.shutdown().await.unwrap();
        });
    }
}

#[test]
fn diverged_log_is_truncated_and_the_removed_records_are_preserved() {
    for seed in 0..12 {
        let world = World::new(seed);
        let (one, two) = (world.node("one"), world.node("two"));
        world.block_on(async {
            let config = small(if seed % 2 == 0 { FlushMode::Sync } else { FlushMode::Async });
            let master = open(&world, &one, config.clone()).await.unwrap();
            let copy = open(&world, &two, replica_config(&config)).await.unwrap();
            write(&world, &one, &master, 300).await;
            catch_up(&world, &master, &copy).await;
            let common = copy.replicated_to();
            world.on(&two, async move { copy.shutdown().await }).await.unwrap().unwrap();
            world.kill(&two);
            world.restart(&two);
            // Both stores accept messages now, so their logs diverge.
            let other = open(&world, &two, config.clone()).await.unwrap();
            write(&world, &two, &other, 300).await;
            write(&world, &one, &master, 300).await;
            let end = other.appended().reached();
            assert!(end > common && log(&world, &one) != log(&world, &two));
            let truncating = other.clone();
            let planned =
                world.on(&two, async move { truncating.truncate_at_next_open(common).await });
            planned.await.unwrap().unwrap();
            world.power_fail(&two);
            world.restart(&two);
            // The power fails again at a random moment during the truncation.
            let world_again = &world;
            let opening = open(world_again, &two, replica_config(&config));
            let moment = Duration::from_micros(world.stream("moment").below(3_000));
            let opened = world.runtime(&one).clock.timeout(moment, opening).await;
            drop(opened);
            world.power_fail(&two);
            world.restart(&two);
            let copy = open(&world, &two, replica_config(&config)).await.unwrap();
            assert!(copy.replicated_to() <= common);
            catch_up(&world, &master, &copy).await;
            assert_eq!(log(&world, &two), log(&world, &one), "seed {seed}");
            assert_eq!(read_everything(&copy).await, read_everything(&master).await);
            let files = world.disk_image(&two).cache;
            let truncated = files.keys().filter(|path| path.starts_with("store/cut/")).count();
            assert!(
                truncated > 0 && !files.contains_key("store/cut-to"),
                "seed {seed}: {truncated} files"
            );
        });
    }
}

#[test]
fn empty_replica_can_start_at_a_segment_of_the_master() {
    let world = World::new(3);
    let (one, two) = (world.node("one"), world.node("two"));
    world.block_on(async {
        let config = small(FlushMode::Async);
        let master = open(&world, &one, config.clone()).await.unwrap();
        write(&world, &one, &master, 500).await;
        let begin = 2 * config.segment_size;
        assert!(master.appended().reached() > begin);
        let copy = open(&world, &two, replica_config(&config)).await.unwrap();
        copy.begin_at_next_open(begin).await.unwrap();
        world.power_fail(&two);
        world.restart(&two);
        let copy = open(&world, &two, replica_config(&config)).await.unwrap();
        assert_eq!((copy.min_offset().0, copy.replicated_to()), (begin, begin));
        catch_up(&world, &master, &copy).await;
        let there = read_everything(&copy).await;
        let expected = read_everything(&master).await.into_iter();
        let expected: Vec<_> = expected.filter(|(_, taken)| taken.physical >= begin).collect();
        assert_eq!(there, expected);
        let refused = copy.begin_at_next_open(0).await;
        assert!(refused.is_err(), "the log is not empty");
    });
}

#[test]
fn replica_can_discard_an_expired_log_and_start_at_a_later_segment() {
    let world = World::new(5);
    let (one, two) = (world.node("one"), world.node("two"));
    world.block_on(async {
        let config = small(FlushMode::Sync);
        let master = open(&world, &one, config.clone()).await.unwrap();
        let copy = open(&world, &two, replica_config(&config)).await.unwrap();
        write(&world, &one, &master, 50).await;
        catch_up(&world, &master, &copy).await;
        write(&world, &one, &master, 900).await;
        let begin = (copy.replicated_to() / config.segment_size + 2) * config.segment_size;
        assert!(master.appended().reached() > begin);
        copy.begin_at_next_open(begin).await.unwrap();
        world.power_fail(&two);
        world.restart(&two);
        let copy = open(&world, &two, replica_config(&config)).await.unwrap();
        assert_eq!((copy.min_offset().0, copy.replicated_to()), (begin, begin));
        catch_up(&world, &master, &copy).await;
        let expected = read_everything(&master).await.into_iter();
        let expected: Vec<_> = expected.filter(|(_, taken)| taken.physical >= begin).collect();
        assert_eq!(read_everything(&copy).await, expected);
    });
}

#[test]
fn empty_replica_can_start_at_an_earlier_segment() {
    let world = World::new(5);
    let node = world.node("replica");
    world.block_on(async {
        let config = replica_config(&small(FlushMode::Sync));
        let mut replica = open(&world, &node, config.clone()).await.unwrap();
        for begin in [5, 2, 1].map(|segments| segments * config.segment_size) {
            replica.begin_at_next_open(begin).await.unwrap();
            world.restart(&node);
            replica = open(&world, &node, config.clone()).await.unwrap();
            assert_eq!((replica.min_offset().0, replica.replicated_to()), (begin, begin));
        }
    });
}

#[test]
fn replica_rejects_noncontiguous_or_corrupt_data() {
    let world = World::new(4);
    let (one, two) = (world.node("one"), world.node("two"));
    world.block_on(async {
        let master = open(&world, &one, small(FlushMode::Async)).await.unwrap();
        let copy = open(&world, &two, replica_config(&small(FlushMode::Async))).await.unwrap();
        let queue = master.queue("Orders", 0);
        let ends = [append(&master, &queue, b"one").await, append(&master, &queue, b"two").await];
        let [first, second] = ends.map(|appended| appended.unwrap().end);
        let later = master.part(first, 1 << 20).await.unwrap().unwrap();
        let refused = copy.append_replicated(&later).await;
        assert!(matches!(refused, Err(ReplicateError::Misfit { .. })), "{refused:?}");
        let Some(Part::Records { from, bytes, next }) = master.part(0, 1 << 20).await.unwrap()
        else {
            panic!("there are records");
        };
        assert_eq!((from, next), (0, second));
        // Flip a bit in the second record's body. The first record stays valid.
        let mut turned = bytes.to_vec();
        turned[first as usize + 90] ^= 1;
        let part = Part::Records { from, bytes: turned.into(), next };
        let refused = copy.append_replicated(&part).await;
        assert!(matches!(refused, Err(ReplicateError::Misfit { .. })), "{refused:?}");
        assert_eq!(copy.replicated_to(), first);
        copy.append_replicated(&later).await.unwrap();
        assert_eq!(copy.replicated_to(), second);
    });
}

#[test]
fn corrupt_record_that_awaits_the_replicas_is_never_acknowledged() {
    let world = World::new(6);
    let one = world.node("one");
    world.block_on(async {
        let config = StoreConfig { copies: ReplicationMode::Counted, ..small(FlushMode::Sync) };
        let master = open(&world, &one, config.clone()).await.unwrap();
        let queue = master.queue("Orders", 0);
        let end = append(&master, &queue, b"one").await.unwrap().end;
        master.flush().await.unwrap();
        let path = "store/commitlog/00000000000000000000";
        assert!(sim::fault::bit_rot::flip(&world.control(), &one, path, (89, 0)));
        assert!(master.checked_part(0, 1 << 20).await.is_err(), "the replica would skip it");
        assert!(master.acknowledgeable().wait(end).await.is_err());
    });
}

#[test]
fn member_truncates_a_record_that_was_corrupt_before_its_commit() {
    for is_from_earlier_role in [false, true] {
        let world = World::new(6);
        let one = world.node("one");
        world.block_on(async {
            let copies = ReplicationMode::Counted;
            let config = StoreConfig { copies, shows_found: false, ..small(FlushMode::Sync) };
            let mut leader = open(&world, &one, config.clone()).await.unwrap();
            let queue = leader.queue("Orders", 0);
            let kept = append(&leader, &queue, b"one").await.unwrap().end;
            append(&leader, &queue, b"two").await.unwrap();
            leader.flush().await.unwrap();
            leader.advance_commit_point(kept);
            world.sleep(Duration::from_secs(60)).await;
            if is_from_earlier_role {
                leader = leader.change_role(copies).await.unwrap().unwrap();
            }
            let mut corruptions = leader.corruptions();
            world.spawn_on(&one, async move { corruptions.recv().await.unwrap().confirm_loss() });
            let path = "store/commitlog/00000000000000000000";
            assert!(sim::fault::bit_rot::flip(&world.control(), &one, path, (kept + 89, 0)));
            assert!(leader.checked_part(kept, 1 << 20).await.is_err());
            world.kill(&one);
            world.restart(&one);
            let member = crate::harness::open_without_catch_up(&world, &one, config).await.unwrap();
            assert_eq!((member.replicated_to(), member.quarantined()), (kept, vec![]));
            assert!(member.has_lost_tail());
        });
    }
}

#[test]
fn recent_record_with_a_corrupt_length_is_reported_as_corrupt() {
    let world = World::new(7);
    let one = world.node("one");
    world.block_on(async {
        let master = open(&world, &one, small(FlushMode::Sync)).await.unwrap();
        let queue = master.queue("Orders", 0);
        let to = append(&master, &queue, b"one").await.unwrap().end;
        append(&master, &queue, b"two").await.unwrap();
        master.flush().await.unwrap();
        let path = "store/commitlog/00000000000000000000";
        assert!(sim::fault::bit_rot::flip(&world.control(), &one, path, (0, 6)));
        assert_eq!(master.part(0, 1).await.unwrap(), Some(Part::Damaged { from: 0, to }));
    });
}

#[test]
fn log_can_be_truncated_at_the_start_of_a_quarantined_range() {
    let world = World::new(8);
    let one = world.node("one");
    world.block_on(async {
        let config = small(FlushMode::Sync);
        let store = open(&world, &one, config.clone()).await.unwrap();
        let queue = store.queue("Orders", 0);
        let kept = append(&store, &queue, b"one").await.unwrap().end;
        append(&store, &queue, b"two").await.unwrap();
        store.flush().await.unwrap();
        let path = "store/commitlog/00000000000000000000";
        assert!(sim::fault::bit_rot::flip(&world.control(), &one, path, (kept + 89, 0)));
        let part = store.checked_part(kept, 1 << 20).await.unwrap();
        assert!(matches!(part, Some(Part::Damaged { .. })), "{part:?}");
        store.truncate_at_next_open(kept).await.unwrap();
        world.power_fail(&one);
        world.restart(&one);
        let store = open(&world, &one, config.clone()).await.unwrap();
        assert_eq!((store.replicated_to(), store.quarantined().len()), (kept, 0));

        // The range must not return and hide the record that reuses its offset.
        append(&store, &store.queue("Orders", 0), b"new").await.unwrap();
        store.shutdown().await.unwrap();
        world.restart(&one);
        assert_eq!(open(&world, &one, config).await.unwrap().quarantined(), []);
    });
}

/// The store refused every startup, because the scan skipped the truncation offset.
#[test]
fn log_can_be_truncated_inside_a_quarantined_range() {
    let world = World::new(8);
    let one = world.node("one");
    world.block_on(async {
        let config = small(FlushMode::Sync);
        let store = open(&world, &one, config.clone()).await.unwrap();
        let queue = store.queue("Orders", 0);
        let from = append(&store, &queue, b"one").await.unwrap().end;
        let kept = append(&store, &queue, b"two").await.unwrap().end;
        let to = append(&store, &queue, b"three").await.unwrap().end;
        store.flush().await.unwrap();
        let path = "store/commitlog/00000000000000000000";
        for record in [from, kept] {
            assert!(sim::fault::bit_rot::flip(&world.control(), &one, path, (record + 89, 0)));
        }
        let part = store.checked_part(from, 1 << 20).await.unwrap();
        assert_eq!(part, Some(Part::Damaged { from, to }));
        store.truncate_at_next_open(kept).await.unwrap();
        for _ in 0..2 {
            world.restart(&one);
            let store = open(&world, &one, config.clone()).await.unwrap();
            let ranges: Vec<_> = store.quarantined().iter().map(|it| (it.from, it.to)).collect();
            assert_eq!((store.replicated_to(), ranges), (kept, vec![(from, kept)]));
        }
    });
}

/// Replicates `valid` messages, and then alternating runs of corrupt and valid messages with the
/// lengths in `runs`. Then truncates those runs, reopens the store as `copies`, and replicates the
/// same messages again.
fn assert_truncated_fillers_are_dropped(copies: ReplicationMode, valid: u64, runs: &[u64]) {
    let world = World::new(9);
    let (one, two) = (world.node("one"), world.node("two"));
    world.block_on(async {
        let config = StoreConfig { segment_size: 256 << 10, ..small(FlushMode::Sync) };
        let master = open(&world, &one, config.clone()).await.unwrap();
        let copy = open(&world, &two, replica_config(&config)).await.unwrap();
        append(&master, &master.queue("Other", 0), b"other").await.unwrap();
        let queue = master.queue("Orders", 0);
        for _ in 0..valid {
            append(&master, &queue, b"valid").await.unwrap();
        }
        master.flush().await.unwrap();
        catch_up(&world, &master, &copy).await;
        let from = master.appended().reached();
        for (number, len) in runs.iter().enumerate() {
            let from = master.appended().reached();
            for _ in 0..*len {
                append(&master, &queue, b"truncated").await.unwrap();
            }
            master.flush().await.unwrap();
            if number % 2 == 0 {
                let to = master.appended().reached();
                copy.append_replicated(&Part::Damaged { from, to }).await.unwrap();
            } else {
                catch_up(&world, &master, &copy).await;
            }
        }
        // Wait for a checkpoint that covers the fillers.
        world.sleep(Duration::from_secs(5)).await;

        copy.truncate_at_next_open(from).await.unwrap();
        world.restart(&two);
        let copy = open(&world, &two, StoreConfig { copies, ..config }).await.unwrap();
        assert_eq!(copy.queue("Orders", 0).max_offset().0, valid, "{copies:?}");
        catch_up(&world, &master, &copy).await;
        let count = 1 + valid + runs.iter().sum::<u64>();
        assert_eq!(read_everything(&copy).await.len() as u64, count, "{copies:?}");
    });
}

/// A filler that stays after a truncation hides the record that is replicated again. A master also
/// replicates, when it recovers its log tail from a slave.
#[test]
fn fillers_of_a_truncated_corrupt_range_are_dropped_in_every_role() {
    for copies in [ReplicationMode::Followed, ReplicationMode::Counted, ReplicationMode::Ignored] {
        assert_truncated_fillers_are_dropped(copies, 1, &[1, 1]);
    }
}

#[test]
fn fillers_of_a_truncated_corrupt_range_are_dropped_at_the_start_of_a_queue() {
    assert_truncated_fillers_are_dropped(ReplicationMode::Followed, 0, &[1, 1]);
}

#[test]
fn fillers_of_a_long_truncated_corrupt_range_are_dropped() {
    assert_truncated_fillers_are_dropped(ReplicationMode::Followed, 1, &[600, 1]);
}

/// The second filler starts a queue file, which makes the whole previous file appear checkpointed.
#[test]
fn fillers_of_two_truncated_corrupt_ranges_are_dropped() {
    assert_truncated_fillers_are_dropped(ReplicationMode::Followed, 1, &[1, 18, 1, 1]);
}

/// Opens a master with three flushed messages, of which the first is dispatched. Then corrupts the
/// second message, and also the first if `corrupts_first` is true. Returns the valid log as well.
async fn corrupt_before_dispatch(
    world: &World,
    node: &Node,
    corrupts_first: bool,
) -> (Store, Bytes) {
    let config = StoreConfig { copies: ReplicationMode::Counted, ..small(FlushMode::Sync) };
    let master = open(world, node, config).await.unwrap();
    let queue = master.queue("Orders", 0);
    let second = append(&master, &queue, b"one").await.unwrap().end;
    append(&master, &queue, b"two").await.unwrap();
    append(&master, &queue, b"three").await.unwrap();
    master.flush().await.unwrap();
    master.advance_commit_point(second);
    master.dispatched().wait(second).await.unwrap();
    let (path, valid) = log(world, node).pop_first().unwrap();
    for record in [second].into_iter().chain(corrupts_first.then_some(0)) {
        // Corrupt the magic number.
        assert!(sim::fault::bit_rot::flip(&world.control(), node, &path, (record + 4, 0)));
    }
    (master, valid)
}

/// Responds to the repair requests of `store` like a replica whose first segment is `valid`.
fn serve_repairs(world: &World, node: &Node, store: &Store, valid: Bytes) {
    let mut corruptions = store.corruptions();
    world.spawn_on(node, async move {
        while let Some(corruption) = corruptions.recv().await {
            let range = corruption.range();
            corruption.repair(valid.slice(range.start as usize..range.end as usize)).unwrap();
        }
    });
}

/// Commits the whole log and waits until it is dispatched.
async fn dispatch_all(store: &Store) {
    let end = store.appended().reached();
    store.advance_commit_point(end);
    store.dispatched().wait(end).await.unwrap();
}

#[test]
fn dispatch_repairs_a_corrupt_record_instead_of_skipping_it() {
    let world = World::new(10);
    let node = world.node("one");
    world.block_on(async {
        let (master, valid) = corrupt_before_dispatch(&world, &node, false).await;
        serve_repairs(&world, &node, &master, valid);
        dispatch_all(&master).await;
        assert_eq!(master.quarantined(), []);
        assert_eq!(read_everything(&master).await.len(), 3);
    });
}

/// Regression test for scenario `dense`, seed 140002471. Dispatch trusted recent records, so corrupt
/// properties gave a delayed message the wrong due time.
#[test]
fn dispatch_repairs_the_properties_of_a_recent_record_before_it_indexes_them() {
    let world = World::new(10);
    let node = world.node("one");
    world.block_on(async {
        let config = StoreConfig { copies: ReplicationMode::Counted, ..small(FlushMode::Sync) };
        let master = open(&world, &node, config).await.unwrap();
        append(&master, &master.queue("Orders", 0), b"one").await.unwrap();
        master.flush().await.unwrap();
        let (path, valid) = log(&world, &node).pop_first().unwrap();
        let last = master.appended().reached() - 2;
        assert!(sim::fault::bit_rot::flip(&world.control(), &node, &path, (last, 0)));
        serve_repairs(&world, &node, &master, valid.clone());
        dispatch_all(&master).await;
        assert!(log(&world, &node)[&path] == valid, "dispatch indexed a corrupt record");
    });
}

#[test]
fn range_is_repaired_as_far_as_a_replica_has_it() {
    for is_quarantined in [false, true] {
        let world = World::new(12);
        let node = world.node("one");
        world.block_on(async {
            let (master, valid) = corrupt_before_dispatch(&world, &node, true).await;
            let second = message::record::View::parse(&valid).unwrap().store_size as usize;
            let mut corruptions = master.corruptions();
            world.spawn_on(&node, async move {
                if is_quarantined {
                    // The replica is unreachable for the first report.
                    drop(corruptions.recv().await);
                }
                corruptions.recv().await.unwrap().repair(valid.slice(..second)).unwrap();
            });
            dispatch_all(&master).await;
            if is_quarantined {
                assert_eq!(master.quarantined()[0].from, 0);
                master.repair_quarantined().await.unwrap();
            }
            let left: Vec<u64> = master.quarantined().iter().map(|range| range.from).collect();
            assert_eq!(left, [second as u64]);
        });
    }
}

#[test]
fn read_fails_instead_of_skipping_a_message_that_a_restart_restores() {
    let world = World::new(13);
    let node = world.node("one");
    world.block_on(async {
        let (master, valid) = corrupt_before_dispatch(&world, &node, false).await;
        dispatch_all(&master).await;
        serve_repairs(&world, &node, &master, valid);
        let queue = master.queue("Orders", 0);
        let from = message::QueueOffset(1);
        let request =
            GetRequest { queue: &queue, from, count_max: 9, bytes_max: 999, filter: &|_| true };
        let repair = async {
            master.repair_requested().await;
            master.repair_quarantined().await.unwrap()
        };
        let (during, needs_restart) = tokio::join!(master.get(&request), repair);
        assert!(needs_restart);
        for read in [during, master.get(&request).await] {
            assert_eq!((read.status, read.next_begin), (GetStatus::ReadFailed, from));
        }
    });
}

/// A reader's repair extended over the quarantined range, whose queue was then never rebuilt.
#[test]
fn record_that_dispatch_skipped_is_restored_after_a_reader_repaired_its_predecessor() {
    let world = World::new(11);
    let node = world.node("one");
    world.block_on(async {
        let (master, valid) = corrupt_before_dispatch(&world, &node, true).await;
        dispatch_all(&master).await;
        serve_repairs(&world, &node, &master, valid);
        let queue = master.queue("Orders", 0);
        assert!(master.store_time(&queue, message::QueueOffset(0)).await.unwrap().is_some());
        assert!(master.repair_quarantined().await.unwrap(), "the queue must be rebuilt");
        assert_eq!(master.quarantined(), []);
    });
}

#[test]
fn truncation_below_the_checkpoint_survives_an_immediate_crash() {
    let world = World::new(1);
    let node = world.node("broker");
    world.block_on(async {
        let config = small(FlushMode::Sync);
        let store = open(&world, &node, config.clone()).await.unwrap();
        let queue = store.queue("Orders", 0);
        let common = append(&store, &queue, b"shared").await.unwrap().end;
        append(&store, &queue, b"divergent").await.unwrap();
        world.sleep(Duration::from_secs(60)).await;
        store.truncate_at_next_open(common).await.unwrap();
        for _ in 0..2 {
            world.power_fail(&node);
            world.restart(&node);
            let store = open(&world, &node, replica_config(&config)).await.unwrap();
            assert_eq!((store.replicated_to(), store.quarantined()), (common, vec![]));
        }
    });
}

#[test]
fn truncated_records_do_not_reappear_after_a_misdirected_write() {
    let world = World::new(1);
    let node = world.node("broker");
    world.block_on(async {
        let config = small(FlushMode::Sync);
        let store = open(&world, &node, config.clone()).await.unwrap();
        let queue = store.queue("Orders", 0);
        let common = append(&store, &queue, b"shared").await.unwrap().end;
        append(&store, &queue, b"divergent").await.unwrap();
        store.truncate_at_next_open(common).await.unwrap();
        world.on(&node, async move { store.shutdown().await }).await.unwrap().unwrap();
        sim::fault::misdirected_write::within(&world, &node, "/commitlog/");
        sim::fault::misdirected_write::next(&world, &node, 3);
        for _ in 0..2 {
            world.power_fail(&node);
            world.restart(&node);
            let store = open(&world, &node, replica_config(&config)).await.unwrap();
            assert_eq!(store.replicated_to(), common);
        }
    });
}

//! Tests that each delayed message is delivered exactly once and never early, despite crashes and
//! shutdowns.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use message::PhysicalOffset;
use message::record::View;
use runtime::sync::Stop;
use sim::{Node, World};
use store::{
    AppendError, DelayProgress, FlushMode, GetRequest, Hours, Retention, Store, StoreConfig,
};

use crate::harness::{message, open, small};

const HOUR: Duration = Duration::from_secs(3_600);

fn config() -> StoreConfig {
    StoreConfig { delays_in_memory_max: 256, ..small(FlushMode::Sync) }
}

/// Opens the store and starts its delivery task.
async fn start(world: &World, node: &Node, config: StoreConfig) -> Store {
    let store = open(world, node, config).await.expect("the store opens");
    let delivering = store.clone();
    world.spawn_on(node, async move {
        delivering.keep_delivering(&DelayProgress::default(), &Stop::new()).await;
    });
    store
}

/// Appends a delayed message for topic `Real` that is due at `due_ms` and has `number` as its body.
/// Returns its log offset.
async fn park(store: &Store, number: u32, due_ms: u64) -> PhysicalOffset {
    let queue = store.queue("rmq_sys_wheel_timer", 0);
    let properties =
        format!("REAL_TOPIC\x01Real\x02REAL_QID\x010\x02TIMER_OUT_MS\x01{due_ms}\x02N\x01{number}");
    let body = number.to_string();
    loop {
        let properties = [properties.as_bytes()];
        let appended = store.appender().append(&message(&queue, body.as_bytes(), &properties));
        match appended {
            Err(AppendError::SegmentNotReady) => {
                store.segment_ready().await.expect("the segment is created")
            }
            appended => {
                let appended = appended.expect("the append succeeds");
                store.acknowledgeable().wait(appended.end).await.expect("the flush succeeds");
                return appended.physical;
            }
        }
    }
}

/// Returns all records in queue 0 of `Real`.
async fn delivered(store: &Store) -> Vec<Bytes> {
    let (queue, mut all) = (store.queue("Real", 0), Vec::new());
    let mut from = queue.min_offset();
    while from < queue.max_offset() {
        let request = GetRequest {
            queue: &queue,
            from,
            count_max: 1_000,
            bytes_max: 1 << 20,
            filter: &|_| true,
        };
        let got = store.get(&request).await;
        from = got.next_begin;
        // Records that are adjacent in the log share one slice, so split it.
        for mut run in got.messages {
            while let Ok(view) = View::parse(&run) {
                let len = view.store_size as usize;
                all.push(run.split_to(len));
            }
        }
    }
    all
}

fn number(record: &Bytes) -> u32 {
    let view = View::parse(record).expect("a record");
    std::str::from_utf8(view.body).expect("a number").parse().expect("a number")
}

#[test]
fn each_message_is_delivered_once_across_crashes_and_shutdowns() {
    for seed in 0..40 {
        let world = World::new(seed);
        let node = world.node("store");
        world.block_on(async {
            let rng = world.control().stream("test");
            let mut store = start(&world, &node, config()).await;
            let mut due = BTreeMap::new();
            for round in 0..6 {
                let clock = world.runtime(&node).clock;
                for number in round * 100..(round + 1) * 100 {
                    let due_ms = clock.now_ms() + rng.below(1 << rng.below(16));
                    park(&store, number, due_ms).await;
                    due.insert(number, due_ms);
                    world.control().sleep(Duration::from_micros(rng.below(20_000))).await;
                }
                match rng.below(3) {
                    0 => {
                        let ending = store.clone();
                        let ended = world.on(&node, async move { ending.shutdown().await }).await;
                        ended.expect("the node is running").expect("the shutdown succeeds");
                        world.kill(&node);
                    }
                    1 => world.kill(&node),
                    _ => world.power_fail(&node),
                }
                world.control().sleep(Duration::from_millis(rng.below(5_000))).await;
                world.restart(&node);
                store = start(&world, &node, config()).await;
            }
            world.control().sleep(Duration::from_secs(70)).await;
            let records = delivered(&store).await;
            let mut numbers: Vec<u32> = records.iter().map(number).collect();
            for record in &records {
                let view = View::parse(record).expect("a record");
                let due_ms = due[&number(record)];
                assert!(view.store_timestamp >= due_ms, "seed {seed}: {view:?} before {due_ms}");
            }
            numbers.sort_unstable();
            assert_eq!(numbers, (0..600).collect::<Vec<_>>(), "seed {seed}");
        });
    }
}

#[test]
fn messages_that_survive_power_losses_are_all_delivered() {
    for seed in 0..100 {
        let world = World::new(seed);
        let node = world.node("store");
        world.block_on(async {
            let rng = world.control().stream("test");
            let config = StoreConfig { flush: FlushMode::Async, ..config() };
            let mut store = start(&world, &node, config.clone()).await;
            let mut parked = Vec::new();
            for round in 0..4 {
                for number in round * 20..(round + 1) * 20 {
                    let due_ms = world.runtime(&node).clock.now_ms() + rng.below(2_000);
                    parked.push((number, park(&store, number, due_ms).await));
                    world.control().sleep(Duration::from_micros(rng.below(50_000))).await;
                }
                match rng.below(3) {
                    0 => world.kill(&node),
                    _ => world.power_fail(&node),
                }
                world.restart(&node);
                store = start(&world, &node, config.clone()).await;
            }
            world.control().sleep(Duration::from_secs(70)).await;
            let mut left = Vec::new();
            for (parked, at) in parked {
                let record = store.message_at(at).await.expect("no disk fault is injected");
                let is_it =
                    |record: &Bytes| View::parse(record).is_ok() && number(record) == parked;
                left.extend(record.as_ref().is_some_and(is_it).then_some(parked));
            }
            let mut numbers: Vec<u32> = delivered(&store).await.iter().map(number).collect();
            numbers.sort_unstable();
            assert_eq!(numbers, left, "seed {seed}");
        });
    }
}

#[test]
fn pending_message_survives_the_deletion_of_its_segment() {
    for seed in 0..10 {
        let world = World::new(seed);
        let node = world.node("store");
        world.block_on(async {
            let retention = Retention {
                reserved_ms: 60_000,
                hours: Hours::ALL,
                interval_ms: 60_000,
                ..Retention::default()
            };
            let config = StoreConfig { retention, ..config() };
            let mut store = start(&world, &node, config.clone()).await;
            let first_due = world.runtime(&node).clock.now_ms() + 48 * 3_600_000;
            for number in 0..50 {
                park(&store, number, first_due + u64::from(number)).await;
            }
            let other = store.queue("Other", 0);
            for round in 0..24 {
                let body = vec![7; 20_000];
                let appended = loop {
                    let appended = store.appender().append(&message(&other, &body, &[b"A\x01b"]));
                    match appended {
                        Err(AppendError::SegmentNotReady) => {
                            store.segment_ready().await.expect("the segment is created");
                        }
                        appended => break appended.expect("the append succeeds"),
                    }
                };
                store.acknowledgeable().wait(appended.end).await.expect("the flush succeeds");
                world.control().sleep(HOUR / 2).await;
                if round == 12 {
                    world.power_fail(&node);
                    world.restart(&node);
                    store = start(&world, &node, config.clone()).await;
                }
            }
            assert!(store.min_offset() > PhysicalOffset(128 << 10), "their segments are gone");
            assert_eq!(delivered(&store).await.len(), 0, "nothing was delivered early");
            world.control().sleep(48 * HOUR).await;
            let numbers: Vec<u32> = delivered(&store).await.iter().map(number).collect();
            assert_eq!(numbers, (0..50).collect::<Vec<_>>(), "seed {seed}");
        });
    }
}

#[test]
fn lost_index_does_not_repeat_the_delivery_of_a_delay_level() {
    let world = World::new(2);
    let node = world.node("store");
    world.block_on(async {
        let store = start(&world, &node, config()).await;
        let queue = store.queue("SCHEDULE_TOPIC_XXXX", 0);
        let properties = b"DELAY\x011\x02REAL_TOPIC\x01Real\x02REAL_QID\x010";
        let appended = store.appender().append(&message(&queue, b"1", &[properties]));
        appended.expect("the append succeeds");
        world.sleep(Duration::from_secs(60)).await;
        assert_eq!(delivered(&store).await.len(), 1);
        world.kill(&node);
        sim::fault::lost_files::remove(&world, &node, |path| path.contains("/delay/"));
        world.restart(&node);
        let store = start(&world, &node, config()).await;
        world.sleep(Duration::from_secs(5)).await;
        assert_eq!(delivered(&store).await.len(), 1);
    });
}

#[test]
fn undeliverable_message_does_not_block_others() {
    let world = World::new(1);
    let node = world.node("store");
    world.block_on(async {
        let store = start(&world, &node, config()).await;
        let now_ms = world.runtime(&node).clock.now_ms();
        let queue = store.queue("SCHEDULE_TOPIC_XXXX", 0);
        let appended = store.appender().append(&message(&queue, b"lost", &[b"DELAY\x011"]));
        appended.expect("the append succeeds");
        park(&store, 1, now_ms + 2_000).await;
        world.control().sleep(Duration::from_secs(3)).await;
        assert_eq!(delivered(&store).await.len(), 1);
        assert_eq!(store.delays_set_aside(), 0, "delivery is still being retried");
        world.control().sleep(Duration::from_secs(600)).await;
        assert_eq!(store.delays_set_aside(), 1);
    });
}

#[test]
fn full_disk_is_freed_although_the_index_cannot_be_saved() {
    let world = World::new(1);
    let node = world.node("store");
    world.block_on(async {
        let due_ms = world.runtime(&node).clock.now_ms() + 120_000;
        let store = start(&world, &node, config()).await;
        park(&store, 0, due_ms).await;
        let (other, body) = (store.queue("Other", 0), vec![7; 20_000]);
        for _ in 0..4 {
            world.sleep(Duration::from_secs(1)).await;
            store.appender().append(&message(&other, &body, &[b"A\x01b"])).unwrap();
        }
        world.sleep(Duration::from_secs(1)).await;
        world.on(&node, async move { store.shutdown().await }).await.unwrap().unwrap();
        world.kill(&node);
        world.restart(&node);
        let store = start(&world, &node, config()).await;
        park(&store, 1, due_ms).await;
        world.sleep(Duration::from_secs(1)).await;

        sim::fault::full_disk::capacity(&world, &node, 100 << 20);
        sim::fault::full_disk::fill(&world, &node, 100);
        world.sleep(Duration::from_secs(30)).await;
        assert!(store.min_offset().0 > 0);

        world.power_fail(&node);
        sim::fault::full_disk::fill(&world, &node, 0);
        world.restart(&node);
        let store = start(&world, &node, config()).await;
        world.sleep(Duration::from_secs(120)).await;
        assert_eq!(delivered(&store).await.len(), 2);
    });
}

//! Tests that the messages of a deleted topic are never served again, even after a crash.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use message::QueueOffset;
use sim::{Node, World};
use store::inspect::{CheckOptions, Severity, Survey, check};
use store::{FlushMode, GetRequest, GetStatus, Store};

use crate::harness::{append, open, read_all, small};

/// Appends one message and waits until it is visible.
async fn put(store: &Store, topic: &str, body: &str) -> u64 {
    let queue = store.queue(topic, 0);
    let appended = append(store, &queue, body.as_bytes()).await.expect("the disk has space");
    store.acknowledgeable().wait(appended.end).await.expect("no disk fault is injected");
    store.dispatched().wait(appended.end).await.expect("no disk fault is injected");
    appended.queue_offset.0
}

async fn delete(world: &World, node: &Node, store: &Store, topic: &'static str) {
    let store = store.clone();
    let deleted = world.on(node, async move { store.delete_topic(topic).await });
    deleted.await.expect("the node is running").expect("no disk fault is injected");
}

fn files(world: &World, node: &Node, topic: &str) -> usize {
    let image = world.disk_image(node).cache;
    image.keys().filter(|path| path.contains(&format!("consumequeue/{topic}/"))).count()
}

async fn bodies(store: &Store, topic: &str) -> Vec<String> {
    let read = read_all(store, &store.queue(topic, 0)).await;
    let text = |body: &[u8]| String::from_utf8_lossy(body).into_owned();
    read.into_iter().map(|(_, taken)| text(&taken.body)).collect()
}

/// Returns the warnings and errors that `hotfire store check` would report.
async fn errors(world: &World, node: &Node) -> Vec<String> {
    let disk = world.runtime(node).disk;
    let found = world.on(node, async move {
        let survey = Survey::of(&disk, "store").await.expect("a store");
        let done = AtomicU64::new(0);
        let options = CheckOptions { index_slots: Some(16) };
        let report = check(&disk, &survey, options, &done).await.expect("the check runs");
        let found = report.findings.groups();
        let wrong = found.filter(|(severity, ..)| *severity >= Severity::Warning);
        wrong.map(|(severity, kind, _)| format!("{severity:?} {kind:?}")).collect::<Vec<_>>()
    });
    found.await.expect("the node is running")
}

#[test]
fn deleted_topic_stays_empty_and_keeps_its_offsets_across_restarts() {
    for end in ["none", "clean", "kill", "power"] {
        let world = World::new(1);
        let node = world.node("broker");
        world.block_on(async {
            let mut store = open(&world, &node, small(FlushMode::Sync)).await.unwrap();
            for number in 0..30 {
                put(&store, "Gone", &format!("old {number}")).await;
                put(&store, "Kept", &format!("kept {number}")).await;
            }
            delete(&world, &node, &store, "Gone").await;
            assert_eq!(files(&world, &node, "Gone"), 0);
            match end {
                "none" => {}
                "clean" => {
                    let ending = store.clone();
                    let ended = world.on(&node, async move { ending.shutdown().await });
                    ended.await.expect("the node is running").expect("no disk fault is injected");
                    assert_eq!(errors(&world, &node).await, [""; 0]);
                }
                "kill" => {
                    world.kill(&node);
                    world.restart(&node);
                }
                _ => {
                    world.power_fail(&node);
                    world.restart(&node);
                }
            }
            if end != "none" {
                store = open(&world, &node, small(FlushMode::Sync)).await.unwrap();
            }
            let queue = store.queue("Gone", 0);
            assert_eq!((queue.min_offset().0, queue.max_offset().0), (30, 30), "{end}");
            let filter = |_| true;
            let from = QueueOffset(3);
            let get = GetRequest {
                queue: &queue,
                from,
                count_max: 32,
                bytes_max: 1 << 18,
                filter: &filter,
            };
            let outcome = store.get(&get).await;
            assert!(outcome.messages.is_empty() && outcome.status != GetStatus::Found);
            assert_eq!(put(&store, "Gone", "new").await, 30, "{end}");
            assert_eq!(put(&store, "Gone", "newer").await, 31);
            assert_eq!(bodies(&store, "Gone").await, ["new", "newer"], "{end}");
            assert_eq!(bodies(&store, "Kept").await.len(), 30);
            world.power_fail(&node);
            world.restart(&node);
            let store = open(&world, &node, small(FlushMode::Sync)).await.unwrap();
            assert_eq!(bodies(&store, "Gone").await, ["new", "newer"], "{end}");
        });
    }
}

/// A crash during a deletion leaves either all messages or none, and none if the deletion had
/// returned.
#[test]
fn deletion_interrupted_by_a_crash_is_atomic() {
    let (mut done, mut begun) = (0, 0);
    for seed in 0..60 {
        let world = World::new(seed);
        let node = world.node("broker");
        world.block_on(async {
            let store = open(&world, &node, small(FlushMode::Sync)).await.unwrap();
            for number in 0..45 {
                put(&store, "Gone", &format!("old {number}")).await;
            }
            let (deleting, answered) = (store.clone(), Arc::new(AtomicBool::new(false)));
            let answer = answered.clone();
            world.spawn_on(&node, async move {
                answer.store(deleting.delete_topic("Gone").await.is_ok(), Ordering::Relaxed);
            });
            world.sleep(Duration::from_micros(seed * 40)).await;
            world.power_fail(&node);
            let was_answered = answered.load(Ordering::Relaxed);
            world.restart(&node);
            let store = open(&world, &node, small(FlushMode::Sync)).await.unwrap();
            let left = bodies(&store, "Gone").await.len();
            assert!(left == 0 || left == 45 && !was_answered, "{seed}: {left} {was_answered}");
            (done, begun) = (done + u64::from(was_answered), begun + u64::from(left == 0));
            assert_eq!(put(&store, "Gone", "new").await, 45);
            assert_eq!(bodies(&store, "Gone").await.len(), left + 1);
        });
    }
    assert!(done > 0 && begun > done && begun < 60, "{done} {begun}: no crash in the middle");
}

//! The Rust client's send and consume modes: ordered, streaming, lite pull, broadcast and pop.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use hotfire_client::{
    Allocation, Client, ClientConfig, ConsumeFrom, ConsumeStatus, Delivery, LitePullConsumer,
    MessageListener, MessageStream, PopConsumer, PopOptions, Popped, Producer, ProducerConfig,
    PushConfig, PushConsumer, Subscription,
};
use message::{Compression, Message, MessageQueue, QueueOffset, topic};
use protocol::body::LockBatchRequestBody;
use protocol::{RemotingCommand, RequestCode};
use runtime::{Boxed, Clock};
use sim::Node;
use store::FlushMode;

use crate::reset::{reset, to_time};
use crate::retry::{all, of_queue};
use crate::scene::{SECOND, Scene, TOPIC, config, run};

fn client(scene: &Scene, node: &Node, instance: &str) -> Client {
    client_with(scene, node, instance, ClientConfig::default())
}

fn client_with(scene: &Scene, node: &Node, instance: &str, config: ClientConfig) -> Client {
    let (host, instance_name) = (node.ip(), instance.to_owned());
    let namesrv = vec!["namesrv:9876".into()];
    let config = ClientConfig { namesrv, host, instance_name, ..config };
    Client::start(&scene.control.runtime(node), config)
}

fn producer(client: &Client, config: ProducerConfig) -> Producer {
    Producer::start(client, "PG", config).expect("a group")
}

fn group() -> PushConfig {
    PushConfig { from: ConsumeFrom::First, ..PushConfig::new("CG") }
}

fn wanted() -> Vec<Subscription> {
    vec![Subscription::all(TOPIC)]
}

fn text(message: &Message) -> String {
    String::from_utf8_lossy(&message.body).into_owned()
}

/// A listener that records message bodies of the form `key:number`, and fails as configured.
#[derive(Clone, Default)]
struct Notes(Arc<Mutex<Noted>>);

#[derive(Default)]
struct Noted {
    /// The consumed bodies in call order.
    all: Vec<String>,
    /// The number of calls in progress, by queue.
    running: BTreeMap<MessageQueue, u32>,
    /// The remaining number of failures for each body.
    failures: BTreeMap<String, u32>,
    /// The duration of each call.
    takes: Option<(Clock, Duration)>,
}

impl Notes {
    fn noted(&self) -> MutexGuard<'_, Noted> {
        self.0.lock().expect("the lock is not poisoned")
    }

    /// Returns the numbers consumed for one key, in order.
    fn of(&self, key: &str) -> Vec<String> {
        let noted = self.noted();
        let of_key = noted.all.iter().filter_map(|body| body.strip_prefix(key)?.strip_prefix(':'));
        of_key.map(str::to_owned).collect()
    }
}

impl MessageListener for Notes {
    fn consume<'a>(&'a self, delivery: &'a Delivery) -> Boxed<'a, ConsumeStatus> {
        Box::pin(async move {
            let body = text(&delivery.messages[0].message);
            let takes = {
                let mut noted = self.noted();
                let running = noted.running.entry(delivery.queue.clone()).or_default();
                *running += 1;
                assert_eq!(*running, 1, "two calls at once for {}", delivery.queue);
                noted.takes.clone()
            };
            if let Some((clock, takes)) = takes {
                clock.sleep(takes).await;
            }
            let mut noted = self.noted();
            noted.running.remove(&delivery.queue);
            if let Some(failures) = noted.failures.get_mut(&body).filter(|left| **left > 0) {
                *failures -= 1;
                return ConsumeStatus::Later;
            }
            noted.all.push(body);
            ConsumeStatus::Success
        })
    }
}

/// Sends each number once for every key.
async fn send_numbers(producer: &Producer, keys: &[&str], numbers: std::ops::Range<u32>) {
    for number in numbers {
        for key in keys {
            let message = Message::new(TOPIC, format!("{key}:{number}"));
            producer.send_by_key(message, key).await.expect("it is stored");
        }
    }
}

fn numbers(range: std::ops::Range<u32>) -> Vec<String> {
    range.map(|number| number.to_string()).collect()
}

#[test]
fn consumer_commits_every_queue_while_a_synchronous_master_has_no_slave() {
    let mut config = config(FlushMode::Async);
    config.role = broker::Role::SyncMaster;
    config.ha_listen = Some("broker:20000".into());
    run(90, config, async |scene| {
        scene.send("a:0").await;
        scene.control.sleep(SECOND).await;
        let client = client(&scene, &scene.client, "1");
        let mut stream = MessageStream::start(&client, group(), wanted()).expect("it starts");
        stream.next().await.expect("a message").done();
        // The retry queue precedes the topic's queues once it has a route.
        scene.control.sleep(60 * SECOND).await;
        scene.send("a:1").await;
        stream.next().await.expect("a message").done();
        scene.control.sleep(15 * SECOND).await;
        assert_eq!(scene.committed("CG").await, Ok(2));
    });
}

#[test]
fn keys_keep_their_order_across_rebalances() {
    run(91, config(FlushMode::Async), async |scene| {
        let node = scene.control.node("one");
        let (first, second) = (client(&scene, &node, "1"), client(&scene, &node, "2"));
        let producer = producer(&first, ProducerConfig::default());
        let keys = ["a", "b", "c", "d", "e"];
        let clock = scene.control.runtime(&node).clock;
        // Both consumers share one listener, which detects concurrent calls for the same queue.
        let notes = Notes::default();
        notes.noted().takes = Some((clock, Duration::from_millis(300)));
        let start = |client| {
            let config = PushConfig { orderly: true, ..group() };
            PushConsumer::start(client, config, wanted(), Arc::new(notes.clone())).expect("starts")
        };
        let staying = start(&first);
        send_numbers(&producer, &keys, 0..15).await;
        scene.control.sleep(5 * SECOND).await;
        let leaving = start(&second);
        send_numbers(&producer, &keys, 15..30).await;
        scene.control.sleep(10 * SECOND).await;
        assert_eq!((staying.owned().len(), leaving.owned().len()), (3, 2), "{:?}", staying.owned());
        leaving.shutdown().await;
        send_numbers(&producer, &keys, 30..40).await;
        scene.control.sleep(60 * SECOND).await;
        for key in keys {
            assert_eq!(notes.of(key), numbers(0..40), "key {key}");
        }
        staying.shutdown().await;
    });
}

#[test]
fn ordered_queue_blocks_until_failed_message_is_dead_lettered() {
    run(92, config(FlushMode::Async), async |scene| {
        let node = scene.control.node("one");
        let client = client(&scene, &node, "1");
        let producer = producer(&client, ProducerConfig::default());
        let notes = Notes::default();
        notes.noted().failures = BTreeMap::from([("a:1".into(), 2), ("a:3".into(), 100)]);
        send_numbers(&producer, &["a"], 0..6).await;
        let config = PushConfig { orderly: true, retries_max: Some(3), ..group() };
        let consumer = PushConsumer::start(&client, config, wanted(), Arc::new(notes.clone()));
        scene.control.sleep(5 * SECOND).await;
        assert_eq!(notes.of("a"), numbers(0..3), "3 fails, and the rest waits");
        scene.control.sleep(10 * SECOND).await;
        assert_eq!(notes.of("a"), ["0", "1", "2", "4", "5"]);
        assert_eq!(notes.noted().failures["a:3"], 96, "it was delivered four times");
        let dead = all(&scene, &topic::dead_letter("CG")).await;
        assert_eq!(dead.iter().map(|dead| text(&dead.message)).collect::<Vec<_>>(), ["a:3"]);
        consumer.expect("it started").shutdown().await;
    });
}

#[test]
fn ordered_consumer_relocks_after_broker_restart() {
    run(93, config(FlushMode::Sync), async |scene| {
        let node = scene.control.node("one");
        let client = client(&scene, &node, "1");
        let producer = producer(&client, ProducerConfig::default());
        let notes = Notes::default();
        let config = PushConfig { orderly: true, ..group() };
        let consumer = PushConsumer::start(&client, config, wanted(), Arc::new(notes.clone()));
        send_numbers(&producer, &["a"], 0..10).await;
        scene.control.sleep(15 * SECOND).await;
        let _broker = scene.restart().await;
        scene.control.sleep(40 * SECOND).await;
        send_numbers(&producer, &["a"], 10..20).await;
        scene.control.sleep(60 * SECOND).await;
        assert_eq!(notes.of("a"), numbers(0..20));
        consumer.expect("it started").shutdown().await;
    });
}

#[test]
fn stream_redelivers_dropped_messages_and_commits_completed_ones() {
    run(94, config(FlushMode::Async), async |scene| {
        let node = scene.control.node("one");
        let client = client(&scene, &node, "1");
        let producer = producer(&client, ProducerConfig::default());
        send_numbers(&producer, &["a"], 0..5).await;
        let config = PushConfig { orderly: true, ..group() };
        let mut stream = MessageStream::start(&client, config.clone(), wanted()).expect("starts");
        let mut seen = Vec::new();
        for failing in [false, true, false, false] {
            let received = stream.next().await.expect("the client is running");
            seen.push((text(&received.message.message), received.failures));
            if !failing {
                received.done();
            }
        }
        let expected = [("a:0", 0), ("a:1", 0), ("a:1", 1), ("a:2", 0)];
        assert_eq!(seen, expected.map(|(body, failures)| (body.to_owned(), failures)));
        // The application holds one message without completing it.
        let held = stream.next().await.expect("the client is running");
        assert_eq!(text(&held.message.message), "a:3");
        drop(stream);
        scene.control.sleep(10 * SECOND).await;
        drop(held);
        scene.control.sleep(10 * SECOND).await;
        let mut stream = MessageStream::start(&client, config, wanted()).expect("it has left");
        for body in ["a:3", "a:4"] {
            let received = stream.next().await.expect("the client is running");
            assert_eq!((text(&received.message.message), received.failures), (body.into(), 0));
            received.done();
        }
        stream.shutdown().await;
        assert!(all(&scene, &topic::retry("CG")).await.is_empty(), "leaving is no failure");
    });
}

async fn polled(consumer: &LitePullConsumer) -> Vec<String> {
    let mut bodies = Vec::new();
    while let Some(delivery) = consumer.poll(5 * SECOND).await {
        bodies.extend(delivery.messages.iter().map(|stored| text(&stored.message)));
    }
    bodies
}

#[test]
fn lite_pull_consumer_resumes_at_committed_offset() {
    run(95, config(FlushMode::Async), async |scene| {
        let node = scene.control.node("one");
        let client = client(&scene, &node, "1");
        let producer = producer(&client, ProducerConfig::default());
        send_numbers(&producer, &["a"], 0..5).await;
        let config = PushConfig { auto_commit: false, ..group() };
        let start = || LitePullConsumer::start(&client, config.clone(), wanted()).expect("starts");
        let consumer = start();
        let first = consumer.poll(20 * SECOND).await.expect("a message");
        assert_eq!(first.messages.len(), 1);
        consumer.commit().await.expect("the broker responds");
        assert_eq!(polled(&consumer).await, ["a:1", "a:2", "a:3", "a:4"]);
        consumer.shutdown().await;
        // Only the first message is committed.
        let consumer = start();
        scene.control.sleep(15 * SECOND).await;
        assert_eq!(polled(&consumer).await, ["a:1", "a:2", "a:3", "a:4"]);
        assert_eq!(consumer.position(&first.queue), Some(QueueOffset(5)));
        assert!(consumer.seek(&first.queue, QueueOffset(3)));
        assert_eq!(polled(&consumer).await, ["a:3", "a:4"]);
        consumer.pause(std::slice::from_ref(&first.queue));
        send_numbers(&producer, &["a"], 5..6).await;
        assert!(polled(&consumer).await.is_empty());
        consumer.resume(std::slice::from_ref(&first.queue));
        assert_eq!(polled(&consumer).await, ["a:5"]);
        consumer.commit().await.expect("the broker responds");
        consumer.shutdown().await;
        let config = PushConfig { auto_commit: true, ..group() };
        let consumer = LitePullConsumer::start(&client, config, wanted()).expect("starts");
        send_numbers(&producer, &["a"], 6..7).await;
        assert_eq!(polled(&consumer).await, ["a:6"]);
        consumer.shutdown().await;
        let consumer = start();
        scene.control.sleep(15 * SECOND).await;
        assert!(polled(&consumer).await.is_empty(), "the next poll committed message 6");
        consumer.shutdown().await;
    });
}

#[test]
fn broadcast_consumer_saves_a_corrected_offset_at_once() {
    run(96, config(FlushMode::Async), async |scene| {
        let node = scene.control.node("one");
        let client = client(&scene, &node, "");
        let producer = producer(&client, ProducerConfig::default());
        let config = PushConfig { broadcast: true, commit_interval: 3_600 * SECOND, ..group() };
        let start = || {
            let listener = Arc::new(Notes::default());
            PushConsumer::start(&client, config.clone(), wanted(), listener).expect("starts")
        };
        let saved = || {
            let mut files = scene.control.disk_image(&node).cache.into_iter();
            files.find(|(path, _)| path.ends_with("offsets.json")).expect("the offsets are saved").1
        };
        send_numbers(&producer, &["a"], 0..4).await;
        let consumer = start();
        scene.control.sleep(20 * SECOND).await;
        consumer.shutdown().await;
        let stale = saved();
        scene.control.kill(&scene.broker);
        sim::fault::wiped_disk::wipe(&scene.control, &scene.broker);
        let _restarted = scene.restart().await;
        send_numbers(&producer, &["a"], 0..1).await;
        let _consumer = start();
        scene.control.sleep(40 * SECOND).await;
        assert_ne!(saved(), stale);
    });
}

#[test]
fn broadcast_reaches_every_consumer_with_local_offsets() {
    run(96, config(FlushMode::Async), async |scene| {
        let (node, other) = (scene.control.node("one"), scene.control.node("two"));
        let first = client(&scene, &node, "");
        let producer = producer(&first, ProducerConfig::default());
        send_numbers(&producer, &["a", "b"], 0..4).await;
        let config = PushConfig { broadcast: true, ..group() };
        let start = |client: &Client, notes: &Notes| {
            let listener = Arc::new(notes.clone());
            PushConsumer::start(client, config.clone(), wanted(), listener).expect("starts")
        };
        let (ours, theirs, late) = (Notes::default(), Notes::default(), Notes::default());
        ours.noted().failures = BTreeMap::from([("a:1".into(), 2)]);
        let consumer = start(&first, &ours);
        let _elsewhere = start(&client(&scene, &other, ""), &theirs);
        scene.control.sleep(20 * SECOND).await;
        let sorted = |notes: &Notes| {
            let mut all = notes.noted().all.clone();
            all.sort();
            all
        };
        let expected = ["a:0", "a:1", "a:2", "a:3", "b:0", "b:1", "b:2", "b:3"];
        assert_eq!(sorted(&ours), expected);
        assert_eq!(sorted(&theirs), expected);
        // A second consumer with the same directory and name would overwrite the offsets.
        let same = client(&scene, &node, "");
        let waiting = start(&same, &late);
        send_numbers(&producer, &["a"], 4..5).await;
        scene.control.sleep(10 * SECOND).await;
        assert!(late.noted().all.is_empty());
        consumer.shutdown().await;
        scene.control.sleep(10 * SECOND).await;
        assert!(
            late.noted().all.is_empty(),
            "{:?}: it begins where the first ended",
            late.noted().all
        );
        send_numbers(&producer, &["a"], 5..6).await;
        scene.control.sleep(10 * SECOND).await;
        assert_eq!(late.noted().all, ["a:5"]);
        waiting.shutdown().await;
    });
}

#[test]
fn send_all_splits_messages_into_batches() {
    run(97, config(FlushMode::Async), async |scene| {
        let node = scene.control.node("one");
        let client = client(&scene, &node, "1");
        let config = ProducerConfig { batch_size_max: 1_500, ..ProducerConfig::default() };
        let producer = producer(&client, config);
        let mut messages: Vec<Message> =
            (0..50).map(|number| Message::new(TOPIC, format!("{number:02}"))).collect();
        let sent = producer.send_all(messages.clone()).await.expect("all are stored");
        assert!((3..10).contains(&sent.len()), "{} batches", sent.len());
        let ids: Vec<&str> = sent.iter().flat_map(|sent| sent.message_id.split(',')).collect();
        assert_eq!(ids.len(), 50);
        let mut bodies = Vec::new();
        for queue_id in 0..4 {
            let stored = of_queue(&scene, TOPIC, queue_id).await;
            bodies.extend(stored.iter().map(|stored| text(&stored.message)));
        }
        bodies.sort();
        assert_eq!(bodies, messages.iter().map(text).collect::<Vec<_>>());
        messages[30].body = Default::default();
        let error = producer.send_all(messages).await.expect_err("one has no body");
        let stored: usize = error.stored.iter().map(|at| at.message_id.split(',').count()).sum();
        assert_eq!(stored + error.failed.len() + error.untried.len(), 50);
        assert!(error.failed.iter().any(|message| message.body.is_empty()));
    });
}

#[test]
fn large_bodies_are_compressed_and_restored() {
    run(98, config(FlushMode::Async), async |scene| {
        let node = scene.control.node("one");
        let client = client(&scene, &node, "1");
        let long = "a:0 and so on, ".repeat(1_000);
        for compression in [Compression::Zlib, Compression::Lz4, Compression::Zstd] {
            let config =
                ProducerConfig { compression: Some(compression), ..ProducerConfig::default() };
            let producer = producer(&client, config);
            for body in [long.as_str(), "short"] {
                let sent = producer.send_by_key(Message::new(TOPIC, body.to_owned()), "a").await;
                assert_eq!(sent.expect("it is stored").queue.queue_id, 1);
            }
        }
        let stored = of_queue(&scene, TOPIC, 1).await;
        let compressions: Vec<_> = stored.iter().map(|it| it.sys_flag.compression()).collect();
        let [zlib, lz4, zstd] = [Compression::Zlib, Compression::Lz4, Compression::Zstd].map(Some);
        assert_eq!(compressions, [zlib, None, lz4, None, zstd, None]);
        assert!(stored[0].message.body.len() < 1_000);
        let consumer = LitePullConsumer::start(&client, group(), wanted()).expect("starts");
        let bodies = polled(&consumer).await;
        assert_eq!(bodies, [&long, "short", &long, "short", &long, "short"]);
        consumer.shutdown().await;
    });
}

#[test]
fn traces_record_send_and_consumption() {
    run(99, config(FlushMode::Async), async |scene| {
        let node = scene.control.node("one");
        let trace_topic = Some(topic::TRACE.to_owned());
        let config = ClientConfig { trace_topic, ..ClientConfig::default() };
        let client = client_with(&scene, &node, "1", config);
        let producer = producer(&client, ProducerConfig::default());
        let notes = Notes::default();
        let consumer = PushConsumer::start(&client, group(), wanted(), Arc::new(notes.clone()));
        let message = Message::new(TOPIC, "a:0").with_keys("order-7").with_tags("new");
        let id = producer.send(message).await.expect("it is stored").message_id;
        scene.control.sleep(30 * SECOND).await;
        let mut records = Vec::new();
        for queue_id in 0..4 {
            for stored in of_queue(&scene, topic::TRACE, queue_id).await {
                let keys: Vec<&str> = stored.message.keys().expect("keys").split(' ').collect();
                assert_eq!(keys, [id.as_str(), "order-7"]);
                let all = text(&stored.message);
                records.extend(all.split_terminator('\u{2}').map(str::to_owned));
            }
        }
        records.sort();
        let kinds: Vec<&str> = records.iter().filter_map(|it| it.split('\u{1}').next()).collect();
        assert_eq!(kinds, ["Pub", "SubAfter", "SubBefore"]);
        assert!(records.iter().all(|record| record.contains(&id)));
        consumer.expect("it started").shutdown().await;
    });
}

#[test]
fn the_queues_are_shared_as_configured() {
    run(100, config(FlushMode::Async), async |scene| {
        let node = scene.control.node("one");
        let (first, second) = (client(&scene, &node, "1"), client(&scene, &node, "2"));
        send_numbers(&producer(&first, ProducerConfig::default()), &["a"], 0..1).await;
        let start = |client| {
            let config = PushConfig { allocation: Allocation::ByCircle, ..group() };
            let notes = Arc::new(Notes::default());
            PushConsumer::start(client, config, wanted(), notes).expect("starts")
        };
        let members = [start(&first), start(&second)];
        scene.control.sleep(30 * SECOND).await;
        let ids = members.each_ref().map(|member| {
            let owned = member.owned().into_iter().filter(|queue| queue.topic == TOPIC);
            owned.map(|queue| queue.queue_id).collect::<Vec<_>>()
        });
        assert_eq!(ids, [[0, 2], [1, 3]]);
    });
}

/// A listener that records the numbers of each key across all consumers.
#[derive(Clone, Default)]
struct Sequences(Arc<Mutex<BTreeMap<String, Vec<u32>>>>);

impl MessageListener for Sequences {
    fn consume<'a>(&'a self, delivery: &'a Delivery) -> Boxed<'a, ConsumeStatus> {
        let body = text(&delivery.messages[0].message);
        let (key, number) = body.split_once(':').expect("a key and a number");
        let number = number.parse().expect("a number");
        let mut all = self.0.lock().expect("the lock is not poisoned");
        let seen = all.entry(key.to_owned()).or_default();
        // A crash may cause redelivery, but a message must never precede its predecessor.
        let next = seen.iter().max().map_or(0, |max| max + 1);
        assert!(number <= next, "{key}:{number} comes before {next}; {seen:?}");
        seen.push(number);
        Box::pin(async { ConsumeStatus::Success })
    }
}

#[test]
fn key_order_survives_consumer_and_broker_crashes() {
    for seed in 200..208 {
        run(seed, config(FlushMode::Sync), async |scene| {
            let sending = scene.control.node("sender");
            let sender = client(&scene, &sending, "s");
            let producer = producer(&sender, ProducerConfig::default());
            let keys = ["a", "b", "c", "d", "e", "f"];
            send_numbers(&producer, &keys, 0..5).await;
            let seen = Sequences::default();
            let start = |number: usize, life: u32| {
                let node = scene.control.node(&format!("member-{number}"));
                let client = client(&scene, &node, &format!("{number}-{life}"));
                let config = PushConfig { orderly: true, ..group() };
                let listener = Arc::new(seen.clone());
                PushConsumer::start(&client, config, wanted(), listener).expect("it starts")
            };
            let mut members = [0, 1, 2].map(|number| start(number, 0));
            let rng = scene.control.runtime(&sending).rng.stream("chaos");
            let mut sent = 5;
            for life in 1..9 {
                scene.control.sleep(Duration::from_millis(rng.below(20_000))).await;
                let number = rng.below(3) as usize;
                match rng.below(3) {
                    0 => {
                        let node = scene.control.node(&format!("member-{number}"));
                        scene.control.kill(&node);
                        scene.control.restart(&node);
                        members[number] = start(number, life);
                    }
                    1 => {
                        let next = start(number, life);
                        std::mem::replace(&mut members[number], next).shutdown().await;
                    }
                    _ => drop(scene.restart().await),
                }
                for _ in 0..3 {
                    for key in keys {
                        // A broker crash can lose the response, so the same number is resent.
                        let message = || Message::new(TOPIC, format!("{key}:{sent}"));
                        while producer.send_by_key(message(), key).await.is_err() {}
                    }
                    sent += 1;
                }
            }
            // The locks of killed consumers expire after a minute.
            scene.control.sleep(150 * SECOND).await;
            for (key, mut numbers) in seen.0.lock().expect("the lock is not poisoned").clone() {
                numbers.sort_unstable();
                numbers.dedup();
                assert_eq!(numbers, Vec::from_iter(0..sent), "key {key}, seed {seed}");
            }
        });
    }
}

#[test]
fn popped_message_is_invisible_until_acknowledged_released_or_expired() {
    run(118, config(FlushMode::Async), async |scene| {
        let node = scene.control.node("one");
        let client = client(&scene, &node, "1");
        let producer = producer(&client, ProducerConfig::default());
        for tag in ["a", "b", "c"] {
            producer.send(Message::new(TOPIC, tag).with_tags(tag)).await.expect("it is stored");
        }
        let group = PopConsumer::new(&client, "CG").expect("a group");
        let options = PopOptions {
            lasts: 10 * SECOND,
            hold: 5 * SECOND,
            from_first: true,
            ..PopOptions::default()
        };
        let pop = async |tags: &str| {
            let mut all: Vec<Popped> = Vec::new();
            loop {
                let wanted = Subscription::new(TOPIC, tags);
                let popped = group.pop(&wanted, &options).await.expect("a response");
                if popped.is_empty() {
                    all.sort_by_key(|popped| text(&popped.message.message));
                    return all;
                }
                all.extend(popped);
            }
        };
        let told = |all: &[Popped]| -> Vec<(String, u32)> {
            let told = |it: &Popped| (text(&it.message.message), it.message.reconsume_times);
            all.iter().map(told).collect()
        };
        let mut first = pop("*").await;
        assert_eq!(told(&first), [("a".into(), 0), ("b".into(), 0), ("c".into(), 0)]);
        group.acknowledge(&first[0]).await.expect("it is ours");
        group.keep_for(&mut first[1], 30 * SECOND).await.expect("it is ours");
        // The third message has been invisible for 5 s and is redelivered when its 10 s have
        // passed.
        assert_eq!(told(&pop("*").await), [("c".into(), 1)]);
        group.acknowledge(&first[2]).await.expect_err("the handle is stale");
        group.keep_for(&mut first[2], SECOND).await.expect_err("the message was redelivered");
        group.keep_for(&mut first[1], Duration::ZERO).await.expect("it is ours");
        let again = pop("*").await;
        assert_eq!(told(&again[..1]), [("b".into(), 1)]);
        for popped in &again {
            group.acknowledge(popped).await.expect("it is ours");
        }
        scene.control.sleep(20 * SECOND).await;
        assert_eq!(told(&pop("*").await), []);
    });
}

#[test]
fn ordered_consumer_that_waited_for_its_lock_during_a_reset_starts_at_the_committed_offset() {
    run(1, config(FlushMode::Sync), async |scene| {
        for body in ["a:0", "a:1", "a:2"] {
            scene.send(body).await;
        }
        let queue =
            MessageQueue { topic: TOPIC.into(), broker_name: "broker-a".into(), queue_id: 0 };
        let (client_id, consumer_group) = ("previous owner".into(), "CG".into());
        let body = LockBatchRequestBody { client_id, consumer_group, mq_set: vec![queue] };
        let lock = RemotingCommand::request_without_header(RequestCode::LOCK_BATCH_MQ);
        scene.ask(lock.with_body(body.encode())).await;
        let (client, notes) = (client(&scene, &scene.control.node("one"), "1"), Notes::default());
        let config = PushConfig { orderly: true, ..group() };
        let consumer = PushConsumer::start(&client, config, wanted(), Arc::new(notes.clone()));
        scene.control.sleep(10 * SECOND).await;
        assert_eq!(reset(&scene, to_time(0)).await, Ok(vec![0; 4]));
        // The previous owner consumes two messages, and then its lock expires.
        scene.pull(0).await;
        scene.control.sleep(SECOND).await;
        scene.commit("CG", 2).await;
        assert_eq!(scene.committed("CG").await, Ok(2));
        scene.control.sleep(70 * SECOND).await;
        assert_eq!(notes.of("a"), ["2"]);
        consumer.expect("it started").shutdown().await;
    });
}

//! End-to-end flows with the Rust client: producing, consuming, rebalancing and broker crashes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use hotfire_client::{
    Client, ClientConfig, ConsumeFrom, ConsumeStatus, Delivery, MessageListener, Producer,
    ProducerConfig, PushConfig, PushConsumer, SendStatus, Subscription,
};
use message::{Message, MessageExt};
use runtime::Boxed;
use runtime::sync::Stop;
use sim::Node;
use store::FlushMode;

use crate::retry;
use crate::scene::{SECOND, Scene, TOPIC, config, run};

/// A listener that counts how often each body was consumed.
#[derive(Clone, Default)]
struct Consumed(Arc<Mutex<BTreeMap<String, u32>>>);

impl MessageListener for Consumed {
    fn consume<'a>(&'a self, delivery: &'a Delivery) -> Boxed<'a, ConsumeStatus> {
        let mut consumed = self.0.lock().expect("the lock is not poisoned");
        for message in &delivery.messages {
            let body = String::from_utf8_lossy(&message.message.body).into_owned();
            *consumed.entry(body).or_default() += 1;
        }
        Box::pin(async { ConsumeStatus::Success })
    }
}

impl Consumed {
    fn count(&self) -> usize {
        self.0.lock().expect("the lock is not poisoned").len()
    }

    fn most_often(&self) -> u32 {
        self.0.lock().expect("the lock is not poisoned").values().copied().max().unwrap_or(0)
    }
}

fn client(scene: &Scene, node: &Node) -> Client {
    let runtime = scene.control.runtime(node);
    let config = ClientConfig::new(vec!["namesrv:9876".into()]);
    Client::start(&runtime, ClientConfig { host: node.ip(), ..config })
}

fn consumer(client: &Client, consumed: &Consumed) -> PushConsumer {
    let config = PushConfig { from: ConsumeFrom::First, ..PushConfig::new("CG") };
    let subscription = vec![Subscription::new(TOPIC, "TagA")];
    PushConsumer::start(client, config, subscription, Arc::new(consumed.clone()))
        .expect("the consumer starts")
}

async fn produce(producer: &Producer, numbers: std::ops::Range<u32>) {
    for number in numbers {
        let tag = if number % 5 == 0 { "TagB" } else { "TagA" };
        let message = Message::new(TOPIC, number.to_string()).with_tags(tag);
        let sent = producer.send(message).await.expect("it is stored");
        assert_eq!(sent.status, SendStatus::Ok);
    }
}

#[test]
fn two_consumers_share_queues_and_consume_each_matching_message_once() {
    run(61, config(FlushMode::Sync), async |scene| {
        let (one, two) = (scene.control.node("one"), scene.control.node("two"));
        let (first, second) = (client(&scene, &one), client(&scene, &two));
        let consumed = Consumed::default();
        let producer = Producer::start(&first, "PG", ProducerConfig::default()).expect("a group");
        produce(&producer, 0..10).await;
        let (left, right) = (consumer(&first, &consumed), consumer(&second, &consumed));
        scene.control.sleep(40 * SECOND).await;
        let owned = |consumer: &PushConsumer| {
            consumer.owned().iter().filter(|queue| queue.topic == TOPIC).count()
        };
        assert_eq!((owned(&left), owned(&right)), (2, 2));
        produce(&producer, 10..200).await;
        scene.control.sleep(5 * SECOND).await;
        assert_eq!((consumed.count(), consumed.most_often()), (160, 1));
    });
}

#[test]
fn surviving_consumer_takes_over_without_missing_messages() {
    run(62, config(FlushMode::Sync), async |scene| {
        let (one, two) = (scene.control.node("one"), scene.control.node("two"));
        let (first, second) = (client(&scene, &one), client(&scene, &two));
        let consumed = Consumed::default();
        let producer = Producer::start(&first, "PG", ProducerConfig::default()).expect("a group");
        produce(&producer, 0..10).await;
        let _left = consumer(&first, &consumed);
        let _right = consumer(&second, &consumed);
        scene.control.sleep(40 * SECOND).await;
        scene.control.kill(&two);
        produce(&producer, 10..100).await;
        // The closed connection triggers an immediate rebalance, without the 120 s heartbeat
        // expiry.
        scene.control.sleep(10 * SECOND).await;
        assert_eq!(consumed.count(), 80);
    });
}

/// A listener that fails each message `times` times, and records the topic and failure counts of
/// each delivery.
#[derive(Clone, Default)]
struct Failing {
    times: u32,
    seen: Arc<Mutex<Vec<(String, u32, u32)>>>,
    /// Calls block until this is signalled.
    may_end: Stop,
}

impl Failing {
    /// Returns a listener that fails each message `times` times without blocking.
    fn times(times: u32) -> Self {
        let failing = Self { times, ..Self::default() };
        failing.may_end.stop();
        failing
    }

    /// Returns the failure count of each delivery, and asserts that it matches the count in the
    /// record.
    fn failures(&self) -> Vec<u32> {
        let seen = self.seen.lock().expect("the lock is not poisoned");
        let each = seen.iter().map(|(topic, failures, recorded)| {
            assert_eq!((topic.as_str(), failures), (TOPIC, recorded));
            *failures
        });
        each.collect()
    }

    /// Starts a consumer of the group `CG` with this listener.
    fn member(&self, client: &Client) -> PushConsumer {
        let config = PushConfig { from: ConsumeFrom::First, ..PushConfig::new("CG") };
        let wanted = vec![Subscription::all(TOPIC)];
        PushConsumer::start(client, config, wanted, Arc::new(self.clone()))
            .expect("the consumer starts")
    }
}

impl MessageListener for Failing {
    fn consume<'a>(&'a self, delivery: &'a Delivery) -> Boxed<'a, ConsumeStatus> {
        let message = &delivery.messages[0];
        let seen = (message.message.topic.clone(), delivery.failures, message.reconsume_times);
        self.seen.lock().expect("the lock is not poisoned").push(seen);
        Box::pin(async move {
            self.may_end.stopped().await;
            let fails = delivery.failures < self.times;
            if fails { ConsumeStatus::Later } else { ConsumeStatus::Success }
        })
    }
}

#[test]
fn failed_message_is_redelivered_through_the_retry_topic() {
    run(64, config(FlushMode::Sync), async |scene| {
        let client = client(&scene, &scene.control.node("one"));
        let producer = Producer::start(&client, "PG", ProducerConfig::default()).expect("a group");
        produce(&producer, 1..2).await;
        let listener = Failing::times(2);
        let _member = listener.member(&client);
        // This is long enough to discover the retry topic, but too short for the second retry.
        scene.control.sleep(35 * SECOND).await;
        assert_eq!(listener.failures(), [0, 1]);
        scene.control.sleep(40 * SECOND).await;
        assert_eq!(listener.failures(), [0, 1, 2]);
    });
}

#[test]
fn failed_message_lost_by_the_broker_is_retried_and_dead_lettered() {
    run(65, config(FlushMode::Async), async |scene| {
        let client = client(&scene, &scene.control.node("one"));
        let producer = Producer::start(&client, "PG", ProducerConfig::default()).expect("a group");
        let listener = Failing { times: u32::MAX, ..Failing::default() };
        let _member = listener.member(&client);
        produce(&producer, 0..1).await;
        // Let the group discover the topic, and then deliver a new message before it is flushed.
        scene.control.sleep(60 * SECOND).await;
        produce(&producer, 1..2).await;
        scene.control.sleep(SECOND / 10).await;
        assert_eq!(listener.failures(), [0, 0]);
        let _running = scene.power_cycle().await;
        scene.control.sleep(60 * SECOND).await;
        let mut kept = 0;
        for queue_id in 0..4 {
            kept += retry::of_queue(&scene, TOPIC, queue_id).await.len();
        }
        assert_eq!(kept, 1, "the newest message was lost with the power");
        listener.may_end.stop();
        scene.control.sleep(5 * 3_600 * SECOND).await;
        let dead = retry::all(&scene, "%DLQ%CG").await;
        let mut bodies: Vec<&[u8]> = dead.iter().map(|letter| &letter.message.body[..]).collect();
        bodies.sort();
        assert_eq!(bodies, [b"0", b"1"]);
        let origin =
            |letter: &MessageExt| letter.message.properties.get("RETRY_TOPIC") == Some(TOPIC);
        assert!(dead.iter().all(origin));
        assert_eq!(listener.failures().len(), 2 * 17);
    });
}

#[test]
fn group_resumes_at_its_offsets_after_a_power_failure() {
    for seed in 0..5 {
        run(6_300 + seed, config(FlushMode::Sync), async |scene| {
            let node = scene.control.node("one");
            let client = client(&scene, &node);
            let consumed = Consumed::default();
            let producer =
                Producer::start(&client, "PG", ProducerConfig::default()).expect("a group");
            produce(&producer, 0..50).await;
            let _member = consumer(&client, &consumed);
            scene.control.sleep(30 * SECOND).await;
            assert_eq!(consumed.count(), 40);
            let _running = scene.power_cycle().await;
            scene.control.sleep(60 * SECOND).await;
            produce(&producer, 50..100).await;
            scene.control.sleep(40 * SECOND).await;
            assert_eq!(consumed.count(), 80);
            assert_eq!(consumed.most_often(), 1, "its commits were on the disk");
        });
    }
}

#[test]
fn message_that_is_republished_for_its_last_retry_is_redelivered() {
    run(66, config(FlushMode::Sync), async |scene| {
        scene.send(&"x".repeat(10_000)).await;
        let client = client(&scene, &scene.control.node("one"));
        let listener = Failing { times: u32::MAX, ..Failing::default() };
        let config =
            PushConfig { from: ConsumeFrom::First, retries_max: Some(1), ..PushConfig::new("CG") };
        let wanted = vec![Subscription::all(TOPIC)];
        let _consumer = PushConsumer::start(&client, config, wanted, Arc::new(listener.clone()));
        scene.control.sleep(60 * SECOND).await;
        // The broker rejects the send-back of a corrupt message.
        let segment = "store/commitlog/00000000000000000000";
        assert!(sim::fault::bit_rot::flip(&scene.control, &scene.broker, segment, (9_000, 3)));
        listener.may_end.stop();
        scene.control.sleep(120 * SECOND).await;
        assert_eq!(listener.failures(), [0, 1]);
        assert_eq!(retry::all(&scene, "%DLQ%CG").await.len(), 1);
    });
}

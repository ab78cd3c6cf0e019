//! The Rust client's request-reply messaging, SQL92 filters and offset resets.

use std::sync::{Arc, Mutex};

use hotfire_client::{
    Client, ClientConfig, ConsumeFrom, ConsumeStatus, Delivery, MessageListener, Producer,
    ProducerConfig, PushConfig, PushConsumer, RequestError, ResetTo, Subscription,
};
use message::Message;
use message::property::CORRELATION_ID;
use runtime::Boxed;
use sim::Node;
use store::FlushMode;

use crate::scene::{SECOND, Scene, TOPIC, config, run};

fn client(scene: &Scene, node: &Node) -> Client {
    let runtime = scene.control.runtime(node);
    let config = ClientConfig::new(vec!["namesrv:9876".into()]);
    Client::start(&runtime, ClientConfig { host: node.ip(), ..config })
}

fn consume(
    client: &Client,
    wanted: Subscription,
    listener: Arc<dyn MessageListener>,
) -> PushConsumer {
    let config = PushConfig { from: ConsumeFrom::First, ..PushConfig::new("CG") };
    PushConsumer::start(client, config, vec![wanted], listener).expect("the consumer starts")
}

/// Replies to every request with its body in upper case, except for the body "silence".
pub(crate) struct Shouts(pub(crate) Producer);

impl MessageListener for Shouts {
    fn consume<'a>(&'a self, delivery: &'a Delivery) -> Boxed<'a, ConsumeStatus> {
        Box::pin(async move {
            for request in &delivery.messages {
                let body = String::from_utf8_lossy(&request.message.body).into_owned();
                let is_request = request.message.properties.get(CORRELATION_ID).is_some();
                if is_request && body != "silence" {
                    self.0.reply(request, body.to_uppercase()).await.expect("the asker is there");
                }
            }
            ConsumeStatus::Success
        })
    }
}

#[test]
fn request_receives_the_consumers_reply() {
    run(81, config(FlushMode::Sync), async |scene| {
        scene.send("first").await;
        let (one, two) = (scene.control.node("one"), scene.control.node("two"));
        let (asking, serving) = (client(&scene, &one), client(&scene, &two));
        let start = |client| Producer::start(client, "PG", ProducerConfig::default());
        let asker = start(&asking).expect("a group");
        let replier = start(&serving).expect("a group");
        // "first" is not a request, so it needs no reply.
        scene.control.sleep(SECOND).await;
        let config = PushConfig { from: ConsumeFrom::Last, ..PushConfig::new("CG") };
        let wanted = vec![Subscription::all(TOPIC)];
        let _server = PushConsumer::start(&serving, config, wanted, Arc::new(Shouts(replier)));
        scene.control.sleep(25 * SECOND).await;
        for body in ["one", "two"] {
            let reply = asker.request(Message::new(TOPIC, body), 3 * SECOND).await;
            assert_eq!(reply.expect("a reply").message.body, body.to_uppercase());
        }
        let silence = asker.request(Message::new(TOPIC, "silence"), 3 * SECOND).await;
        assert!(matches!(silence, Err(RequestError::NoReply { .. })), "{silence:?}");
    });
}

/// A listener that records the consumed bodies in order.
#[derive(Clone, Default)]
struct Notes(Arc<Mutex<Vec<String>>>);

impl Notes {
    fn sorted(&self) -> Vec<String> {
        let mut bodies = self.0.lock().expect("the lock is not poisoned").clone();
        bodies.sort();
        bodies
    }
}

impl MessageListener for Notes {
    fn consume<'a>(&'a self, delivery: &'a Delivery) -> Boxed<'a, ConsumeStatus> {
        let body =
            |it: &message::MessageExt| String::from_utf8_lossy(&it.message.body).into_owned();
        self.0.lock().expect("the lock is not poisoned").extend(delivery.messages.iter().map(body));
        Box::pin(async { ConsumeStatus::Success })
    }
}

#[test]
fn sql_filter_is_applied_on_the_broker() {
    run(82, config(FlushMode::Sync), async |scene| {
        let node = scene.control.node("one");
        let client = client(&scene, &node);
        let producer = Producer::start(&client, "PG", ProducerConfig::default()).expect("a group");
        for amount in [5, 50, 500, 5000] {
            let message = Message::new(TOPIC, amount.to_string());
            let message = message.with_property("amount", amount.to_string());
            producer.send(message).await.expect("it is stored");
        }
        let notes = Notes::default();
        let wanted = Subscription::sql(TOPIC, "amount BETWEEN 50 AND 500");
        let _consumer = consume(&client, wanted, Arc::new(notes.clone()));
        scene.control.sleep(30 * SECOND).await;
        assert_eq!(notes.sorted(), ["50", "500"]);
    });
}

#[test]
fn offset_reset_rewinds_online_and_offline_groups() {
    run(83, config(FlushMode::Sync), async |scene| {
        let node = scene.control.node("one");
        let client = client(&scene, &node);
        let producer = Producer::start(&client, "PG", ProducerConfig::default()).expect("a group");
        for body in ["a", "b", "c", "d", "e"] {
            producer.send(Message::new(TOPIC, body)).await.expect("it is stored");
        }
        let notes = Notes::default();
        let consumer = consume(&client, Subscription::all(TOPIC), Arc::new(notes.clone()));
        scene.control.sleep(40 * SECOND).await;
        assert_eq!(notes.sorted(), ["a", "b", "c", "d", "e"]);
        let admin = client.admin();
        let moves = admin.plan_reset("CG", TOPIC, ResetTo::First).await.expect("a plan");
        let has_members = admin.reset("CG", TOPIC, ResetTo::First, &moves).await;
        assert!(has_members.expect("it is done"));
        scene.control.sleep(5 * SECOND).await;
        assert_eq!(notes.sorted(), ["a", "a", "b", "b", "c", "c", "d", "d", "e", "e"]);
        consumer.shutdown().await;
        let left = admin.progress("CG", Some(TOPIC)).await.expect("its progress").offset_table;
        assert!(left.values().all(|queue| queue.consumer_offset == queue.broker_offset));
        // For an offline group, the reset changes the broker's offsets directly.
        let moves = admin.plan_reset("CG", TOPIC, ResetTo::First).await.expect("a plan");
        let has_members = admin.reset("CG", TOPIC, ResetTo::First, &moves).await;
        assert!(!has_members.expect("it is done"));
        let _consumer = consume(&client, Subscription::all(TOPIC), Arc::new(notes.clone()));
        scene.control.sleep(30 * SECOND).await;
        assert_eq!(notes.sorted().len(), 15);
    });
}

#[test]
fn hotfire_client_is_listed_as_rust() {
    crate::deployment::run(7_580, async |on| {
        on.start_namesrv("namesrv", namesrv::NamesrvConfig::default()).await;
        (0..3).for_each(|at| on.start(at, on.member(at, 3)));
        on.sleep(12).await;
        on.send(0).await;
        on.sleep(2).await;
        let runtime = on.control.runtime(&on.node(2));
        let leader = on.address(0, 10911);
        let test = async move {
            let client = crate::dead_letters::connect(&runtime);
            let _stream = client.consumer("CG").subscribe(crate::scene::TOPIC).stream().unwrap();
            runtime.clock.sleep(5 * crate::scene::SECOND).await;
            let members = client.admin().members_at(&leader, "CG").await.unwrap().unwrap();
            assert_eq!(members.connection_set[0].language, "RUST");
        };
        on.control.on(&on.node(2), test).await.expect("the node is running");
    });
}

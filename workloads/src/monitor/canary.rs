//! A producer and a push consumer whose steady traffic shows whether one broker name serves.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use hotfire_client::{
    Client, ClientConfig, ConsumeFrom, ConsumeStatus, Delivery, GroupChange, Message, Producer,
    ProducerConfig, SendStatus, Subscription,
};
use invariants::history::{CANARY_GROUP, CanaryProgress};
use invariants::identity::Identity;
use protocol::body::TopicConfig;
use runtime::sync::Mutex;

use crate::attempts::Attempts;
use crate::stage::Stage;

pub(super) const TOPIC: &str = invariants::history::CANARY_TOPIC;
/// The producer number in the identities of the messages. No other producer uses it.
const PRODUCER: u32 = 890_000;
const SEND_INTERVAL: Duration = Duration::from_secs(1);
/// Shorter than the default, so that the time limits measure the brokers and not the route cache.
const ROUTE_INTERVAL: Duration = Duration::from_secs(5);
/// Longer than the interval of the sends, so the group always has a backlog, which is no problem.
const LISTENER_TIME: Duration = Duration::from_secs(3);
/// With the default of 5 s, the committed offset could lag by more than the simulated retention.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(crate) struct Canary {
    stage: Stage,
    broker: String,
    progress: Arc<Mutex<CanaryProgress>>,
    /// The highest message number that was delivered.
    newest: Arc<AtomicU32>,
}

impl Canary {
    pub(super) fn new(stage: &Stage, broker: String) -> Self {
        let progress = CanaryProgress::new(broker.clone(), stage.recorder.now_ms());
        let progress = Arc::new(Mutex::new(progress));
        Self { stage: stage.clone(), broker, progress, newest: Arc::default() }
    }

    pub(super) fn progress(&self) -> CanaryProgress {
        self.progress.lock().clone()
    }

    /// Sends and consumes until the producers of the run stop.
    pub(super) async fn run(&self, next_message: &AtomicU32) {
        let stage = &self.stage;
        let config = ClientConfig {
            route_poll_interval: ROUTE_INTERVAL,
            credentials: stage.credentials.clone(),
            ..ClientConfig::new(stage.namesrv.clone())
        };
        let client = Client::start(&stage.runtime, config);
        while self.create_definitions(&client).await.is_none() {
            if stage.quiet.is_stopped() {
                return client.shutdown().await;
            }
            stage.runtime.clock.sleep(SEND_INTERVAL).await;
        }
        let listener = self.clone();
        let consumer = client
            .consumer(CANARY_GROUP)
            .subscribe(Subscription::all(TOPIC))
            .from(ConsumeFrom::First)
            .set(|config| config.commit_interval = COMMIT_INTERVAL)
            .start(move |delivery: Delivery| listener.clone().consume(delivery))
            .expect("the name is valid");
        let hook = Arc::new(Attempts::new(stage.recorder.clone()));
        let config = ProducerConfig { hook: Some(hook), ..ProducerConfig::default() };
        let producer = Producer::start(&client, "canaries", config).expect("the name is valid");
        while !stage.quiet.is_stopped() {
            if let Some(status) =
                self.send(&producer, next_message.fetch_add(1, Ordering::Relaxed)).await
            {
                self.record_send(status);
            }
            stage.runtime.clock.sleep(SEND_INTERVAL).await;
        }
        producer.shutdown().await;
        consumer.shutdown().await;
        client.shutdown().await;
    }

    /// Creates the topic and the group, and returns `None` until the topic has a route. The topic has
    /// only one queue, so that no other queue can hide a stall.
    async fn create_definitions(&self, client: &Client) -> Option<()> {
        let config = TopicConfig {
            topic_name: TOPIC.to_owned(),
            read_queue_nums: 1,
            write_queue_nums: 1,
            ..TopicConfig::default()
        };
        let admin = client.admin();
        let masters = admin.masters().await.ok()?;
        let master = masters.iter().find(|master| master.name == self.broker)?;
        admin.put_topic_at(&master.address, &config).await.ok()?;
        admin.change_group_at(&master.address, CANARY_GROUP, &GroupChange::default()).await.ok()?;
        client.route_to_read(TOPIC).await.ok().map(drop)
    }

    /// Sends to the broker name and its write names in turn.
    async fn send(&self, producer: &Producer, number: u32) -> Option<SendStatus> {
        let mut queues = producer.queues(TOPIC).await.ok()?;
        queues.retain(|queue| queue.broker_name.split('#').next() == Some(self.broker.as_str()));
        let queue = queues.get(number as usize % queues.len().max(1))?;
        let message =
            Identity::new(PRODUCER, number, 0).stamp(Message::new(TOPIC, number.to_string()));
        Some(producer.send_to(queue, message).await.ok()?.status)
    }

    fn record_send(&self, status: SendStatus) {
        let now_ms = self.stage.recorder.now_ms();
        let mut progress = self.progress.lock();
        if status == SendStatus::Ok {
            progress.acknowledged_ms = now_ms;
        }
        if status != SendStatus::SlaveNotAvailable {
            progress.stored_ms = now_ms;
        }
    }

    async fn consume(self, delivery: Delivery) -> ConsumeStatus {
        for stored in &delivery.messages {
            if let Ok(number) = String::from_utf8_lossy(&stored.message.body).parse::<u32>()
                && self.newest.fetch_max(number, Ordering::Relaxed) < number
            {
                self.progress.lock().delivered_ms = self.stage.recorder.now_ms();
            }
        }
        self.stage.runtime.clock.sleep(LISTENER_TIME).await;
        ConsumeStatus::Success
    }
}

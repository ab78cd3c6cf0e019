//! A producer and a push consumer that find their broker by route, and record their progress.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use hotfire_client::{
    Client, ClientConfig, ConsumeFrom, ConsumeStatus, Delivery, Message, SendStatus, Subscription,
};
use protocol::body::TopicConfig;
use runtime::sync::Mutex;
use sim::Control;

use super::cluster::Cluster;
use crate::seed::config::namesrv_addresses;

const TOPIC: &str = "Health";
const SEND_INTERVAL: Duration = Duration::from_secs(1);
/// Shorter than the default, so that the time limits measure the brokers and not the route cache.
const ROUTE_INTERVAL: Duration = Duration::from_secs(5);
/// The concurrent sends of a busy application. Its listener is slower, so a backlog grows.
const BUSY_SENDS: u64 = 8;
const BUSY_LISTENER_TIME: Duration = Duration::from_millis(200);

/// The times of the latest successes, since the start of the run.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Progress {
    /// When a send last returned SEND_OK.
    pub(super) sent: Option<Duration>,
    /// When the listener last received a message that was newer than all earlier messages.
    pub(super) delivered: Option<Duration>,
}

impl Progress {
    pub(super) fn has_delivered_since(self, time: Duration) -> bool {
        self.delivered > Some(time)
    }

    /// Returns true if both a send and a delivery have succeeded after `time`.
    pub(super) fn has_served_since(self, time: Duration) -> bool {
        self.sent > Some(time) && self.has_delivered_since(time)
    }
}

#[derive(Default)]
struct State {
    progress: Progress,
    /// The highest sequence number that was delivered.
    newest: Option<u64>,
    is_busy: bool,
}

#[derive(Clone)]
pub(super) struct Application {
    pub(super) client: Client,
    control: Control,
    state: Arc<Mutex<State>>,
}

impl Application {
    pub(super) async fn start(cluster: &Cluster) -> Self {
        let control = &cluster.control;
        let runtime = control.runtime(&cluster.terminal);
        let config = ClientConfig {
            route_poll_interval: ROUTE_INTERVAL,
            ..ClientConfig::new(namesrv_addresses(&cluster.namesrvs))
        };
        let start = async move { Client::start(&runtime, config) };
        let client = control.on(&cluster.terminal, start).await.expect("the node is running");
        let application = Self { client, control: control.clone(), state: Arc::default() };
        control.spawn_on(&cluster.terminal, application.clone().run());
        application
    }

    pub(super) fn progress(&self) -> Progress {
        self.state.lock().progress
    }

    pub(super) fn set_busy(&self, is_busy: bool) {
        self.state.lock().is_busy = is_busy;
    }

    fn is_busy(&self) -> bool {
        self.state.lock().is_busy
    }

    async fn run(self) {
        while self.create_topic().await.is_none() {
            self.control.sleep(SEND_INTERVAL).await;
        }
        let listener = self.clone();
        let _consumer = self
            .client
            .consumer("health-consumers")
            .subscribe(Subscription::all(TOPIC))
            .from(ConsumeFrom::First)
            .concurrency(1)
            .start(move |delivery: Delivery| listener.clone().consume(delivery))
            .expect("the group name is valid");
        let producer = self.client.producer("health").start().expect("the group name is valid");
        let mut next = 0_u64;
        loop {
            let count = if self.is_busy() { BUSY_SENDS } else { 1 };
            let mut sends = Vec::new();
            for number in next..next + count {
                sends.push(producer.send(Message::new(TOPIC, number.to_string())));
            }
            next += count;
            let results = join_all(sends).await;
            if results.iter().flatten().any(|result| result.status == SendStatus::Ok) {
                self.state.lock().progress.sent = Some(self.control.elapsed());
            }
            self.control.sleep(SEND_INTERVAL).await;
        }
    }

    /// Creates the topic, and returns `None` until it has a route. The topic has only one queue, so
    /// that no other queue can hide a stall.
    async fn create_topic(&self) -> Option<()> {
        let config = TopicConfig {
            topic_name: TOPIC.to_owned(),
            read_queue_nums: 1,
            write_queue_nums: 1,
            ..TopicConfig::default()
        };
        let admin = self.client.admin();
        let master = admin.masters().await.ok()?.pop()?;
        admin.put_topic_at(&master.address, &config).await.ok()?;
        self.client.route_to_read(TOPIC).await.ok().map(drop)
    }

    async fn consume(self, delivery: Delivery) -> ConsumeStatus {
        if self.is_busy() {
            self.control.sleep(BUSY_LISTENER_TIME).await;
        }
        self.record(&delivery);
        ConsumeStatus::Success
    }

    fn record(&self, delivery: &Delivery) {
        let mut state = self.state.lock();
        for stored in &delivery.messages {
            let number = String::from_utf8_lossy(&stored.message.body).parse::<u64>().ok();
            if number > state.newest {
                state.newest = number;
                state.progress.delivered = Some(self.control.elapsed());
            }
        }
    }
}

//! Sends keyed messages without retries, as RocketMQ's clients do, during a rolling restart.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join;
use hotfire_client::{Client, ClientConfig, Message, Producer, ProducerConfig, SendStatus};
use invariants::history::ClusterOp;
use invariants::identity::Identity;
use runtime::sometimes;

use super::Operator;
use crate::attempts::Attempts;

/// The `shutdownDrainTime` of a rolling restart, in ms. It exceeds the producer's route refresh.
pub const DRAIN_MS: u64 = 5_000;
const ROUTE_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How long before a shutdown the producer starts to send continuously, in ms.
const BURST_LEAD_MS: u64 = 5;

impl Operator {
    pub(super) async fn send_by_key(&self) {
        let origin_ms = self.now_ms();
        self.repeat(|client| self.create_topics(client)).await;
        let config = ClientConfig {
            route_poll_interval: ROUTE_POLL_INTERVAL,
            credentials: self.stage.credentials.clone(),
            ..ClientConfig::new(self.stage.namesrv.clone())
        };
        let client = Client::start(&self.stage.runtime, config);
        let hook = Arc::new(Attempts::new(self.stage.recorder.clone()));
        let config =
            ProducerConfig { retries_max: 0, hook: Some(hook), ..ProducerConfig::default() };
        let producer = Producer::start(&client, "keyed", config).expect("the name is valid");
        let send = || self.send_until_quiet(&producer, origin_ms);
        join(send(), send()).await;
        producer.shutdown().await;
        client.shutdown().await;
    }

    /// Sends most often at the start of each shutdown, when a leader transfers its role.
    async fn send_until_quiet(&self, producer: &Producer, origin_ms: u64) {
        let shutdowns = Vec::from_iter(self.plan.restarts_ms.iter().map(|ms| origin_ms + ms));
        while !self.stage.quiet.is_stopped() {
            let (started_ms, number) =
                (self.now_ms(), self.progress.step.fetch_add(1, Ordering::Relaxed));
            // Simultaneous sends with consecutive numbers would identify a batch.
            let message = Identity::new(self.plan.number, 2 * number, 0)
                .stamp(Message::new(&self.plan.topics[0], "keyed"));
            let error = match producer.send_by_key(message, &self.rng.next_u64().to_string()).await
            {
                Ok(sent) => (sent.status != SendStatus::Ok).then(|| format!("{:?}", sent.status)),
                Err(error) => Some(error.to_string()),
            };
            self.record(started_ms, ClusterOp::Sent(error));
            let now_ms = self.now_ms();
            sometimes!(
                "cluster: a keyed send was in flight when a drain began",
                shutdowns.iter().any(|ms| (started_ms..now_ms).contains(ms))
            );
            let pauses = shutdowns.iter().map(|ms| match now_ms.checked_sub(*ms) {
                Some(passed_ms) => self.rng.below(passed_ms + 1),
                None => (ms - now_ms).saturating_sub(BURST_LEAD_MS),
            });
            let pause_ms = pauses.fold(self.rng.below(3_000), u64::min);
            self.sleep(pause_ms.max(1)).await;
        }
    }
}

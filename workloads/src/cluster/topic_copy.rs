//! Fills a topic with keyed messages, and copies its backlog to a wider topic with `topic copy`.
//!
//! A copy takes only milliseconds, so each round starts shortly before a planned fault. Most copies are
//! stopped or killed, and some run twice at once.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join;
use hotfire_client::copy::{CopyError, CopyOptions, CopyProgress, TopicCopy};
use hotfire_client::{Client, GroupChange, Message, MessageQueue, Producer, ProducerConfig};
use invariants::history::{ClusterOp, CopyNames};
use message::property;
use protocol::body::TopicConfig;
use runtime::sometimes;
use runtime::sync::{Either, Stop, race};

use super::{Attempt, Operator, topic_config};

const SOURCE_QUEUES: u32 = 2;
const TARGET_QUEUES: u32 = 5;
/// The number of keys in each source queue.
const KEYS: u64 = 4;
const BATCH_LEN_MAX: u64 = 30;
/// The maximum number of rounds during the faults.
const ROUNDS_MAX: usize = 8;
/// The time for sending a backlog before a fault, in ms.
const FILL_MS: u64 = 1_000;
/// The time limit of a copy that the operator does not interrupt on purpose, in ms.
const COPY_MS_MAX: u64 = 12_000;

impl Operator {
    pub(super) async fn copy_backlogs(&self) {
        let number = self.plan.number;
        let names = CopyNames {
            source: format!("Backlog-{number}"),
            target: format!("Wide-{number}"),
            group: format!("copier-{number}"),
        };
        self.record(self.now_ms(), ClusterOp::Copying(names.clone()));
        race(self.stage.quiet.stopped(), self.copy_during_faults(&names)).await;
        self.stage.quiet.stopped().await;
        self.copy_once(&names, false).await;
    }

    async fn copy_during_faults(&self, names: &CopyNames) {
        let origin_ms = *self.progress.origin_ms.get_or_init(|| self.now_ms());
        self.repeat(|client| self.create_copied_topics(client, names)).await;
        let mut rounds = 0;
        for fault_ms in &self.plan.restarts_ms {
            let start_ms = (origin_ms + fault_ms).saturating_sub(self.rng.below(200));
            let Some(wait_ms) = start_ms.checked_sub(self.now_ms() + FILL_MS) else { continue };
            self.sleep(wait_ms).await;
            self.run(|client| self.send_backlog(client, names)).await;
            self.sleep(start_ms.saturating_sub(self.now_ms())).await;
            if self.rng.chance(0.2) {
                join(self.copy_once(names, true), self.copy_once(names, true)).await;
            } else if !self.copy_once(names, self.rng.chance(0.4)).await {
                let has_finished = self.copy_once(names, false).await;
                sometimes!("copy: an interrupted or failed copy was resumed", has_finished);
            }
            rounds += 1;
            if rounds == ROUNDS_MAX {
                return;
            }
        }
    }

    async fn create_copied_topics(&self, client: Client, names: &CopyNames) -> Attempt {
        let admin = client.admin();
        let masters = admin.masters().await?;
        let master = masters.iter().find(|master| self.plan.brokers.contains(&master.name));
        let address = &master.ok_or("the broker has no master")?.address;
        for (name, queues) in [(&names.source, SOURCE_QUEUES), (&names.target, TARGET_QUEUES)] {
            let config = topic_config(name);
            let config =
                TopicConfig { read_queue_nums: queues, write_queue_nums: queues, ..config };
            admin.put_topic_at(address, &config).await?;
        }
        admin.change_group_at(address, &names.group, &GroupChange::default()).await?;
        Ok(())
    }

    /// Sends a few batches without retries. Each message has a unique body.
    async fn send_backlog(&self, client: Client, names: &CopyNames) -> Attempt {
        let broker_name = self.plan.brokers.first().ok_or("the cluster has no broker")?;
        let producer = Producer::start(&client, "backlog", ProducerConfig::default())?;
        for _ in 0..=self.rng.below(6) {
            let queue_id = self.rng.below(SOURCE_QUEUES.into()) as u32;
            let mut batch = Vec::new();
            for _ in 0..=self.rng.below(BATCH_LEN_MAX) {
                let number = self.progress.step.fetch_add(1, Ordering::Relaxed);
                let message = Message::new(names.source.as_str(), number.to_string());
                let key = format!("{queue_id}-{}", self.rng.below(KEYS));
                batch.push(match self.rng.below(5) {
                    0 => message,
                    1 => message.with_property(property::SHARDING_KEY, key).with_keys("ignored"),
                    _ => message.with_keys(key),
                });
            }
            let queue = MessageQueue::new(names.source.as_str(), broker_name.as_str(), queue_id);
            producer.send_batch_to(&queue, batch).await?;
        }
        Ok(())
    }

    /// Runs the command with an application's account. Returns true if it copied the whole backlog.
    async fn copy_once(&self, names: &CopyNames, is_interrupted: bool) -> bool {
        let mut options = CopyOptions::new(&names.source, &names.target, &names.group);
        options.follow = is_interrupted && self.rng.chance(0.5);
        let limit_ms = if is_interrupted { 16 << self.rng.below(9) } else { COPY_MS_MAX };
        let is_graceful = is_interrupted && self.rng.chance(0.3);
        let client = self.stage.client(format!("copy-{}", self.rng.next_u64()));
        let stop = Stop::new();
        let interruption = async {
            self.sleep(limit_ms).await;
            if is_graceful {
                stop.stop();
                self.sleep(COPY_MS_MAX).await;
            }
        };
        let started = self.stage.runtime.clock.monotonic();
        let mut is_partial = false;
        let mut on_progress = |progress: &CopyProgress| {
            is_partial = progress.copied() > 0 && progress.remaining() > 0;
        };
        let copying = async {
            let copy = TopicCopy::prepare(&client, &client, options).await?;
            copy.run(&stop, &mut on_progress).await
        };
        let ended = race(interruption, copying).await;
        let elapsed = self.stage.runtime.clock.monotonic().since(started);
        client.shutdown().await;
        let Either::Right(result) = ended else {
            sometimes!("copy: a copy was killed in the middle of its backlog", is_partial);
            return false;
        };
        let is_overtaken = matches!(result, Err(CopyError::OffsetMoved { .. }));
        sometimes!("copy: a copy stopped because its offset had moved", is_overtaken);
        let result = result.map_err(|error| self.stage.recorder.refused(error.to_string()));
        let Ok(progress) = result else { return false };
        let has_stalled = !is_interrupted && elapsed > Duration::from_secs(1);
        sometimes!("copy: a copy finished despite an outage", has_stalled && progress.copied() > 0);
        progress.remaining() == 0
    }
}

//! Reads the messages that must leave a closed broker, and marks them once they have moved.

use std::collections::BTreeMap;

use message::record::views;
use message::{QueueOffset, group, property};
use protocol::body::{DecommissionState, MovedMessage};
use state::{Change, GroupOffset};
use store::{GetRequest, GetStatus, OnLoss, QueueHandle};

use super::service::{Decommission, busy, is_copied};
use crate::base::Refusal;
use crate::commit::{Committed, ack};
use crate::services::queues::explain_failed_read;

/// The maximum number of messages in a batch.
const BATCH_COUNT_MAX: usize = 1_024;
/// The maximum size in bytes of a batch with more than one message.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// A message that is due within this time stays, because both brokers might deliver it.
const DUE_SOON_MS: u64 = 3_000;

impl Decommission {
    /// Returns the first messages that have not been confirmed as moved.
    pub(crate) async fn export(&self) -> Result<Vec<MovedMessage>, Refusal> {
        ack::require_slave(self, "moves no message")?;
        self.wait_until_current().await?;
        if self.decommission_state() != DecommissionState::Closed {
            return Ok(Vec::new());
        }
        let mut batch = self.next_delayed().await?;
        for queue in self.queues() {
            if batch.is_empty() && is_copied(queue.topic()) {
                batch = self.next_dead_letters(&queue).await?;
            }
        }
        Ok(batch)
    }

    async fn next_delayed(&self) -> Result<Vec<MovedMessage>, Refusal> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        let scan =
            self.store.each_delayed(self.clock.now_ms() + DUE_SOON_MS, u64::MAX, |waiting| {
                bytes += waiting.record.len();
                let fits = batch.is_empty() || bytes <= BATCH_BYTES_MAX;
                let message = MovedMessage::new(waiting.due_ms, &waiting.record).ok();
                batch.extend(
                    message.filter(|it| fits && it.view().property(property::REAL_TOPIC).is_some()),
                );
                fits && batch.len() < BATCH_COUNT_MAX
            });
        scan.await?;
        Ok(batch)
    }

    async fn next_dead_letters(&self, queue: &QueueHandle) -> Result<Vec<MovedMessage>, Refusal> {
        let (uncopied, mut batch) = (self.unconsumed(queue, group::DECOMMISSION)?, Vec::new());
        if uncopied.is_empty() {
            return Ok(batch);
        }
        let (count_max, bytes_max) = (BATCH_COUNT_MAX as u64, BATCH_BYTES_MAX as u64);
        let request = GetRequest {
            queue,
            from: QueueOffset(uncopied.start),
            count_max,
            bytes_max,
            filter: &|_| true,
        };
        let read = self.history().get(&request, None, OnLoss::Skip).await?;
        if read.status == GetStatus::ReadFailed {
            return Err(explain_failed_read(
                &self.store,
                Refusal::system(format!("failed to read {queue:?}")),
            ));
        }
        for records in &read.messages {
            for parsed in views(records) {
                let message =
                    parsed.and_then(|(_, record)| MovedMessage::new(0, &records.slice_ref(record)));
                batch.push(message.map_err(Refusal::system)?);
            }
        }
        let marks = self.state().dead_letters.of(queue.topic(), queue.queue_id());
        batch.retain(|moved| !marks.is_deleted(moved.view().queue_offset.0));
        if batch.is_empty() && read.next_begin.0 > uncopied.start {
            // The messages have expired, or the read has reported them as irreparably corrupt.
            self.log.queue(copied_before(queue.topic(), queue.queue_id(), read.next_begin.0))?;
        }
        Ok(batch)
    }

    /// Cancels the delayed messages of a batch, and deletes its dead letters. Whole
    /// records are compared, because a failover can reuse an offset for another message.
    pub(crate) async fn confirm_export(&self, batch: &[MovedMessage]) -> Result<(), Refusal> {
        self.wait_until_current().await?;
        self.cancel_delayed(batch).await?;
        if let Some(last) = batch.last().filter(|it| is_copied(it.view().topic)) {
            let view = last.view();
            if self.history().message_at(view.physical_offset).await?.as_ref()
                == Some(last.record())
            {
                let end = view.queue_offset.0 + 1;
                // An operator would otherwise list and retry each dead letter twice.
                self.log.queue(Change::DeleteMessages {
                    topic: view.topic.to_owned(),
                    if_absent: false,
                    ends: [(view.queue_id, end)].into(),
                    is_partial: true,
                })?;
                self.log.queue(copied_before(view.topic, view.queue_id, end))?;
            }
        }
        self.wait_until_current().await?;
        self.store.flush().await.map_err(|closed| busy(&closed.reason))?;
        // After a promotion, the next master would export the batch again.
        Committed::so_far(self).confirm(self)
    }

    async fn cancel_delayed(&self, batch: &[MovedMessage]) -> Result<(), Refusal> {
        // The delay index has the same order.
        let key = |it: &MovedMessage| Some((it.due_ms()?, it.view().physical_offset));
        let moved: BTreeMap<_, _> = batch.iter().filter_map(|it| Some((key(it)?, it))).collect();
        let Some((&first, &last)) = moved.keys().next().zip(moved.keys().next_back()) else {
            return Ok(());
        };
        let mut pending = Vec::new();
        let scan = self.store.each_delayed(first.0, u64::MAX, |waiting| {
            let Ok(message) = MovedMessage::new(waiting.due_ms, &waiting.record) else {
                return true;
            };
            if key(&message).and_then(|at| moved.get(&at)) == Some(&&message) {
                pending.push(waiting);
            }
            key(&message) < Some(last)
        });
        scan.await?;
        for waiting in &pending {
            self.store.cancel_moved(waiting).await.map_err(|error| ack::refuse(&error))?;
        }
        Ok(())
    }
}

fn copied_before(topic: &str, queue_id: u32, offset: u64) -> Change {
    Change::Raise(GroupOffset::new(topic, group::DECOMMISSION, queue_id as i32, offset as i64))
}

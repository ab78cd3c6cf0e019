//! Ends the leases of messages that retention deletes.
//!
//! *Invariant:* a leased message is deleted only after it is acknowledged or durably stored as a dead
//! letter. Expiry waits for a group that still retries the message. A segment does not, because it
//! contains all topics.

use std::time::Duration;

use message::record::View;
use protocol::ResponseCode;
use runtime::Boxed;
use runtime::sync::yield_now;
use state::{Lease, Update};
use store::GetResult;

use super::delivery::{read_leased, redelivered_record};
use super::expiring::Scope;
use super::service::{GroupQueue, Pops};
use crate::base::Refusal;
use crate::commit::pending_work::PendingWork;
use crate::services::retry;

/// The time for which a message must be visible again before its group is assumed to have stopped.
const ABANDONED_AFTER: Duration = Duration::from_secs(60);
/// The maximum time by which a lease postpones expiry. It covers the 16 default retries.
const POSTPONED_MS_MAX: u64 = 6 * 3_600_000;

/// Logs a group's new dead letters and wakes its pops when dropped, also after an error or a timeout.
struct EndedLeases<'a> {
    pops: &'a Pops,
    topic: &'a str,
    group: &'a str,
    count: u64,
}

impl Drop for EndedLeases<'_> {
    fn drop(&mut self) {
        let Self { pops, topic, group, count } = *self;
        if count > 0 {
            tracing::warn!(
                topic,
                group,
                count,
                "unacknowledged messages became dead letters, because their retention ended; \
                 `hotfire dlq retry` redelivers them"
            );
            pops.table.wake(topic, group);
        }
    }
}

impl PendingWork for Pops {
    fn prepare_expiry<'a>(
        &'a self,
        topic: &'a str,
        queue_id: u32,
        mut end: u64,
    ) -> Boxed<'a, Result<u64, Refusal>> {
        Box::pin(async move {
            for group in &self.popping_groups(topic, queue_id) {
                end = self.first_in_use(&GroupQueue { topic, group, queue_id }, end).await?;
            }
            let scope = Scope::Queue(topic.to_owned(), queue_id);
            self.expiring.fence(scope.clone(), end, self.clock.monotonic());
            let ended = self.end_leases(topic, queue_id, end).await;
            ended.inspect_err(|_| self.expiring.lift(&scope)).map(|()| end)
        })
    }

    fn prepare_release(&self, end: u64) -> Boxed<'_, Result<(), Refusal>> {
        Box::pin(async move {
            if end <= self.store.min_offset().0 {
                return Ok(());
            }
            // With a tier, the messages outlive their segments.
            if self.tier.is_none() {
                self.expiring.fence(Scope::Log, end, self.clock.monotonic());
                let ended = self.end_leases_in_log(end).await;
                ended.inspect_err(|_| self.expiring.lift(&Scope::Log))?;
            }
            if self.state().offsets.pops.is_empty() {
                return Ok(());
            }
            // A power loss must not undo a dead letter or an acknowledgement whose message is deleted.
            self.store.flush().await.map_err(Refusal::system)
        })
    }
}

impl Pops {
    /// Returns the first offset of `queue` that may get a new lease. A new leader can still have
    /// segments that its predecessor has released, and deletes them without ending their leases.
    pub(super) async fn first_unreleased(
        &self,
        queue: &store::QueueHandle,
    ) -> Result<u64, Refusal> {
        let start = self.store.log_start().unwrap_or(0);
        if self.tier.is_some() || start <= self.store.min_offset().0 {
            return Ok(0);
        }
        Ok(self.store.offsets_in(queue, start..start).await.map_err(Refusal::system)?.end)
    }

    fn popping_groups(&self, topic: &str, queue_id: u32) -> Vec<String> {
        let offsets = &self.state().offsets;
        let mut groups = offsets.groups_of(topic);
        groups.retain(|group| offsets.pop_state(topic, group, queue_id).is_some());
        groups
    }

    /// Returns the first offset before `end` whose lease postpones expiry, or else `end`.
    async fn first_in_use(&self, of: &GroupQueue<'_>, end: u64) -> Result<u64, Refusal> {
        let group_leases = self.table.of(of.topic, of.group);
        let leases = of.load(self, &mut *group_leases.queues.lock().await).cloned();
        let Some(leases) = leases.filter(|leases| leases.state().committed_offset() < end) else {
            return Ok(end);
        };
        let queue = self.store.queue(of.topic, of.queue_id);
        let retention_ms = self.retention_of(of.topic).as_millis() as u64;
        let now_ms = self.trusted_now_ms(self.retention_of(of.topic)).unwrap_or(0);
        let cutoff_ms = now_ms.saturating_sub(retention_ms).saturating_sub(POSTPONED_MS_MAX);
        let from = self.history().first_unexpired(&queue, cutoff_ms).await?;
        let now = self.clock.monotonic();
        let in_use = leases.with_deadlines(from).find(|(offset, _, deadline)| {
            *offset >= end || deadline.is_some_and(|deadline| now.since(deadline) < ABANDONED_AFTER)
        });
        Ok(in_use.map_or(end, |(offset, ..)| offset.min(end)))
    }

    async fn end_leases_in_log(&self, end: u64) -> Result<(), Refusal> {
        // A full disk deletes the segment despite an error, so one queue must not stop the others.
        let mut result = Ok(());
        let popped = self.state().offsets.popped_queues();
        for (topic, queue_id) in popped {
            let Some(queue) = self.store.find_queue(&topic, queue_id) else { continue };
            let ended = match self.store.offsets_in(&queue, end..end).await {
                Ok(deleted) => self.end_leases(&topic, queue_id, deleted.end).await,
                Err(error) => Err(Refusal::system(error)),
            };
            result = result.and(ended);
        }
        result
    }

    /// Moves all leased messages before `end` to the dead letters, and waits until the groups'
    /// committed offsets have passed them. Cancel safe.
    async fn end_leases(&self, topic: &str, queue_id: u32, end: u64) -> Result<(), Refusal> {
        for group in &self.popping_groups(topic, queue_id) {
            let mut ended = EndedLeases { pops: self, topic, group, count: 0 };
            while self.end_first_lease(&GroupQueue { topic, group, queue_id }, end).await? {
                ended.count += 1;
                yield_now().await;
            }
            drop(ended);
            if self.state().offsets.get(topic, group, queue_id as i32) < Some(end as i64) {
                self.log.catch_up().await?;
            }
        }
        Ok(())
    }

    /// Ends the oldest lease if it precedes `end`, and returns true in that case.
    async fn end_first_lease(&self, of: &GroupQueue<'_>, end: u64) -> Result<bool, Refusal> {
        let group_leases = self.table.of(of.topic, of.group);
        let mut prepared: Option<((u64, u64), GetResult)> = None;
        loop {
            let mut all = group_leases.queues.lock().await;
            let Some(leases) = of.load(self, &mut all) else { return Ok(false) };
            let first = leases.state().leases.first().filter(|(offset, _)| *offset < end);
            let Some((offset, lease)) = first else { return Ok(false) };
            let wanted = (leases.state().generation, offset);
            if let Some((_, read)) = prepared.take().filter(|(message, _)| *message == wanted) {
                // The dead letter precedes the update in the log, so no crash can lose the message.
                self.store_expired(of, &read, offset, lease).await?;
                let update = Update { remove: vec![offset], ..leases.new_update() };
                return of.update(self, leases, update).map(|_| true);
            }
            // The read can wait for the bucket, so the lease is checked again afterwards.
            drop(all);
            let queue = self.store.queue(of.topic, of.queue_id);
            prepared = Some((wanted, read_leased(self, self.history(), &queue, offset).await?));
        }
    }

    async fn store_expired(
        &self,
        of: &GroupQueue<'_>,
        read: &GetResult,
        offset: u64,
        lease: Lease,
    ) -> Result<(), Refusal> {
        // An operator may have purged the message.
        let Some(record) = redelivered_record(read, offset, lease.deliveries) else {
            return Ok(());
        };
        let view = View::parse(&record).map_err(Refusal::system)?;
        match retry::store_expired(&self.writer, &self.tables, of.group, &view).await {
            // No retry can succeed, and one message must not stop retention for all topics.
            Err(refusal) if refusal.code == ResponseCode::MESSAGE_ILLEGAL => {
                let GroupQueue { topic, group, .. } = *of;
                let cause = refusal.remark;
                tracing::error!(
                    topic,
                    group,
                    offset,
                    cause,
                    "failed to store a dead letter; the message expires"
                );
                self.store.report_unconsumed([((group.to_owned(), topic.to_owned()), 1)].into());
                Ok(())
            }
            stored => stored,
        }
    }
}

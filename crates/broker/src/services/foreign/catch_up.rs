//! Transfers the deferred messages of a filter that has returned, and forgets those of an expired filter.

use std::sync::Arc;
use std::time::Duration;

use message::QueueOffset;
use message::record::View;
use protocol::body::SubscriptionGroupConfig;
use runtime::sync::{race, yield_now};
use store::{GetRequest, GetResult, GetStatus, OnLoss, QueueHandle};

use crate::base::Refusal;
use crate::commit::Exemption;
use crate::services::consume::deferral_log::{Deferral, ReadQueue};
use crate::services::consume::filtered_read::{self, matches, records};
use crate::services::consume::mixed::{record_dropped, record_skipped};
use crate::services::foreign::dispatch::Dispatcher;
use crate::services::foreign::transfer::Transfers;
use crate::services::pop::service::Pops;
use crate::services::subscription::Filter;

/// The bounds for the interval between two idle passes.
const INTERVAL_MIN: Duration = Duration::from_millis(100);
const INTERVAL_MAX: Duration = Duration::from_secs(5);

/// The number of messages in one step.
const BATCH_MAX: u64 = 256;

/// The leader's task for deferred ranges.
pub(crate) struct CatchUp<'a> {
    pub(crate) pops: &'a Pops,
    pub(crate) transfers: &'a Transfers,
    pub(crate) dispatcher: &'a Arc<Dispatcher>,
}

impl CatchUp<'_> {
    /// Runs until it is cancelled. The log must be ready.
    pub(crate) async fn run(&self) {
        let Pops { filters, log, .. } = self.pops;
        let clock = &self.pops.clock;
        loop {
            let next_pass = clock.monotonic() + INTERVAL_MIN;
            self.transfers.expire(clock.monotonic());
            self.dispatcher.maintain();
            let mut has_advanced = false;
            for queue in filters.deferrals.queues(log) {
                for range in filters.deferrals.of(log, &queue) {
                    match self.advance(&queue, range).await {
                        Ok(is_shorter) => has_advanced |= is_shorter,
                        Err(refusal) => tracing::debug!(
                            group = queue.group,
                            ?refusal,
                            "failed to transfer deferred messages; retrying"
                        ),
                    }
                }
                yield_now().await;
            }
            if !has_advanced {
                race(filters.deferrals.returned.notified(), clock.sleep(INTERVAL_MAX)).await;
                clock.sleep_until(next_pass).await;
            }
        }
    }

    /// Completes the start of a range. Returns false if its filters may still return.
    async fn advance(&self, queue: &ReadQueue, mut range: Deferral) -> Result<bool, Refusal> {
        let Pops { filters, log, tables, .. } = self.pops;
        let group = tables.group(&queue.group).filter(|_| tables.topic(&queue.topic).is_some());
        let stored = filters.stored(&queue.group, &queue.topic);
        let mut awaited = stored.map_or_else(Vec::new, |set| set.filters.to_vec());
        awaited.retain(|filter| range.awaits(filter));
        let served = match group {
            Some(group) if !awaited.is_empty() => {
                let connected = filters.connected(&queue.group, &queue.topic, 1);
                let mut returned = Vec::from_iter(connected.into_iter().map(|(filter, _)| filter));
                returned.retain(|used| awaited.contains(used));
                if returned.is_empty() {
                    return Ok(false);
                }
                range.offsets.end = self.serve(&group, queue, &range, &returned).await?;
                returned
            }
            Some(_) => {
                range.offsets.end = self.report_expiry(queue, &range).await?;
                range.absent.clone()
            }
            None => range.absent.clone(),
        };
        let ticket = filters.deferrals.complete(log, queue, range, &served)?;
        log.wait(ticket).await?.accept_unreplicated(Exemption::PullProgress);
        Ok(true)
    }

    /// Transfers or reports one batch for the `returned` filters. Returns the offset after the batch.
    async fn serve(
        &self,
        group: &SubscriptionGroupConfig,
        queue: &ReadQueue,
        range: &Deferral,
        returned: &[Filter],
    ) -> Result<u64, Refusal> {
        let pops = self.pops;
        let handle = pops.store.queue(&queue.topic, queue.id);
        let batch = self.read(&handle, range).await?;
        let records = records(&batch.messages);
        let mut missed = Vec::<(&View<'_>, bool)>::new();
        for (view, _) in &records {
            if range.contains(view) && returned.iter().any(|filter| matches(filter, view)) {
                missed.push((view, true));
            }
        }
        runtime::sometimes!("broker: a filter returned to deferred messages", !missed.is_empty());
        if range.is_skipped {
            let reader = Filter::Any(range.served.as_slice().into());
            for (view, _) in missed {
                record_skipped(pops, &queue.group, &reader, &handle, view.queue_offset.0);
            }
            pops.filters.skips.queue(&pops.log, &queue.group)?;
        } else {
            self.transfers.transfer(pops, group, queue, &missed).await?;
            pops.table.wake(&queue.topic, &queue.group);
        }
        Ok(batch.next_begin.0)
    }

    /// Searches one batch for the first dropped message. Returns the offset at which to continue.
    async fn report_expiry(&self, queue: &ReadQueue, range: &Deferral) -> Result<u64, Refusal> {
        let batch = self.read(&self.pops.store.queue(&queue.topic, queue.id), range).await?;
        let records = records(&batch.messages);
        let Some((first, _)) = records.iter().find(|(view, _)| range.contains(view)) else {
            return Ok(batch.next_begin.0);
        };
        record_dropped(self.pops, &queue.group, first);
        Ok(range.offsets.end)
    }

    /// Reads from the start of a range. The next offset is after that start, and at most the end.
    async fn read(&self, queue: &QueueHandle, range: &Deferral) -> Result<GetResult, Refusal> {
        let from = QueueOffset(range.offsets.start);
        let filter = Filter::Any(range.absent.as_slice().into());
        let is_deleted =
            queue.is_caught_up() && from >= queue.known_end().max(queue.appended_end());
        let request = GetRequest {
            queue,
            from,
            count_max: BATCH_MAX.min(range.offsets.end - from.0),
            bytes_max: u64::from(self.pops.config().pull_bytes_max),
            filter: &|code| filter.matches_code(code),
        };
        let mut batch =
            filtered_read::read(self.pops.history(), &request, &filter, OnLoss::Skip).await?;
        if is_deleted {
            batch.next_begin.0 = range.offsets.end;
        } else if batch.status == GetStatus::ReadFailed || batch.next_begin <= from {
            return Err(Refusal::system(format!("offset {from} is not readable yet")));
        }
        batch.next_begin.0 = batch.next_begin.0.min(range.offsets.end);
        Ok(batch)
    }
}

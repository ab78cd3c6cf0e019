//! Describes leases for operators.

use std::ops::Range;
use std::time::Duration;

use state::Phase;

use crate::services::pop::foreign::is_unclaimed;
use crate::services::pop::service::{GroupQueue, Pops};

/// The status of a leased message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaseStatus {
    /// A consumer has the message.
    InFlight,
    /// The consumer has returned the message, which is still invisible.
    AwaitingRetry,
    /// The invisible time has ended, or the message waits for a consumer.
    Ready,
    /// The message is acknowledged, but an earlier message of its ordered batch is not.
    Acknowledged,
}

/// The description of one lease.
pub(crate) struct LeaseReport<'a> {
    /// The client ID or the address of the last consumer, unless an older version logged the lease.
    pub(crate) consumer: Option<&'a str>,
    pub(crate) status: LeaseStatus,
    pub(crate) deliveries: u32,
    /// True if the lease only keeps the message until the broker moves it or a consumer claims it.
    pub(crate) is_waiting: bool,
    /// True if the message was returned without a failure.
    pub(crate) is_suspended: bool,
    pub(crate) visible_in: Duration,
}

impl Pops {
    /// Visits the leases at `offsets` in order. Returns the first offset that has never been popped,
    /// or `None` if the group does not pop the queue. The leader must have applied its log.
    pub(crate) async fn visit_leases(
        &self,
        topic: &str,
        group: &str,
        queue_id: u32,
        offsets: Range<u64>,
        mut visit: impl FnMut(LeaseReport<'_>),
    ) -> Option<u64> {
        let (queue, group_leases) =
            (GroupQueue { topic, group, queue_id }, self.table.of(topic, group));
        // The copy takes constant time, so pops do not wait for the scan.
        let leases = queue.load(self, &mut *group_leases.queues.lock().await)?.clone();
        let (state, now) = (leases.state(), self.clock.monotonic());
        let entries = leases.with_deadlines(offsets.start);
        for (_, lease, deadline) in entries.take_while(|it| it.0 < offsets.end) {
            let consumer = state.consumers.get(&lease.holder.consumer).map(String::as_str);
            let is_waiting = is_unclaimed(&lease) || consumer == Some(self.tables.name.as_str());
            let status = match deadline {
                None => LeaseStatus::Acknowledged,
                Some(at) if at <= now || is_waiting => LeaseStatus::Ready,
                Some(_) if lease.holder.phase == Phase::Retry => LeaseStatus::AwaitingRetry,
                Some(_) => LeaseStatus::InFlight,
            };
            visit(LeaseReport {
                consumer,
                status,
                deliveries: lease.deliveries,
                is_waiting,
                is_suspended: lease.is_suspended,
                visible_in: deadline.unwrap_or(now).since(now),
            });
        }
        Some(state.next)
    }
}

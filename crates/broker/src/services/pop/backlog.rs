//! Explains a POP group's backlog: the state of all unconsumed messages, or of one message.

use std::ops::Range;

use protocol::body::{PopHistory, PopLag, PopStatus};

use crate::services::pop::report::LeaseStatus;
use crate::services::pop::service::{GroupQueue, Pops};

fn status_of(status: LeaseStatus) -> PopStatus {
    match status {
        LeaseStatus::Ready => PopStatus::Ready,
        // An acknowledged ordered message is redelivered if an earlier message fails.
        LeaseStatus::InFlight | LeaseStatus::Acknowledged => PopStatus::InFlight,
        LeaseStatus::AwaitingRetry => PopStatus::AwaitingRetry,
    }
}

/// Adds the unconsumed messages at `offsets` to `lag`.
pub(crate) async fn add_lag(
    pops: &Pops,
    queue: &GroupQueue<'_>,
    offsets: Range<u64>,
    lag: &mut PopLag,
) {
    let GroupQueue { topic, group, queue_id } = *queue;
    let next =
        pops.visit_leases(
            topic,
            group,
            queue_id,
            offsets.start..u64::MAX,
            |lease| match status_of(lease.status) {
                PopStatus::InFlight => lag.add_leases(lease.consumer, 1, 0),
                PopStatus::AwaitingRetry => lag.add_leases(lease.consumer, 0, 1),
                _ => lag.ready += 1,
            },
        );
    let undelivered = next.await.unwrap_or(0).max(offsets.start);
    lag.ready += offsets.end.saturating_sub(undelivered);
}

/// Returns the state and the events of the message at `offset`. `first` is the offset of the
/// group's oldest unconsumed message.
pub(crate) async fn describe(
    pops: &Pops,
    queue: &GroupQueue<'_>,
    first: u64,
    offset: u64,
) -> PopHistory {
    let (GroupQueue { topic, group, queue_id }, mut history) = (queue, PopHistory::default());
    let next = pops.visit_leases(topic, group, *queue_id, offset..offset + 1, |lease| {
        if lease.is_waiting {
            history.status = PopStatus::Ready;
            history.ahead = Some(0);
            return;
        }
        let is_invisible =
            matches!(lease.status, LeaseStatus::InFlight | LeaseStatus::AwaitingRetry);
        history.visible_in_ms = is_invisible.then_some(lease.visible_in.as_millis() as u64);
        history.client_id = lease.consumer.map(str::to_owned);
        (history.status, history.deliveries) = (status_of(lease.status), Some(lease.deliveries));
    });
    let Some(next) = next.await else { return history };
    if history.status == PopStatus::Unknown {
        history.ahead = offset.checked_sub(next.max(first));
        history.status = if history.ahead.is_some() { PopStatus::Ready } else { PopStatus::Done };
    }
    if let Some(state) = pops.state().offsets.pop_state(topic, group, *queue_id) {
        history.events = pops.history.events_of(state.generation, offset);
    }
    history
}

//! Serializes the changes of retention, without keeping their lock during a read of the bucket.
//!
//! *Invariant:* no other change begins between the start of a plan and its commit. A count of messages
//! depends on the retention of other topics, so an outdated plan could omit a hold.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use state::Change;
use tokio::sync::MutexGuard;

use crate::base::Refusal;
use crate::commit::StateLog;

/// How long outdated plans are repeated. A later attempt could outlast its client's timeout.
const REPEAT_TIME_MAX: Duration = Duration::from_millis(1_500);

/// Returns the result of `plan`, and the lock that the caller must keep until it has committed that
/// result. Cancel safe.
pub(crate) async fn lock_with_plan<F: Future<Output = Vec<Change>>>(
    log: &StateLog,
    plan: impl Fn() -> F,
) -> Result<(Vec<Change>, MutexGuard<'_, u64>), Refusal> {
    let lock = &log.machine.retention_changes;
    let mut generation = lock.lock().await;
    let deadline = log.clock.monotonic() + REPEAT_TIME_MAX;
    loop {
        // A request that timed out may have left a change that is not applied yet.
        log.catch_up().await.map_err(|_| {
            Refusal::unavailable(
                "the leader has not committed its earlier changes; nothing changed",
            )
        })?;
        let planned_at = *generation;
        let mut planning = Box::pin(plan());
        let first_poll = poll_fn(|context| Poll::Ready(planning.as_mut().poll(context))).await;
        let changes = match first_poll {
            Poll::Ready(changes) => changes,
            Poll::Pending if log.tier.is_none() => planning.await,
            Poll::Pending => {
                drop(generation);
                let changes = planning.await;
                generation = lock.lock().await;
                changes
            }
        };
        if *generation == planned_at {
            *generation += 1;
            return Ok((changes, generation));
        }
        if log.clock.monotonic() >= deadline {
            return Err(Refusal::system(
                "failed to count the messages that the retention would delete: another retention \
                 changed meanwhile; try again",
            ));
        }
    }
}

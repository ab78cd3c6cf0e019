//! Adds the lost tails that a running leader learns of, reports the active lost tail, and ends it.

use std::time::Duration;

use runtime::sync::{Either, race};
use state::{Change, GroupOffset, TailChange, TailNote};

use super::lost_tail::{LostTail, consumed_offset};
use super::rewinds::Rewinds;
use crate::base::Refusal;
use crate::base::finding::Finding;
use crate::commit::{Exemption, StateLog};
use crate::log::Replica;
use crate::services::cluster::log_reports::{LogReports, Replacement};
use crate::services::later_names::RECONNECT_TIME;

const HOUR_SECONDS: u64 = 3_600;
/// The time after the latest loss at which all losses end.
const KEPT_FOR: Duration = Duration::from_secs(72 * HOUR_SECONDS);

/// Records a loss whenever consumers may have the offsets of another store, and ends the losses when
/// they are due. Cancel safe.
pub(crate) async fn maintain(rewinds: &Rewinds, log: &StateLog, reports: &LogReports) {
    let mut fork_count = 0;
    loop {
        let evidence = race(wait_for_fork(log, fork_count), reports.take());
        let tail = match race(evidence, end_when_due(rewinds, log)).await {
            Either::Left(Either::Left(fork)) => {
                tracing::warn!(
                    fork,
                    "a replica has served other messages; consumers will be moved back to where it diverged"
                );
                fork_count += 1;
                LostTail::of_fork(log, fork).await
            }
            Either::Left(Either::Right(replacement)) => {
                tracing::warn!("the log was replaced; consumers that are ahead will be moved back");
                let mut tail = LostTail::of_fork(log, log.role_start).await;
                if let Replacement::Returned(committed) = replacement {
                    tail.limit_to(&committed, &log.state());
                }
                tail
            }
            Either::Right(()) => continue,
        };
        rewinds.add_loss(tail);
        // An unused log stays empty, because only an empty store can follow another log's leader.
        if log.store.appended().wait(1).await.is_err() {
            return;
        }
        rewinds.record_loss(log).await;
    }
}

async fn wait_for_fork(replica: &Replica, index: usize) -> u64 {
    match &replica.ha {
        Some(ha) => ha.wait_for_fork(index).await,
        None => std::future::pending().await,
    }
}

/// Makes one attempt to end the losses when they are due. Never returns if there is no loss.
async fn end_when_due(rewinds: &Rewinds, log: &StateLog) {
    let latest = log.state().lost_tails.latest();
    let Some(loss) = latest else { return std::future::pending().await };
    if log.state().lost_tails.recorded_ms().is_none() {
        // The next leader repeats a rejected note.
        let _ = log.queue(Change::LostTail(TailNote::Recorded.change(loss, log.clock.now_ms())));
    }
    // Neither a long outage nor a wrong clock may end a loss before the consumers have reconnected.
    log.clock.sleep(RECONNECT_TIME).await;
    // The followers have reported their clocks by now.
    let Some(now_ms) = log.trusted_now_ms(Duration::ZERO) else { return };
    log.clock.sleep(time_left(log, now_ms)).await;
    if let Err(refusal) = end(rewinds, log).await {
        tracing::warn!(cause = refusal.remark, "failed to end the lost tail; retrying");
    }
}

fn time_left(replica: &Replica, now_ms: u64) -> Duration {
    let recorded_ms = replica.state().lost_tails.recorded_ms().unwrap_or(now_ms);
    KEPT_FOR.saturating_sub(Duration::from_millis(now_ms.saturating_sub(recorded_ms)))
}

/// Lowers the committed offsets that may be stale, so that a stopped group skips nothing, and forgets
/// all losses. Returns the number of lowered offsets, or `None` if there was no loss. A request must
/// confirm the result, whereas a new leader repeats the call of the timer.
pub(crate) async fn end(rewinds: &Rewinds, log: &StateLog) -> Result<Option<usize>, Refusal> {
    log.catch_up().await?;
    if rewinds.has_unrecorded_loss() {
        return Err(Refusal::system(
            "the lost tail is not recorded yet; repeat the command when `hotfire cluster check` shows it",
        ));
    }
    if log.state().lost_tails.latest().is_none() {
        return Ok(None);
    }
    let lowered = lower_stale_commits(log)?;
    let committed = log.submit(vec![Change::LostTail(TailChange::Clear)]).await?;
    committed.accept_unreplicated(Exemption::LaterReceipt);
    tracing::info!(lowered, "the lost tail has ended; consumers are no longer moved back");
    Ok(Some(lowered))
}

fn lower_stale_commits(log: &StateLog) -> Result<usize, Refusal> {
    let state = log.state();
    let mut lowered = 0;
    for GroupOffset { topic, group, queue, offset } in state.offsets.all() {
        let consumed = consumed_offset(&state, &topic, &group, queue).unwrap_or(offset);
        if consumed < offset {
            log.commit((&topic, &group, queue), consumed)?;
            lowered += 1;
        }
    }
    Ok(lowered)
}

/// Returns a leader's finding about its active lost tail.
pub(crate) fn finding(replica: &Replica) -> Option<Finding> {
    replica.state().lost_tails.latest().filter(|_| replica.is_leader())?;
    let now_ms = replica.trusted_now_ms(Duration::ZERO).unwrap_or_else(|| replica.clock.now_ms());
    let hours = time_left(replica, now_ms).as_secs().div_ceil(HOUR_SECONDS).max(1);
    let name = &replica.name;
    Some(Finding {
        kind: "lost-tail",
        name: name.clone(),
        detail: format!(
            "the log may have lost its newest messages, so consumers that are ahead are moved back \
             for another {hours} h"
        ),
        fix: format!(
            "wait, or run `hotfire broker end-lost-tail {name}` if nothing was lost or all consumers \
             have resumed"
        ),
    })
}

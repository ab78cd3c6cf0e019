//! The leader's task that records `fileReservedTime` in the log, and ends holds.

use std::time::Duration;

use state::{Change, DefaultRetention, Hold, HoldEnd};

use super::change::{Consent, Proposal, WAIT_MS, set_hold};
use super::impact;
use super::plan::lock_with_plan;
use crate::base::Refusal;
use crate::commit::{Exemption, StateLog};
use crate::log::Replica;
use crate::log::retention::reports;
use crate::log::retention::rules::{FOREVER_MS, RECORD_VERSION, UNEVALUATED, runtime_default_ms};

/// The longest interval between two checks while a log with a backup has no recorded retention.
const UNRECORDED_INTERVAL: Duration = Duration::from_millis(200);
/// The difference between two clocks that is logged, in ms.
const LOGGED_LAG_MS: u64 = 60_000;
/// The number of imported topics whose messages are counted in one update.
const IMPORTS_PER_ROUND: usize = 100;

/// Runs on a leader that has applied its log. Never returns. Cancel safe.
pub(crate) async fn keep_updating(log: &StateLog) {
    let mut was_wrong = false;
    loop {
        reports::update_quorum(log);
        let mut interval = Duration::from_millis(log.config().store.retention.interval_ms);
        if let Err(refusal) = Box::pin(update(log)).await {
            tracing::warn!(cause = refusal.remark, "failed to record the retention; retrying");
        } else if log.tier.is_some() && log.state().retention.default.is_none() {
            interval = interval.min(UNRECORDED_INTERVAL);
        }
        let trusted_ms = log.trusted_now_ms(Duration::ZERO);
        let ahead_ms = trusted_ms.map(|time_ms| log.clock.now_ms().saturating_sub(time_ms));
        let behind_ms = impact::latest_clock_ms(log).saturating_sub(log.clock.now_ms());
        let is_wrong = ahead_ms > Some(LOGGED_LAG_MS) || behind_ms > LOGGED_LAG_MS;
        if is_wrong && !was_wrong {
            tracing::warn!(
                ahead_ms,
                behind_ms,
                "the clock has jumped or differs from a follower's; synchronise the clocks"
            );
        }
        was_wrong = is_wrong;
        log.clock.sleep(interval).await;
    }
}

async fn update(log: &StateLog) -> Result<(), Refusal> {
    let is_current = next_default(log).is_none()
        && advance_holds(log).is_empty()
        && imported_holds(log).is_empty();
    if is_current || !log.supports_version(RECORD_VERSION) {
        return Ok(());
    }
    let (changes, _changing) = lock_with_plan(log, move || plan_update(log)).await?;
    if !changes.is_empty() {
        tracing::info!(?changes, "updating the replicated retention");
        log.submit(changes).await?.accept_unreplicated(Exemption::NoClientWaits);
    }
    Ok(())
}

async fn plan_update(log: &StateLog) -> Vec<Change> {
    let mut changes = advance_holds(log);
    if let Some(next) = next_default(log) {
        changes.extend(holds_for(log, next.ms).await);
        changes.push(Change::SetRetention(next));
        // The imported topics must be compared with the new default, so they wait for the next round.
        return changes;
    }
    for (topic, kept_ms) in imported_holds(log) {
        let proposal = Proposal::for_topic(log, &topic, log.own_retention(&topic));
        changes.extend(proposal.replacing(kept_ms).hold_changes(log, Consent::Unconfirmed).await);
    }
    changes
}

/// Returns the next topics whose retention an import has changed, each with its previous retention
/// in ms. A topic that the import has removed waits until it is created again.
fn imported_holds(replica: &Replica) -> Vec<(String, u64)> {
    let state = replica.state();
    let holds = state.retention.holds.iter();
    let due =
        holds.filter(|(topic, hold)| hold.end == UNEVALUATED && !replica.lacks_settings(topic));
    due.take(IMPORTS_PER_ROUND).map(|(topic, hold)| (topic.clone(), hold.keeps_ms)).collect()
}

/// Returns the default retention that the log must record, if it differs from the recorded value.
fn next_default(replica: &Replica) -> Option<DefaultRetention> {
    let state = replica.state();
    let recorded = state.retention.default;
    let end = replica.store.appended().reached();
    let is_tiered = replica.tier.is_some();
    // Until then, the default deletes nothing, and a new store must remain recognisable as empty.
    let is_needed =
        is_tiered && state.tier.store_id.is_some() || end >= replica.config().store.segment_size;
    if recorded.is_none() && !is_needed {
        return None;
    }
    let own_ms = replica.config().store.retention.reserved_ms;
    let inputs = replica.machine.retention_inputs.lock();
    let now = replica.clock.monotonic();
    let allowed_ms = match recorded {
        Some(recorded) => {
            inputs.edited_ms(recorded.since, now).unwrap_or(u64::MAX).min(recorded.ms)
        }
        None => inputs.recent_reports(now).map(|report| report.file.reserved_ms).max().unwrap_or(0),
    };
    let mut next = recorded.unwrap_or_default();
    next.is_tiered = is_tiered;
    next.ms = runtime_default_ms(&state).unwrap_or(own_ms.max(allowed_ms));
    if recorded.is_none_or(|recorded| recorded.ms != next.ms) {
        next.since = end;
    }
    (recorded != Some(next)).then_some(next)
}

/// Returns the changes of holds that accompany a new record of the default retention.
async fn holds_for(replica: &Replica, next_ms: u64) -> Vec<Change> {
    let state = replica.state().clone();
    let mut changes = Vec::new();
    if replica.is_tier_unrecorded() {
        let expired = impact::count(replica, None, next_ms).await.map(|impact| impact.expired);
        if expired != Some(0) {
            let segment_size = replica.config().store.segment_size;
            let end = replica.store.appended().reached().next_multiple_of(segment_size);
            let hold = Hold::new(FOREVER_MS, HoldEnd::Segment(end), expired);
            changes.push(set_hold(Hold::NEW_TIER, Some(hold)));
        }
    }
    if runtime_default_ms(&state).is_some() {
        // The request that changed the setting has also changed the holds.
        return changes;
    }
    if replica.is_restored_without_retention() {
        let proposal = Proposal::for_default(replica, next_ms).replacing(FOREVER_MS);
        changes.extend(proposal.hold_changes(replica, Consent::Unconfirmed).await);
    } else if state.retention.holds.get(Hold::DEFAULT).is_some_and(|hold| hold.keeps_ms <= next_ms)
    {
        changes.push(set_hold(Hold::DEFAULT, None));
    } else {
        let proposal = Proposal::for_default(replica, next_ms);
        changes.extend(proposal.hold_changes(replica, Consent::Unconfirmed).await);
    }
    changes
}

/// Returns the changes that remove the expired holds, and that give a hold its deadline.
fn advance_holds(replica: &Replica) -> Vec<Change> {
    let advance = |(key, hold): (&String, &Hold)| match hold.end {
        UNEVALUATED => None,
        HoldEnd::Time(end_ms) if key == Hold::NEW_TIER => {
            let now_ms = replica.trusted_now_ms(replica.default_retention())?;
            (now_ms >= end_ms).then(|| set_hold(key, None))
        }
        HoldEnd::Time(end_ms) => {
            let now_ms = replica.trusted_now_ms(Duration::from_millis(WAIT_MS))?;
            // After a restore or a long outage, the operator needs time to undo the change.
            let renewed = Hold::new(hold.keeps_ms, HoldEnd::Time(now_ms + WAIT_MS), hold.messages);
            let was_down = end_ms < startup_ms(replica, now_ms);
            (now_ms >= end_ms).then(|| set_hold(key, was_down.then_some(renewed)))
        }
        HoldEnd::Segment(end) if replica.store.appended().reached() > end => {
            let kept_ms = replica.default_retention().as_millis() as u64;
            let end = HoldEnd::Time(impact::latest_clock_ms(replica).saturating_add(kept_ms));
            Some(set_hold(key, Some(Hold::new(hold.keeps_ms, end, hold.messages))))
        }
        _ => None,
    };
    replica.state().retention.holds.iter().filter_map(advance).collect()
}

/// Returns the time of the startup, by the clock of that moment or by `now_ms` if that is earlier.
fn startup_ms(replica: &Replica, now_ms: u64) -> u64 {
    let inputs = replica.machine.retention_inputs.lock();
    let uptime = inputs.opened.map(|opened| replica.clock.monotonic().since(opened));
    inputs.opened_ms.min(now_ms.saturating_sub(uptime.unwrap_or_default().as_millis() as u64))
}

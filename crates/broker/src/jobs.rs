//! The broker's background tasks.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use runtime::sync::{Either, race};

use crate::offset_file;
use crate::state::State;
use crate::statistics::SAMPLE_INTERVAL;
use crate::transactions;

/// The interval between scans for expired clients and queue locks.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);

/// The interval between reloads of the ACL files.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// Periodically persists the committed offsets if they have changed. Returns at shutdown, which
/// performs the final write.
pub(crate) async fn keep_offsets(state: Arc<State>) {
    let interval = Duration::from_millis(state.config.flush_consumer_offset_interval_ms);
    // The file corresponds to change 0, so offsets that were lowered during startup are written too.
    let mut written = 0;
    while pause(&state, interval).await {
        state.transactions.note_progress(state.store.flushed().reached(), &mut state.offsets());
        if let Err(error) = transactions::write_checks(&state).await {
            tracing::error!(%error, "counts of transaction checks not written; trying again");
        }
        let changes = state.offsets().changes();
        if changes == written {
            continue;
        }
        match offset_file::write(&state).await {
            Ok(()) => written = changes,
            Err(error) => tracing::error!(%error, "consumer offsets not written; trying again"),
        }
    }
}

/// Periodically removes clients whose heartbeats have stopped and queue locks that have expired.
pub(crate) async fn keep_expiring(state: Arc<State>) {
    let expiry = Duration::from_millis(state.config.client_expiry_ms);
    while pause(&state, EXPIRY_INTERVAL).await {
        let now = state.clock.monotonic();
        state.members.producers().expire(now, expiry);
        let changed = state.members.consumers().expire(now, expiry);
        for group in changed {
            state.notify_changed(&group);
        }
        state.locks().expire(now);
    }
}

/// Periodically samples the counters from which rates and daily totals are computed.
pub(crate) async fn keep_counting(state: Arc<State>) {
    while pause(&state, SAMPLE_INTERVAL).await {
        let now_ms = state.clock.now_ms();
        let local_ms = (now_ms as i64).saturating_add(state.clock.utc_offset_ms(now_ms));
        state.statistics_now().sample(local_ms, state.clock.monotonic());
        state.send_times.sample(&state.store, state.clock.monotonic());
    }
}

/// Delivers delayed messages when they are due.
pub(crate) async fn keep_delivering(state: Arc<State>) {
    state.store.keep_delivering(&state.carried.delivered(), &state.draining).await;
}

/// Periodically updates `delayOffset.json`, in case RocketMQ takes over the store. Returns at
/// shutdown, which performs the final write.
pub(crate) async fn keep_delay_progress(state: Arc<State>) {
    let interval = Duration::from_millis(state.config.flush_delay_offset_interval_ms);
    while pause(&state, interval).await {
        if let Err(error) = write_delay_progress(&state).await {
            tracing::error!(%error, "delayOffset.json not written; trying again");
        }
    }
}

/// Persists the delivery progress of the delay levels.
pub(crate) async fn write_delay_progress(state: &State) -> io::Result<()> {
    let known = state.carried.progress();
    match state.store.delay_progress(&known).await? {
        Some(now) => state.carried.write_progress(&state.disk, &state.config, &now).await,
        None => Ok(()),
    }
}

/// Sleeps for `interval`. Returns false if the broker starts shutting down first.
pub(crate) async fn pause(state: &State, interval: Duration) -> bool {
    let ended = race(state.draining.stopped(), state.clock.sleep(interval)).await;
    ended == Either::Right(())
}

/// Periodically reloads the ACL files until shutdown.
pub(crate) async fn keep_accounts(state: Arc<State>) {
    while pause(&state, RELOAD_INTERVAL).await {
        if let Some(access) = &state.access {
            access.reload(&state.disk).await;
        }
    }
}

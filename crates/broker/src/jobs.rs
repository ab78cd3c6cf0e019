//! What the broker does by the clock.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use runtime::sync::{Either, race};

use crate::offset_file;
use crate::state::State;
use crate::statistics::SAMPLE_INTERVAL;
use crate::transactions;

/// How often silent clients and leases that ran out are looked for.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);

/// How soon a change of the file of accounts counts.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// Writes the committed offsets while they change. Returns when the broker ends; the last word is
/// written by the shutdown.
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

/// Forgets clients that sent no heartbeat for too long, and leases that nobody renewed.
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

/// Keeps counts for later, so that there are figures a second, and by the day.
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

/// Keeps `delayOffset.json` up to date, for a RocketMQ that takes this store over. Returns when the
/// broker ends; the last word is written by the shutdown.
pub(crate) async fn keep_delay_progress(state: Arc<State>) {
    let interval = Duration::from_millis(state.config.flush_delay_offset_interval_ms);
    while pause(&state, interval).await {
        if let Err(error) = write_delay_progress(&state).await {
            tracing::error!(%error, "delayOffset.json not written; trying again");
        }
    }
}

/// Writes how far the delay levels are delivered.
pub(crate) async fn write_delay_progress(state: &State) -> io::Result<()> {
    let known = state.carried.progress();
    match state.store.delay_progress(&known).await? {
        Some(now) => state.carried.write_progress(&state.disk, &state.config, &now).await,
        None => Ok(()),
    }
}

/// Waits for `interval`; false when the broker ends first.
pub(crate) async fn pause(state: &State, interval: Duration) -> bool {
    let ended = race(state.draining.stopped(), state.clock.sleep(interval)).await;
    ended == Either::Right(())
}

/// Looks at the file of accounts again and again, until the broker ends.
pub(crate) async fn keep_accounts(state: Arc<State>) {
    while pause(&state, RELOAD_INTERVAL).await {
        if let Some(access) = &state.access {
            access.reload(&state.disk).await;
        }
    }
}

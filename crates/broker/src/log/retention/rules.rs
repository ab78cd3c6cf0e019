//! Computes how long messages and segments are kept, and the time by which they expire.
//!
//! *Invariant:* a replica's configuration can only lengthen the replicated retention.

use std::sync::Arc;
use std::time::Duration;

use message::topic;
use protocol::retention::SETTING;
use runtime::Clock;
use state::{Hold, HoldEnd, Override, State, Topics};

use super::file_history;
use crate::base::retention_inputs::SKEW_MS_MAX;
use crate::base::trusted_time::JUMP_WAIT;
use crate::log::machine::Machine;
use crate::log::replica::Replica;

/// The first record version with the default retention, holds and the followers' reports.
pub(crate) const RECORD_VERSION: u32 = 4;
/// The number of times that a topic is checked within its retention.
pub(crate) const CHECKS_PER_RETENTION: u32 = 100;
/// The retention of messages that do not expire, in ms. It is about 30,000 years, and small enough
/// that JSON formatters do not round it.
pub(crate) const FOREVER_MS: u64 = 1_000_000_000_000_000;
pub(crate) const HOUR_MS: u64 = 3_600_000;
/// The end of a hold that no leader has evaluated yet. Version 0.3.0 renews it for 24 hours.
pub(crate) const UNEVALUATED: HoldEnd = HoldEnd::Time(0);

/// Keeps the current retention of each topic that the `imported` table changes. The leader later
/// evaluates these holds like any unconfirmed change.
pub(crate) fn hold_for_import(state: &mut State, imported: &Topics, store: &store::Store) {
    let is_tiered = state.tier.store_id.is_some();
    let current = state.topics.clone();
    let added = imported.names().filter(|name| current.get(name).is_none());
    for name in current.names().chain(added) {
        let before = current.get(name).map(|config| config.retention());
        let after = imported.get(name).map(|config| config.retention());
        // Without a tier, only a topic's own retention expires single messages.
        let expires = is_tiered || after.flatten().is_some();
        if before == after || !expires || store.next_offsets(name).is_empty() {
            continue;
        }
        let kept_ms = match before {
            Some(Some(own)) => own.as_millis() as u64,
            Some(None) if is_tiered && state.retention.default.is_some() => {
                default_ms(state, 0).max(state.retention.held_ms(&Hold::BROKER_KEYS))
            }
            _ => FOREVER_MS,
        };
        let hold = Hold::new(kept_ms.max(state.retention.held_ms(&[name])), UNEVALUATED, None);
        state.retention.holds.insert(name.to_owned(), hold);
    }
}

/// Enables retention in a store whose snapshot has been loaded.
pub(crate) async fn enable(replica: &Replica) {
    file_history::load(replica).await;
    replica.machine.retention_inputs.lock().opened = Some(replica.clock.monotonic());
    replica.machine.retention_inputs.lock().opened_ms = replica.clock.now_ms();
    replica.machine.trusted_time.now_ms(&replica.clock);
    replica.store.set_retention_rules(SegmentRules {
        machine: replica.machine.clone(),
        clock: replica.clock.clone(),
        is_tiered: replica.tier.is_some(),
    });
    replica.store.enable_retention();
}

/// Returns the `fileReservedTime` that an operator has set at runtime, in ms.
pub(crate) fn runtime_default_ms(state: &State) -> Option<u64> {
    match &state.overrides.0.get(&format!("setting:{SETTING}"))?.value {
        Override::Setting { value, .. } => value.parse::<u64>().ok()?.checked_mul(HOUR_MS),
        _ => None,
    }
}

fn default_ms(state: &State, configured_ms: u64) -> u64 {
    let recorded_ms = state.retention.default.map(|default| default.ms);
    runtime_default_ms(state).or(recorded_ms).unwrap_or(0).max(configured_ms)
}

/// Returns the time for expiry. Returns `None` shortly after startup unless followers confirm the
/// time, because the clock may have jumped while the broker was down.
fn trusted_now_ms(machine: &Machine, clock: &Clock, retention: Duration) -> Option<u64> {
    let local_ms = machine.trusted_time.now_ms(clock);
    let inputs = machine.retention_inputs.lock();
    let now = clock.monotonic();
    let wait = JUMP_WAIT.min(retention / CHECKS_PER_RETENTION);
    let has_lasted = inputs.opened.is_some_and(|opened| now.since(opened) >= wait);
    inputs.agreed_ms(clock.now_ms(), has_lasted.then_some(local_ms), now)
}

impl Replica {
    /// Returns the effective `fileReservedTime`, without holds.
    pub(crate) fn default_retention(&self) -> Duration {
        Duration::from_millis(default_ms(&self.state(), self.config().store.retention.reserved_ms))
    }

    /// Returns the retention that a topic's settings select, without holds.
    pub(crate) fn configured_retention(&self, topic: &str) -> Duration {
        self.own_retention(topic).unwrap_or_else(|| self.default_retention())
    }

    pub(crate) fn own_retention(&self, topic: &str) -> Option<Duration> {
        self.state().topics.get(topic)?.retention()
    }

    /// Returns the time for which a topic keeps its messages.
    pub(crate) fn retention_of(&self, topic: &str) -> Duration {
        let awaits_hold = self.is_tier_unrecorded() || self.is_restored_without_retention();
        let state = self.state();
        let own = state.topics.get(topic).and_then(|config| config.retention());
        let kept_ms = match own {
            Some(own) => own.as_millis() as u64,
            None if awaits_hold || self.lacks_settings(topic) => FOREVER_MS,
            None => default_ms(&state, self.config().store.retention.reserved_ms)
                .max(state.retention.held_ms(&Hold::BROKER_KEYS)),
        };
        Duration::from_millis(kept_ms.max(state.retention.held_ms(&[topic])))
    }

    /// Returns true if a topic is missing from the table without a deletion, so that its retention is
    /// unknown.
    pub(crate) fn lacks_settings(&self, name: &str) -> bool {
        let topics = &self.state().topics;
        topics.get(name).is_none() && !topics.is_deleted(name) && !topic::is_system(name)
    }

    /// Returns true if the tier was added to an existing store, and no record has registered that yet.
    pub(crate) fn is_tier_unrecorded(&self) -> bool {
        match self.state().retention.default {
            Some(default) => self.tier.is_some() && !default.is_tiered,
            None => self.machine.retention_inputs.lock().file.predates_tier,
        }
    }

    /// Returns true if the store was restored from the backup of a version that recorded no retention.
    pub(crate) fn is_restored_without_retention(&self) -> bool {
        let state = self.state();
        state.retention.default.is_none()
            && !state.tier.inherited.is_empty()
            && runtime_default_ms(&state).is_none()
    }

    /// Returns the time by which data with this `retention` expires, or `None` if it must wait.
    pub(crate) fn trusted_now_ms(&self, retention: Duration) -> Option<u64> {
        trusted_now_ms(&self.machine, &self.clock, retention)
    }

    /// Returns true if the trusted time is unknown, or is clearly before `time_ms`.
    pub(crate) fn is_clock_in_doubt(&self, retention: Duration, time_ms: u64) -> bool {
        self.trusted_now_ms(retention).is_none_or(|now_ms| now_ms + SKEW_MS_MAX < time_ms)
    }

    /// Returns the hold that suspends the default retention of a leader that continues without its
    /// lost metadata files, if they may have contained a longer retention.
    pub(crate) fn hold_after_lost_tables(&self) -> Option<Hold> {
        // Without a tier, no topic outlives the default retention.
        let is_known = self.tier.is_none()
            && (self.state().retention.default.is_some()
                || self.machine.retention_inputs.lock().is_file_saved);
        if is_known || self.store.min_offset().0 == 0 {
            return None;
        }
        tracing::error!(
            "retention settings may be lost, so {SETTING} is suspended; see `hotfire cluster check`"
        );
        Some(Hold::new(FOREVER_MS, HoldEnd::Confirmation, None))
    }
}

/// The rules for the store's cleaner. They own no store handle, which would be a reference cycle.
struct SegmentRules {
    machine: Arc<Machine>,
    clock: Clock,
    is_tiered: bool,
}

impl store::RetentionRules for SegmentRules {
    fn reserved_ms(&self, configured_ms: u64) -> u64 {
        let state = self.machine.state();
        // With a tier, the held messages move to the bucket.
        let keys = [Hold::DEFAULT, Hold::LOST_TABLES];
        let held_ms = if self.is_tiered { 0 } else { state.retention.held_ms(&keys) };
        default_ms(&state, configured_ms).max(held_ms)
    }

    fn recorded_ms(&self) -> Option<u64> {
        self.machine.state().retention.default.map(|_| self.reserved_ms(0))
    }

    fn trusted_now_ms(&self, reserved_ms: u64) -> Option<u64> {
        trusted_now_ms(&self.machine, &self.clock, Duration::from_millis(reserved_ms))
    }
}

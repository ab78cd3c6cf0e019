//! Determines the holds that a change of retention adds or removes. Requests, edited files, imported
//! tables and restores all become a [`Proposal`], which alone decides whether a change waits.

use std::time::Duration;

use state::{Change, Hold, HoldEnd};

use super::impact::{self, Impact};
use crate::log::Replica;
use crate::log::retention::rules::{FOREVER_MS, HOUR_MS};

/// How long an unconfirmed change waits, in ms.
pub(super) const WAIT_MS: u64 = 24 * HOUR_MS;

/// The operator's consent to the deletions that a change causes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Consent {
    Confirmed,
    Unconfirmed,
    /// The tool cannot confirm, as with `mqadmin`, so a changed retention applies immediately.
    Implied,
}

/// A new retention for one topic, or a new `fileReservedTime`.
pub(crate) struct Proposal<'a> {
    topic: Option<&'a str>,
    /// The age at which messages are currently deleted, in ms.
    current_ms: u64,
    next_ms: u64,
    is_changed: bool,
}

impl<'a> Proposal<'a> {
    /// Describes a topic's new retention. `None` selects the default.
    pub(crate) fn for_topic(replica: &Replica, topic: &'a str, next: Option<Duration>) -> Self {
        let current = replica.own_retention(topic);
        let age_ms = |own: Option<Duration>, retention: Duration| {
            // Without a tier, the default retention deletes only whole segments.
            let expires = own.is_some() || replica.tier.is_some();
            if expires { retention.as_millis() as u64 } else { FOREVER_MS }
        };
        Self {
            topic: Some(topic),
            current_ms: age_ms(current, replica.retention_of(topic)),
            next_ms: age_ms(next, next.unwrap_or_else(|| replica.default_retention())),
            is_changed: next != current
                || replica.lacks_settings(topic) && !replica.store.next_offsets(topic).is_empty(),
        }
    }

    /// Describes a new `fileReservedTime`.
    pub(crate) fn for_default(replica: &Replica, next_ms: u64) -> Self {
        let default_ms = replica.default_retention().as_millis() as u64;
        let current_ms = default_ms.max(replica.state().retention.held_ms(&[Hold::DEFAULT]));
        Self { topic: None, current_ms, next_ms, is_changed: next_ms != default_ms }
    }

    /// Describes a change that is already stored, and before which messages were kept for `kept_ms`.
    pub(super) fn replacing(self, kept_ms: u64) -> Self {
        Self { current_ms: kept_ms, is_changed: true, ..self }
    }

    /// Returns the key of the hold that postpones this change.
    pub(crate) fn key(&self) -> &'a str {
        self.topic.unwrap_or(Hold::DEFAULT)
    }

    /// Returns true if the change can add or remove a hold.
    pub(crate) fn affects_holds(&self, consent: Consent) -> bool {
        self.is_changed || consent == Consent::Confirmed
    }

    /// Returns the number of unconsumed or tiered messages that a confirmation would delete, or `None`
    /// if the number is unknown.
    async fn count_deleted(&self, replica: &Replica) -> Option<u64> {
        Some(self.impact(replica).await?.protected)
    }

    /// Returns the messages that a confirmation would delete, or `None` if their number is unknown.
    pub(crate) async fn impact(&self, replica: &Replica) -> Option<Impact> {
        let held_ms = replica.state().retention.held_ms(&Hold::BROKER_KEYS);
        if self.next_ms >= self.current_ms && (self.topic.is_some() || self.next_ms >= held_ms) {
            return Some(Impact::default());
        }
        impact::count(replica, self.topic, self.next_ms).await
    }

    /// Returns the changes of the holds. A new hold must precede the new retention in the log, and a
    /// removal must follow it.
    pub(crate) async fn hold_changes(&self, replica: &Replica, consent: Consent) -> Vec<Change> {
        if !self.affects_holds(consent) {
            return Vec::new();
        }
        let is_shorter = self.next_ms < self.current_ms;
        if is_shorter && consent == Consent::Unconfirmed {
            let messages = self.count_deleted(replica).await;
            if messages != Some(0) {
                tracing::warn!(
                    topic = self.topic,
                    messages,
                    "postponing a shorter retention for 24 hours; see `hotfire cluster check`"
                );
                let end = HoldEnd::Time(impact::latest_clock_ms(replica) + WAIT_MS);
                return vec![set_hold(self.key(), Some(Hold::new(self.current_ms, end, messages)))];
            }
        }
        let keys: &[&str] = match (self.topic, consent) {
            (None, Consent::Confirmed) => &Hold::BROKER_KEYS,
            (None, Consent::Implied) if is_shorter => &[Hold::DEFAULT, Hold::NEW_TIER],
            _ => &[self.key()],
        };
        let holds = &replica.state().retention.holds;
        keys.iter().filter(|key| holds.contains_key(**key)).map(|key| set_hold(key, None)).collect()
    }
}

pub(super) fn set_hold(key: &str, hold: Option<Hold>) -> Change {
    Change::SetHold { key: key.to_owned(), hold }
}

/// Returns the value with which an operator undoes the change that the hold with `key` postpones.
pub(crate) fn undo_value(replica: &Replica, key: &str, hold: &Hold) -> String {
    let kept = Duration::from_millis(hold.keeps_ms);
    let is_unlimited = hold.keeps_ms == FOREVER_MS;
    if key == Hold::DEFAULT {
        if is_unlimited { "HOURS".to_owned() } else { hold.keeps_ms.div_ceil(HOUR_MS).to_string() }
    } else if is_unlimited && replica.tier.is_some() {
        // The default retention would delete the messages too.
        "TIME".to_owned()
    } else if is_unlimited || kept == replica.default_retention() {
        "default".to_owned()
    } else {
        text::format_duration(kept)
    }
}

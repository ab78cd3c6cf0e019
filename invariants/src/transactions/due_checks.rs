//! Finds the pending half messages whose transaction checks are due. T6 and T9 share it.

use std::collections::BTreeMap;

use super::checks;
use crate::disk::{Halves, NodeDisk, Record};
use crate::history::{Event, What};
use crate::identity::Identity;
use crate::world::World;

/// The time after the last fault until brokers send checks only to live producers, in ms. A client
/// that disappears silently counts as connected for two minutes.
const KNOWN_WITHIN_MS: u64 = 135_000;
/// The tolerance for a late transaction check, in ms.
const LATE_MS_MAX: u64 = 5_000;

/// Tracks the transaction checks of a run and the producers that can receive them.
#[derive(Debug, Default)]
pub(super) struct CheckTracker {
    /// The time of the last check for each half message, in ms of true time.
    asked: BTreeMap<Identity, u64>,
    /// The producers that stay connected until the end of the run.
    members: Vec<String>,
    drained_ms: Option<u64>,
}

impl CheckTracker {
    /// Updates the state from `event`.
    pub(super) fn note(&mut self, event: &Event) {
        match &event.what {
            What::Checked(checked) => {
                self.asked.insert(checked.id, event.at_ms);
            }
            What::Answers { producer } => self.members.push(producer.clone()),
            What::Drained => self.drained_ms = Some(event.at_ms),
            _ => {}
        }
    }

    /// Returns true if a producer received at least one check for `id`.
    pub(super) fn has_asked(&self, id: &Identity) -> bool {
        self.asked.contains_key(id)
    }

    /// Returns the pending half messages on `disk` that needed a check shortly before the groups
    /// drained, each with whether it got one. Returns an empty list if that cannot be determined.
    pub(super) fn due<'a>(&self, world: &World<'_>, disk: &'a NodeDisk) -> Vec<(&'a Record, bool)> {
        let lives = |member: &String| {
            let node = member.split('.').next().unwrap_or_default();
            world.ledger.down(node).is_none()
        };
        let Some(drained_ms) = self.drained_ms else { return Vec::new() };
        if !self.members.iter().any(lives) || world.ledger.down(&disk.node).is_some() {
            return Vec::new();
        }
        let (checks, calm_ms) = (checks(world), world.undisturbed_since(drained_ms));
        let due = |half: &'a Record| {
            let sent = world.history.sent(half.id?)?;
            let immunity = half.property("CHECK_IMMUNITY_TIME_IN_SECONDS");
            let immunity = immunity.and_then(|seconds| seconds.parse::<u64>().ok());
            let immunity_ms = immunity.map_or(checks.timeout_ms, |seconds| seconds * 1_000);
            let known_ms = calm_ms.max(sent.started_ms) + KNOWN_WITHIN_MS;
            let pause_ms = checks.interval_ms + LATE_MS_MAX;
            let asked_ms = self.asked.get(&sent.id).copied().unwrap_or(0);
            let is_due = known_ms + immunity_ms + pause_ms < drained_ms;
            is_due.then_some((half, asked_ms + pause_ms >= drained_ms))
        };
        Halves::of(&disk.log).undecided().filter_map(due).collect()
    }
}

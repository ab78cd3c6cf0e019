//! The facts about one group from which its diagnosis is derived.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use protocol::body::{GroupFinding, SubscriptionGroupConfig};
use runtime::Monotonic;

use crate::base::counters::group_events::Events;
use crate::services::consume::Pulls;

/// The number of names in one description.
pub(super) const NAMES_MAX: usize = 4;

pub(super) struct Subject<'a> {
    pub(super) pulls: &'a Pulls,
    pub(super) name: &'a str,
    pub(super) config: Arc<SubscriptionGroupConfig>,
    pub(super) events: Events,
    /// The topics that its connected consumers subscribe to or pop.
    pub(super) topics: BTreeSet<String>,
    pub(super) is_broadcasting: bool,
    pub(super) now: Monotonic,
    pub(super) stall_time: Duration,
}

impl<'a> Subject<'a> {
    /// Returns `None` if the group does not exist.
    pub(super) fn of(pulls: &'a Pulls, name: &'a str) -> Option<Self> {
        let mut topics = BTreeSet::new();
        topics.extend(
            pulls
                .filters
                .poppers
                .lock()
                .0
                .get(name)
                .into_iter()
                .flat_map(|all| all.keys().cloned()),
        );
        topics.extend(
            pulls
                .clients
                .consumers()
                .group(name)
                .into_iter()
                .flat_map(|all| all.topics.keys().cloned()),
        );
        let is_broadcasting = pulls.clients.consumers().is_broadcasting(name);
        Some(Self {
            pulls,
            name,
            config: pulls.tables.group(name)?,
            events: pulls.machine.group_events.of(name),
            topics,
            is_broadcasting,
            now: pulls.clock.monotonic(),
            stall_time: Duration::from_millis(pulls.config().consumer_stall_ms),
        })
    }
}

pub(super) fn finding(kind: &str, detail: String, fix: String) -> GroupFinding {
    let mut finding = GroupFinding::default();
    finding.kind = kind.to_owned();
    finding.detail = detail;
    finding.fix = fix;
    finding
}

/// Returns the first names of a list.
pub(super) fn list<'n>(names: impl IntoIterator<Item = &'n String>) -> String {
    let mut names = names.into_iter();
    let first = Vec::from_iter(names.by_ref().take(NAMES_MAX).map(String::as_str)).join(", ");
    if names.next().is_some() { format!("{first} and others") } else { first }
}

/// Returns a name as a word of a shell command. Valid names can contain `|`, but no quotation mark.
pub(super) fn word(name: &str) -> String {
    if name.contains('|') { format!("'{name}'") } else { name.to_owned() }
}

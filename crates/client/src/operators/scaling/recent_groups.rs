//! Remembers the groups that a decommission has waited for.
//!
//! A broker knows a group without an offset, such as a broadcast group, only while the group is
//! connected. A restart or a failover would otherwise end the wait for that group.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::body::{DecommissionRequestBody, DecommissionStatus};
use runtime::Monotonic;

use super::inventory::Inventory;

/// The time in which a Java consumer refreshes its routes and sends its next heartbeat.
const RECONNECT_TIME: Duration = Duration::from_secs(60);

/// The groups that have had a backlog during one call.
#[derive(Default)]
pub(super) struct RecentGroups {
    /// The time of the first status without a backlog, by group and topic.
    absent_since: BTreeMap<(String, String), Option<Monotonic>>,
}

impl RecentGroups {
    /// Records a status of `broker` for a request to which no groups were added.
    pub(super) fn record(
        &mut self,
        broker: &Inventory,
        status: &DecommissionStatus,
        now: Monotonic,
    ) {
        for (group, topics) in &status.lagging {
            for topic in topics.keys() {
                self.absent_since.insert((group.clone(), topic.clone()), None);
            }
        }
        self.absent_since.retain(|(group, topic), absent_since| {
            if status.lagging.get(group).is_some_and(|topics| topics.contains_key(topic)) {
                return true;
            }
            // An operator deletes an abandoned group to end the wait.
            broker.groups.contains_key(group)
                && now.since(*absent_since.get_or_insert(now)) < RECONNECT_TIME
        });
    }

    /// Makes the broker count the backlog of the remembered groups. Returns false if there are none.
    pub(super) fn add_to(&self, request: &mut DecommissionRequestBody) -> bool {
        for (group, topic) in self.absent_since.keys() {
            request.consumers.entry(topic.clone()).or_default().insert(group.clone());
        }
        !self.absent_since.is_empty()
    }
}

//! The filters of the consumers that have recently popped. A pop needs no heartbeat.

use std::collections::BTreeMap;
use std::time::Duration;

use remoting::Connection;
use runtime::Monotonic;

use crate::services::subscription::Filter;

/// The time after which a consumer without requests is gone. It exceeds the longest poll.
const IDLE_MAX: Duration = Duration::from_secs(70);

/// The number of consumers that are tracked for one group and topic.
const POPPERS_MAX: usize = 16_384;

pub(crate) struct Popper {
    pub(crate) filter: Filter,
    pub(crate) connection: Connection,
    pub(crate) is_ordered: bool,
    pub(crate) at: Monotonic,
}

/// The consumers of one group in one topic.
#[derive(Default)]
pub(crate) struct TopicPoppers {
    pub(crate) by_name: BTreeMap<String, Popper>,
    /// False if all consumers are known to have equal filters.
    pub(crate) may_differ: bool,
}

/// The consumers by group and topic.
#[derive(Default)]
pub(crate) struct Poppers(pub(crate) BTreeMap<String, BTreeMap<String, TopicPoppers>>);

impl Poppers {
    pub(crate) fn get(&self, group: &str, topic: &str) -> Option<&TopicPoppers> {
        self.0.get(group)?.get(topic)
    }

    pub(crate) fn record(&mut self, group: &str, topic: &str, consumer: &str, popper: Popper) {
        let known = self
            .0
            .get_mut(group)
            .and_then(|topics| topics.get_mut(topic)?.by_name.get_mut(consumer));
        if let Some(known) = known.filter(|known| known.filter == popper.filter) {
            *known = popper;
            return;
        }
        let poppers =
            self.0.entry(group.to_owned()).or_default().entry(topic.to_owned()).or_default();
        if poppers.by_name.len() >= POPPERS_MAX {
            poppers.by_name.pop_first();
        }
        poppers.may_differ |=
            poppers.by_name.values().next().is_some_and(|other| other.filter != popper.filter);
        poppers.by_name.insert(consumer.to_owned(), popper);
    }

    /// Removes a consumer that has unregistered on `connection`.
    pub(crate) fn remove(&mut self, group: &str, consumer: &str, connection: u64) {
        for poppers in self.0.get_mut(group).into_iter().flat_map(BTreeMap::values_mut) {
            if poppers
                .by_name
                .get(consumer)
                .is_some_and(|known| known.connection.id() == connection)
            {
                poppers.by_name.remove(consumer);
            }
        }
    }

    pub(crate) fn expire(&mut self, now: Monotonic) {
        self.0.retain(|_, topics| {
            topics.retain(|_, poppers| {
                poppers.by_name.retain(|_, popper| {
                    now.since(popper.at) < IDLE_MAX && !popper.connection.is_closed()
                });
                let mut filters = poppers.by_name.values().map(|popper| &popper.filter);
                let Some(first) = filters.next() else { return false };
                poppers.may_differ = filters.any(|filter| filter != first);
                true
            });
            !topics.is_empty()
        });
    }
}

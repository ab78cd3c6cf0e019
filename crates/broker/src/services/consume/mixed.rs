//! One reader's view of a group whose consumers have different filters.

use std::ops::Range;
use std::sync::Arc;

use message::record::View;
use state::{Hashed, Skip, queue_key};
use store::QueueHandle;

use crate::base::counters::group_events::Skipped;
use crate::log::Replica;
use crate::services::consume::deferral_log::Deferral;
use crate::services::consume::filtered_read::matches;
use crate::services::subscription::Filter;

/// A subset of a [`FilterSet`], with one bit for each filter.
pub(crate) type Mask = u32;

/// The active filters of a mixed group in one topic.
#[derive(Clone, PartialEq)]
pub(crate) struct FilterSet {
    /// Identifies the filters and their order.
    pub(crate) id: u64,
    pub(crate) filters: Arc<[Filter]>,
}

impl FilterSet {
    /// Returns the filters that match a record.
    pub(crate) fn matching(&self, record: &View<'_>) -> Mask {
        let matching =
            self.filters.iter().enumerate().filter(|(_, filter)| matches(filter, record));
        matching.map(|(index, _)| 1 << index).sum()
    }
}

/// Some filters of one set.
#[derive(Clone, Copy, PartialEq)]
pub(crate) struct Readers {
    pub(crate) set: u64,
    pub(crate) mask: Mask,
}

impl Readers {
    /// Returns true if `reader` is known not to be one of these readers.
    pub(crate) fn excludes(self, reader: Option<Self>) -> bool {
        reader.is_some_and(|reader| reader.set == self.set && reader.mask & self.mask == 0)
    }
}

/// The treatment of a reader's foreign messages.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Policy {
    Transfer,
    Wait,
    Skip,
}

#[derive(Clone, PartialEq)]
pub(crate) struct Mixed {
    pub(crate) set: FilterSet,
    pub(crate) own: Filter,
    pub(crate) policy: Policy,
    /// The active filters without a consumer, for which the read only records its range.
    pub(crate) absent: Vec<Filter>,
}

impl Mixed {
    /// Returns the filter for the reader's own messages and the foreign messages that are not deferred.
    pub(crate) fn union(&self) -> Filter {
        Filter::Any(self.served().into())
    }

    fn served(&self) -> Vec<Filter> {
        let mut served = self.set.filters.to_vec();
        served.retain(|filter| !self.absent.contains(filter));
        if !served.contains(&self.own) {
            served.push(self.own.clone());
        }
        served
    }

    /// Returns the range that a read of `offsets` must record, if any.
    pub(crate) fn deferral(&self, offsets: Range<u64>) -> Option<Deferral> {
        (!self.absent.is_empty() && !offsets.is_empty()).then(|| Deferral {
            offsets,
            served: self.served(),
            absent: self.absent.clone(),
            is_skipped: self.policy == Policy::Skip,
        })
    }

    /// Returns the reader's own filter, if it is active.
    pub(crate) fn reader(&self) -> Option<Readers> {
        let index = self.set.filters.iter().position(|filter| *filter == self.own)?;
        Some(Readers { set: self.set.id, mask: 1 << index })
    }

    /// Returns the filters that match a *foreign* record, which the reader's own filter rejects.
    pub(crate) fn foreign(&self, record: &View<'_>) -> Option<Readers> {
        let mask = if matches(&self.own, record) { 0 } else { self.set.matching(record) };
        (mask != 0).then_some(Readers { set: self.set.id, mask })
    }
}

/// Records that a read has ended before the foreign message at `offset`.
pub(crate) fn record_blocked(replica: &Replica, group: &str, queue: &QueueHandle, offset: u64) {
    runtime::sometimes!("broker: a read ended at a foreign message");
    let name = (queue.topic().to_owned(), queue.queue_id());
    replica.machine.group_events.update(group, |events| _ = events.blocked.insert(name, offset));
}

/// Counts a skipped foreign message, and logs the first of its queue. On a leader, the read must then
/// call `SkipLog::queue` or `SkipLog::commit`.
pub(crate) fn record_skipped(
    replica: &Replica,
    group: &str,
    own: &Filter,
    queue: &QueueHandle,
    offset: u64,
) {
    let (topic, queue_id) = (queue.topic(), queue.queue_id());
    let at = replica.clock.monotonic();
    let skip = Skip::new(offset, own.encode().hashed());
    let position = replica.store.visible().reached().saturating_sub(1);
    let is_stored = replica.state().skips.get(&queue_key(topic, group, queue_id as i32)).is_some();
    replica.machine.group_events.update(group, |events| {
        let name = (topic.to_owned(), queue_id);
        let earlier = events.skipped.get(&name).map(|skipped| skipped.skip);
        if earlier.is_none() && !is_stored {
            tracing::error!(
                group, topic, queue_id, offset,
                "a consumer skips messages that another consumer of its group subscribes to; reset the \
                 group to this offset once the filters are equal, and see `hotfire group update --on-mismatch`"
            );
        }
        events.skipped.insert(name, Skipped { skip: skip.merged(earlier), at, position });
        events.skipped_count += 1;
    });
}

/// Counts a transferred message that no active filter matches any longer.
pub(crate) fn record_dropped(replica: &Replica, group: &str, record: &View<'_>) {
    replica.machine.group_events.update(group, |events| {
        events.dropped_count += 1;
        let born_ms =
            events.dropped.map_or(u64::MAX, |(_, born_ms)| born_ms).min(record.born_timestamp);
        events.dropped = Some((replica.clock.monotonic(), born_ms));
        if events.dropped_count.is_power_of_two() {
            let total = events.dropped_count;
            tracing::warn!(
                group,
                total,
                born_ms,
                "dropped a waiting message, because no consumer has its filter any longer"
            );
        }
    });
}

//! Replicates the ranges that a mixed group has read while an active filter had no consumer.
//!
//! *Invariant:* the record of a range precedes the response or the POP update that passes its
//! messages, and a range shrinks only after the copies or the skip that replace it.

use std::collections::BTreeMap;
use std::ops::Range;

use message::record::View;
use runtime::sync::Mutex;
use state::{Change, DeferredRange};
use store::QueueHandle;
use tokio::sync::Notify;

use crate::base::Refusal;
use crate::commit::{StateLog, Ticket};
use crate::services::consume::filtered_read::matches;
use crate::services::subscription::Filter;

pub(crate) const DEFERRAL_VERSION: u32 = 5;

/// The number of ranges in one queue from which distant ranges are merged, at the cost of duplicates.
const SEPARATE_RANGES_MAX: usize = 16;

/// A queue as read by one group.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReadQueue {
    pub(crate) group: String,
    pub(crate) topic: String,
    pub(crate) id: u32,
}

impl ReadQueue {
    pub(crate) fn new(group: &str, queue: &QueueHandle) -> Self {
        Self { group: group.to_owned(), topic: queue.topic().to_owned(), id: queue.queue_id() }
    }
}

/// A [`DeferredRange`] with parsed filters.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Deferral {
    pub(crate) offsets: Range<u64>,
    pub(crate) served: Vec<Filter>,
    pub(crate) absent: Vec<Filter>,
    pub(crate) is_skipped: bool,
}

impl Deferral {
    /// Returns true if the record is in the range, and only an absent filter matches it.
    pub(crate) fn contains(&self, record: &View<'_>) -> bool {
        self.offsets.contains(&record.queue_offset.0)
            && self.absent.iter().any(|filter| matches(filter, record))
            && !self.served.iter().any(|filter| matches(filter, record))
    }

    /// Returns true if an active `filter` may match a deferred message. It need not be an absent
    /// filter, because a consumer can return with another expression.
    pub(crate) fn awaits(&self, filter: &Filter) -> bool {
        !filter.is_covered_by(&self.served)
    }

    fn has_same_readers(&self, other: &Self) -> bool {
        self.served == other.served
            && self.absent == other.absent
            && self.is_skipped == other.is_skipped
    }

    fn touches(&self, other: &Self) -> bool {
        self.offsets.start <= other.offsets.end && other.offsets.start <= self.offsets.end
    }

    fn decode(stored: &DeferredRange) -> Self {
        Self {
            offsets: stored.start..stored.end,
            served: stored.served.iter().filter_map(|text| Filter::decode(text)).collect(),
            absent: stored.absent.iter().filter_map(|text| Filter::decode(text)).collect(),
            is_skipped: stored.is_skipped,
        }
    }

    fn encode(&self) -> DeferredRange {
        let mut stored = DeferredRange::default();
        stored.start = self.offsets.start;
        stored.end = self.offsets.end;
        stored.served = self.served.iter().map(Filter::encode).collect();
        stored.absent = self.absent.iter().map(Filter::encode).collect();
        stored.is_skipped = self.is_skipped;
        stored
    }
}

/// The ranges of one queue, including the changes that are not committed yet.
#[derive(Clone, Default)]
struct Entry {
    ranges: Vec<Deferral>,
    /// The latest queued change.
    ticket: Ticket,
}

impl Entry {
    /// Extends a range by `added`. Returns false if no range is suitable.
    fn extend(&mut self, added: &Deferral) -> bool {
        let is_full = self.ranges.len() >= SEPARATE_RANGES_MAX;
        let suitable = self
            .ranges
            .iter_mut()
            .rfind(|known| known.has_same_readers(added) && (is_full || known.touches(added)));
        let Some(Deferral { offsets, .. }) = suitable else { return false };
        *offsets = offsets.start.min(added.offsets.start)..offsets.end.max(added.offsets.end);
        true
    }

    fn insert(&mut self, added: Deferral) {
        if !self.extend(&added) {
            self.ranges.push(added);
        }
    }

    /// Records that the filters `served` need no message of `done`, which is the start of a range.
    fn complete(&mut self, mut done: Deferral, served: &[Filter]) {
        let is_source = |known: &&mut Deferral| {
            known.has_same_readers(&done) && known.offsets.start == done.offsets.start
        };
        let Some(source) = self.ranges.iter_mut().find(is_source) else { return };
        source.offsets.start = done.offsets.end;
        self.ranges.retain(|known| !known.offsets.is_empty());
        done.served.extend_from_slice(served);
        done.absent.retain(|filter| !filter.is_covered_by(&done.served));
        if !done.absent.is_empty() {
            self.insert(done);
        }
    }
}

type Entries = BTreeMap<ReadQueue, Entry>;

/// The leader's writer of deferred ranges. Its methods require a log that is ready.
#[derive(Default)]
pub(crate) struct DeferralLog {
    /// `None` until the first use in this role.
    entries: Mutex<Option<Entries>>,
    /// Signalled when an absent filter may have returned.
    pub(crate) returned: Notify,
}

impl DeferralLog {
    /// Adds the range of a read, and returns the change to wait for. A read that has filtered out no
    /// message only keeps its range contiguous, which needs no record.
    pub(crate) fn add(
        &self,
        log: &StateLog,
        queue: &ReadQueue,
        read: Deferral,
        has_filtered: bool,
    ) -> Result<Ticket, Refusal> {
        if has_filtered {
            runtime::sometimes!("broker: a read deferred the messages of an absent filter");
            return self.update(log, queue, |entry| entry.insert(read));
        }
        self.with_entries(log, |entries| {
            let entry = entries.get_mut(queue);
            if let Some(entry) = entry.filter(|entry| entry.ranges.len() < SEPARATE_RANGES_MAX) {
                entry.extend(&read);
            }
        });
        Ok(Ticket::default())
    }

    /// Queues the result of [`Entry::complete`].
    pub(crate) fn complete(
        &self,
        log: &StateLog,
        queue: &ReadQueue,
        done: Deferral,
        served: &[Filter],
    ) -> Result<Ticket, Refusal> {
        self.update(log, queue, |entry| entry.complete(done, served))
    }

    pub(crate) fn is_empty(&self, log: &StateLog) -> bool {
        self.with_entries(log, |entries| entries.is_empty())
    }

    pub(crate) fn queues(&self, log: &StateLog) -> Vec<ReadQueue> {
        self.with_entries(log, |entries| entries.keys().cloned().collect())
    }

    pub(crate) fn of(&self, log: &StateLog, queue: &ReadQueue) -> Vec<Deferral> {
        self.with_entries(log, |entries| entries.get(queue).cloned().unwrap_or_default().ranges)
    }

    /// Returns true if a range of the group in the topic waits for `filter`.
    pub(crate) fn awaits(&self, log: &StateLog, group: &str, topic: &str, filter: &Filter) -> bool {
        self.with_entries(log, |entries| {
            entries
                .iter()
                .filter(|(queue, _)| queue.group == group && queue.topic == topic)
                .any(|(_, entry)| entry.ranges.iter().any(|range| range.awaits(filter)))
        })
    }

    /// Queues the changed ranges of a queue. After an error, nothing has changed.
    fn update(
        &self,
        log: &StateLog,
        queue: &ReadQueue,
        change: impl FnOnce(&mut Entry),
    ) -> Result<Ticket, Refusal> {
        self.with_entries(log, |entries| {
            let mut entry = entries.get(queue).cloned().unwrap_or_default();
            change(&mut entry);
            if entries.get(queue).is_some_and(|known| known.ranges == entry.ranges) {
                return Ok(entry.ticket);
            }
            let ticket = log.queue(Change::SetDeferred {
                topic: queue.topic.clone(),
                group: queue.group.clone(),
                queue: queue.id as i32,
                ranges: entry.ranges.iter().map(Deferral::encode).collect(),
            })?;
            if entry.ranges.is_empty() {
                entries.remove(queue);
            } else {
                entries.insert(queue.clone(), Entry { ticket, ..entry });
            }
            Ok(ticket)
        })
    }

    fn with_entries<T>(&self, log: &StateLog, access: impl FnOnce(&mut Entries) -> T) -> T {
        access(self.entries.lock().get_or_insert_with(|| load(log)))
    }
}

fn load(log: &StateLog) -> Entries {
    let mut entries = Entries::new();
    for (topic, group, id, stored) in log.state().deferrals.all() {
        let queue = ReadQueue { group: group.to_owned(), topic: topic.to_owned(), id: id as u32 };
        let ranges = stored.iter().map(Deferral::decode).collect();
        entries.insert(queue, Entry { ranges, ticket: Ticket::default() });
    }
    entries
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filters(list: &str) -> Vec<Filter> {
        list.split(' ').map(|tags| Filter::decode(&format!("TAG:{tags}")).unwrap()).collect()
    }

    fn range(offsets: Range<u64>, served: &str, absent: &str) -> Deferral {
        Deferral { offsets, served: filters(served), absent: filters(absent), is_skipped: false }
    }

    #[test]
    fn only_adjacent_reads_share_a_range() {
        let mut entry = Entry::default();
        for offsets in [2..4, 4..6, 0..3, 8..9] {
            entry.insert(range(offsets, "A", "B"));
        }
        assert_eq!(entry.ranges, [range(0..6, "A", "B"), range(8..9, "A", "B")]);
    }

    #[test]
    fn range_remains_until_all_absent_filters_are_served() {
        let mut entry = Entry::default();
        entry.insert(range(0..9, "A", "A||B C"));
        entry.complete(range(0..4, "A", "A||B C"), &filters("B"));
        assert_eq!(entry.ranges, [range(4..9, "A", "A||B C"), range(0..4, "A B", "C")]);
        entry.complete(range(4..9, "A", "A||B C"), &filters("B"));
        entry.complete(range(0..9, "A B", "C"), &filters("*"));
        assert!(entry.ranges.is_empty());
    }
}

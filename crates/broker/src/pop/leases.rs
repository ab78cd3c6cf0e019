//! The leases on messages that a group has popped but not acknowledged. A message is invisible to
//! other consumers until its lease expires, and is then redelivered by the next pop.
//!
//! This module performs no I/O. *Invariant:* the group's offset never passes an unacknowledged
//! message. It is an ordinary committed offset, so a broker restart can redeliver messages but
//! never skips any.

use std::collections::BTreeMap;
use std::time::Duration;

use runtime::Monotonic;

/// The maximum number of unacknowledged messages per group and queue. At the limit, no new messages
/// are delivered.
const IN_FLIGHT_MAX: usize = 10_000;

/// One group's leases in one queue.
#[derive(Debug)]
pub(crate) struct Leases {
    /// The first offset that has never been popped.
    next: u64,
    in_flight: BTreeMap<u64, Lease>,
    /// The offset that these leases last committed. If the group's offset differs, an operator has
    /// reset it.
    committed: i64,
}

#[derive(Clone, Copy, Debug)]
struct Lease {
    /// The wall-clock time of the pop in ms, which is part of the receipt handle.
    popped_ms: i64,
    /// The time at which the message becomes visible again.
    ends: Monotonic,
    /// The number of earlier deliveries.
    failures: u32,
}

impl Leases {
    /// Creates an empty set of leases for a group whose committed offset is `committed`.
    pub(crate) fn new(committed: i64) -> Self {
        Self { next: u64::try_from(committed).unwrap_or(0), in_flight: BTreeMap::new(), committed }
    }

    /// Returns the first offset that has never been popped.
    pub(crate) fn next(&self) -> u64 {
        self.next
    }

    /// Marks all offsets before `next` as read.
    pub(crate) fn advance_to(&mut self, next: u64) {
        self.next = self.next.max(next);
    }

    /// Returns true if new messages may be popped. An ordered group must first acknowledge all
    /// earlier messages, and any other group must be below the in-flight limit.
    pub(crate) fn can_lease_more(&self, is_ordered: bool) -> bool {
        self.in_flight.len() < if is_ordered { 1 } else { IN_FLIGHT_MAX }
    }

    /// Returns the offset and delivery count of each message whose lease has expired, oldest first.
    pub(crate) fn due(&self, now: Monotonic) -> impl Iterator<Item = (u64, u32)> + '_ {
        let due = self.in_flight.iter().filter(move |(_, lease)| lease.ends <= now);
        due.map(|(offset, lease)| (*offset, lease.failures + 1))
    }

    /// Returns true if any lease has not expired. An ordered group must wait for that lease.
    pub(crate) fn is_blocked(&self, now: Monotonic) -> bool {
        self.in_flight.values().any(|lease| lease.ends > now)
    }

    /// Returns the time at which the next lease expires.
    pub(crate) fn next_end(&self) -> Option<Monotonic> {
        self.in_flight.values().map(|lease| lease.ends).min()
    }

    /// Leases the message at `offset` until `ends`.
    pub(crate) fn lease(&mut self, offset: u64, popped_ms: i64, ends: Monotonic) {
        let failures = self.in_flight.get(&offset).map_or(0, |lease| lease.failures + 1);
        self.in_flight.insert(offset, Lease { popped_ms, ends, failures });
        self.advance_to(offset + 1);
    }

    /// Removes the lease on a message that no longer exists in the store.
    pub(crate) fn forget(&mut self, offset: u64) {
        self.in_flight.remove(&offset);
    }

    /// Acknowledges a message. Returns false if the receipt handle is stale, because the message
    /// has been redelivered or already acknowledged.
    pub(crate) fn acknowledge(&mut self, offset: u64, popped_ms: i64) -> bool {
        let is_this = self.in_flight.get(&offset).is_some_and(|lease| lease.popped_ms == popped_ms);
        if is_this {
            self.in_flight.remove(&offset);
        }
        is_this
    }

    /// Sets a lease to expire `invisible_time` from now, which changes its receipt handle. Returns
    /// false if the given handle is stale.
    pub(crate) fn change(
        &mut self,
        offset: u64,
        popped_ms: i64,
        now: (i64, Monotonic),
        invisible_time: Duration,
    ) -> bool {
        let lease = self.in_flight.get_mut(&offset).filter(|lease| lease.popped_ms == popped_ms);
        if let Some(lease) = lease {
            (lease.popped_ms, lease.ends) = (now.0, now.1 + invisible_time);
            return true;
        }
        false
    }

    /// Returns true if the leases are still valid, which requires that `committed` is the offset
    /// they last committed.
    pub(crate) fn is_valid_at(&self, committed: Option<i64>) -> bool {
        committed == Some(self.committed)
    }

    /// Returns the offset to commit, if it has changed.
    pub(crate) fn commit(&mut self) -> Option<i64> {
        let ceiling = self.in_flight.keys().next().copied().unwrap_or(self.next) as i64;
        runtime::always!(
            self.in_flight.keys().all(|offset| *offset as i64 >= ceiling),
            "a POP offset passes an unacknowledged message"
        );
        (ceiling != self.committed).then(|| {
            self.committed = ceiling;
            ceiling
        })
    }

    /// Returns true if the committed offset captures the whole state, so that these leases can be
    /// dropped.
    pub(crate) fn is_idle(&self) -> bool {
        self.in_flight.is_empty() && self.next as i64 == self.committed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn at(secs: u64) -> Monotonic {
        Monotonic::default() + Duration::from_secs(secs)
    }

    fn in_flight(leases: &Leases, now: u64) -> Vec<(u64, u32)> {
        leases.due(at(now)).collect()
    }

    #[test]
    fn offset_stops_at_oldest_unacknowledged_message() {
        let mut leases = Leases::new(5);
        (5..8).for_each(|offset| leases.lease(offset, 100, at(10)));
        assert_eq!(leases.commit(), None);
        assert!(leases.acknowledge(6, 100) && !leases.acknowledge(6, 100));
        assert_eq!(leases.commit(), None);
        assert!(leases.acknowledge(5, 100));
        assert_eq!(leases.commit(), Some(7));
        assert!(leases.acknowledge(7, 100));
        assert_eq!((leases.commit(), leases.is_idle()), (Some(8), true));
    }

    #[test]
    fn expired_lease_is_redelivered_and_invalidates_old_handle() {
        let mut leases = Leases::new(0);
        leases.lease(0, 100, at(10));
        assert_eq!((in_flight(&leases, 9), in_flight(&leases, 10)), (vec![], vec![(0, 1)]));
        leases.lease(0, 200, at(20));
        assert!(!leases.acknowledge(0, 100));
        assert_eq!(in_flight(&leases, 20), [(0, 2)]);
        assert!(leases.acknowledge(0, 200), "the lease expired but was not reassigned");
    }

    #[test]
    fn a_lease_can_end_later_or_sooner() {
        let mut leases = Leases::new(0);
        leases.lease(0, 100, at(10));
        assert!(leases.change(0, 100, (150, at(5)), 20 * SECOND));
        assert_eq!((in_flight(&leases, 24), leases.next_end()), (vec![], Some(at(25))));
        assert!(!leases.change(0, 100, (160, at(6)), SECOND), "the old handle is stale");
        assert!(leases.change(0, 150, (160, at(6)), Duration::ZERO));
        assert_eq!(in_flight(&leases, 6), [(0, 1)]);
    }

    #[test]
    fn external_commit_invalidates_leases() {
        let mut leases = Leases::new(3);
        leases.lease(3, 100, at(10));
        assert!(
            leases.is_valid_at(Some(3))
                && !leases.is_valid_at(Some(0))
                && !leases.is_valid_at(None)
        );
    }
}

//! The leader's view of one group's leases in one queue. It includes the updates that are not
//! committed yet, and indexes the leases by deadline.
//!
//! This module performs no I/O. The log contains wall-clock times, because they must outlive the
//! process. The deadlines here are monotonic, so a clock jump does not affect a running leader.

use std::collections::BTreeMap;
use std::time::Duration;

use runtime::Monotonic;
use state::{Lease, Packed, Phase, PopState, Update};

use crate::base::Limits;
use crate::services::consume::mixed::Readers;
use crate::services::pop::deadlines::Deadlines;

/// The time for which a renewed lease lasts after its pop, a renewal or a change of the leader.
pub(super) const RENEWED_TIME: Duration = Duration::from_secs(30);
/// The number of crashes of a message's consumers that use no retry.
const FREE_CRASHES: u32 = 2;
/// The maximum number of unpacked deadlines while a view is being restored.
const RESTORED_MAX: usize = 16_384;
/// The maximum number of leases that one simulator-only check visits.
const CHECKED_MAX: usize = 64;

/// One group's leases in one queue.
#[derive(Clone)]
pub(crate) struct Leases {
    state: PopState,
    /// The time at which each unacknowledged message becomes visible.
    deadlines: Deadlines,
    /// The offsets of the suspects that their consumers have neither acknowledged nor returned.
    held_suspects: Packed<1, 1>,
    /// The number of leases at which no new messages are delivered.
    count_max: usize,
    /// The only readers that match the next message of an ordered queue.
    awaited: Option<Readers>,
}

/// How a request consumes a queue.
#[derive(Clone, Copy)]
pub(crate) struct Mode<'a> {
    pub(crate) is_ordered: bool,
    /// The ID with which a client repeats an ordered pop whose response was lost.
    pub(crate) attempt_id: Option<&'a str>,
    /// The request's filter, if the group is mixed and the request must leave foreign messages.
    pub(crate) reader: Option<Readers>,
    /// True if the consumer has a [suspect](is_suspect), so the request must leave the parked ones.
    pub(crate) has_suspect: bool,
}

impl Mode<'_> {
    /// The mode of an unordered request that takes every message.
    pub(crate) const PLAIN: Self =
        Self { is_ordered: false, attempt_id: None, reader: None, has_suspect: false };
}

/// The status of a receipt handle.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Handle {
    /// The handle belongs to this lease, which may have expired.
    Valid(Lease),
    /// The message has already been acknowledged, dead-lettered or deleted.
    Done,
    /// The message has a newer handle, or the group's offset has been reset.
    Stale,
}

/// Returns the time for which a lease hides its message. Only older versions use the longer logged
/// time of a renewed lease.
fn invisible_time(lease: &Lease) -> Duration {
    let logged = Duration::from_millis(lease.invisible_ms);
    if lease.holder.phase == Phase::Renewed { logged.min(RENEWED_TIME) } else { logged }
}

/// Returns true if the message may be the cause of its consumers' crashes, because
/// [`FREE_CRASHES`] of its earlier deliveries have used no retry.
pub(super) fn is_suspect(lease: &Lease) -> bool {
    lease.deliveries.saturating_sub(lease.failures) > FREE_CRASHES
}

fn is_held_suspect(lease: &Lease) -> bool {
    is_suspect(lease) && !lease.is_acknowledged && lease.holder.phase != Phase::Retry
}

impl Leases {
    /// Creates the view of a committed state. No lease has more than its invisible time left, even
    /// if the previous leader's clock was ahead of `now_ms`. The previous leader may have renewed a
    /// lease until `leader_since`.
    pub(crate) fn restore(
        state: PopState,
        now_ms: u64,
        now: Monotonic,
        leader_since: Monotonic,
    ) -> Self {
        let deadline = |(offset, lease): (u64, Lease)| {
            // Both times are rounded down, so up to 1 ms less may have elapsed.
            let elapsed_ms = now_ms.saturating_sub(lease.since_ms).saturating_sub(1);
            let at = match lease.holder.phase {
                Phase::Renewed => leader_since + invisible_time(&lease),
                _ => now + Duration::from_millis(lease.invisible_ms.saturating_sub(elapsed_ms)),
            };
            runtime::sim_assert!(
                at.since(now) <= invisible_time(&lease),
                "a restored lease outlasts its invisible time"
            );
            (offset, (!lease.is_acknowledged).then_some(at))
        };
        let (mut deadlines, mut all) = (Deadlines::default(), state.leases.iter().peekable());
        while all.peek().is_some() {
            deadlines.set(&all.by_ref().take(RESTORED_MAX).map(deadline).collect());
        }
        drop(all);
        let held = state.leases.iter().filter(|(_, lease)| is_held_suspect(lease));
        let mut held_suspects = Packed::default();
        held_suspects.edit(held.map(|(offset, _)| ([offset], Some([offset]))).collect());
        let count_max = Limits::current().pop_leases_max;
        Self { state, deadlines, held_suspects, awaited: None, count_max }
    }

    pub(crate) fn state(&self) -> &PopState {
        &self.state
    }

    /// Returns an update that changes nothing, for the caller to fill in.
    pub(crate) fn new_update(&self) -> Update {
        let attempt_id = self.state.attempt_id.clone();
        Update { next: self.state.next, attempt_id, ..Update::default() }
    }

    /// Applies an update. The invisible times of its leases begin at `now`.
    pub(crate) fn apply(&mut self, update: &Update, now: Monotonic) {
        let mut changes = BTreeMap::new();
        for (offset, lease) in &update.put {
            let deadline = now + invisible_time(lease);
            changes.insert(*offset, (!lease.is_acknowledged).then_some(deadline));
        }
        let truncated = self.deadlines.iter_from(update.next).map(|(offset, _)| offset);
        changes.extend(truncated.chain(update.remove.iter().copied()).map(|offset| (offset, None)));
        self.deadlines.set(&changes);
        self.state.apply(update);
        self.awaited = None;
        if self.held_suspects.size() > 0 || update.put.iter().any(|(_, lease)| is_suspect(lease)) {
            let row = |offset: u64| {
                let lease = self.state.leases.get(offset).filter(is_held_suspect);
                ([offset], lease.map(|_| [offset]))
            };
            self.held_suspects.edit(changes.into_keys().map(row).collect());
        }
        runtime::sim_check!(self.check_indexes());
    }

    /// Returns the number of suspects that their consumers have neither acknowledged nor returned.
    pub(super) fn held_suspect_count(&self) -> usize {
        self.held_suspects.size()
    }

    /// Returns true if the consumer with this key has an invisible suspect.
    pub(super) fn has_suspect(&self, consumer: u32, now: Monotonic) -> bool {
        self.held_suspects.rows().any(|[offset]| {
            self.state.leases.get(offset).is_some_and(|lease| lease.holder.consumer == consumer)
                && self.deadline(offset) > Some(now)
        })
    }

    /// Leaves visible suspects to the consumers that have none, each from the given time.
    pub(super) fn park(&mut self, suspects: &[(u64, Monotonic)]) {
        self.deadlines.park(suspects);
    }

    pub(super) fn has_parked(&self) -> bool {
        self.deadlines.first_parked().is_some()
    }

    /// Returns the time at which an unacknowledged message becomes visible.
    pub(super) fn deadline(&self, offset: u64) -> Option<Monotonic> {
        self.deadlines.get(offset)
    }

    /// Leaves foreign messages to their readers. In an ordered queue, that includes all later messages.
    pub(crate) fn reserve(&mut self, mode: Mode<'_>, foreign: &[(u64, Readers)]) {
        match foreign {
            [(offset, readers)] if mode.is_ordered => {
                self.awaited = (*offset == self.state.committed_offset()).then_some(*readers);
            }
            _ => self.deadlines.reserve(foreign),
        }
    }

    /// See [`Deadlines::waiting_for`].
    pub(crate) fn waiting_for(&self, reader: Readers, now: Monotonic) -> Option<u64> {
        self.deadlines.waiting_for(reader, now).filter(|_| self.awaited.is_none())
    }

    /// Returns true if the queue waits for a reader with another filter.
    pub(crate) fn is_blocked(&self, mode: Mode<'_>) -> bool {
        mode.is_ordered && self.awaited.is_some_and(|readers| readers.excludes(mode.reader))
    }

    /// Hides the leased messages at `offsets` for [`RENEWED_TIME`], without changing the state.
    pub(crate) fn renew(&mut self, offsets: &[u64], now: Monotonic) {
        self.deadlines.set(&offsets.iter().map(|at| (*at, Some(now + RENEWED_TIME))).collect());
        runtime::sim_check!(self.check_indexes());
    }

    /// Returns the leases from offset `from` onwards. An acknowledged message has no deadline.
    pub(crate) fn with_deadlines(
        &self,
        from: u64,
    ) -> impl Iterator<Item = (u64, Lease, Option<Monotonic>)> {
        let mut deadlines = self.deadlines.iter_from(from).peekable();
        self.state.leases.iter_from(from).map(move |(offset, lease)| {
            (offset, lease, deadlines.next_if(|it| it.0 == offset).map(|(_, at)| at))
        })
    }

    /// Returns the status of the handle with pop time `handle_ms` for the message at `offset`.
    pub(crate) fn check(&self, offset: u64, handle_ms: i64) -> Handle {
        match self.state.leases.get(offset) {
            Some(lease) if lease.handle_ms != handle_ms => Handle::Stale,
            Some(lease) if !lease.is_acknowledged => Handle::Valid(lease),
            _ if offset < self.state.next => Handle::Done,
            _ => Handle::Stale,
        }
    }

    /// Returns true if the request repeats the ordered pop that created the current leases.
    pub(crate) fn is_repeated(&self, mode: Mode<'_>) -> bool {
        mode.is_ordered
            && mode.attempt_id.is_some()
            && mode.attempt_id == self.state.attempt_id.as_deref()
            && !self.state.leases.is_empty()
    }

    /// Returns the time from which a request can redeliver a message. An ordered request must wait
    /// until all leases have expired.
    pub(crate) fn next_redelivery(&self, mode: Mode<'_>) -> Option<Monotonic> {
        if self.awaits_other_consumer(mode) {
            return None;
        }
        if mode.is_ordered { self.deadlines.latest() } else { self.next_unordered(mode) }
    }

    fn next_unordered(&self, mode: Mode<'_>) -> Option<Monotonic> {
        let parked = self.parked_for(mode).map(|(_, at)| at);
        self.deadlines.earliest(mode.reader).into_iter().chain(parked).min()
    }

    /// Returns the next parked suspect and its deadline, unless the request must leave it.
    fn parked_for(&self, mode: Mode<'_>) -> Option<(u64, Monotonic)> {
        self.deadlines.first_parked().filter(|_| !mode.has_suspect)
    }

    /// Returns true if an ordered queue continues with a suspect that the request must leave.
    fn awaits_other_consumer(&self, mode: Mode<'_>) -> bool {
        mode.is_ordered && mode.has_suspect && self.has_parked()
    }

    /// Returns the time before which no request can redeliver a message, except by repeating a pop.
    pub(crate) fn earliest_deadline(&self) -> Option<Monotonic> {
        self.next_unordered(Mode::PLAIN)
    }

    /// Returns true if no request of any mode can find a message in a queue that ends at `end`.
    pub(crate) fn has_nothing_to_deliver(&self, end: u64, now: Monotonic) -> bool {
        let can_be_repeated = self.state.attempt_id.is_some() && !self.state.leases.is_empty();
        self.state.next == end
            && !can_be_repeated
            && self.earliest_deadline().is_none_or(|deadline| deadline > now)
    }

    /// Returns up to `count_max` leases whose messages a request can redeliver, in offset order. For
    /// an ordered request, they include the acknowledged messages after an unacknowledged message.
    /// For an unordered request, a parked suspect precedes the other leases.
    pub(crate) fn due(
        &self,
        mode: Mode<'_>,
        now: Monotonic,
        count_max: usize,
    ) -> Vec<(u64, Lease)> {
        let leases = &self.state.leases;
        if mode.is_ordered {
            let is_due = self.is_repeated(mode)
                || !self.awaits_other_consumer(mode) && self.next_redelivery(mode) <= Some(now);
            let count = if is_due { count_max } else { 0 };
            return leases.iter().take(count).collect();
        }
        let expired = self.deadlines.expired(now, mode.reader).take(count_max);
        let mut due: Vec<_> = expired.filter_map(|at| Some((at, leases.get(at)?))).collect();
        due.sort_by_key(|(offset, _)| *offset);
        if let Some((offset, _)) = self.parked_for(mode).filter(|(_, at)| *at <= now) {
            due.splice(..0, leases.get(offset).map(|lease| (offset, lease)));
            due.truncate(count_max);
        }
        due
    }

    /// Returns how many new messages a request may lease without redelivering any.
    pub(crate) fn capacity(&self, mode: Mode<'_>) -> usize {
        match self.state.leases.size() {
            1.. if mode.is_ordered => 0,
            count => self.count_max.saturating_sub(count),
        }
    }

    /// Returns true if this view can be dropped, because it has no leases and `committed` includes
    /// all of its updates.
    pub(crate) fn is_idle(&self, committed: &PopState) -> bool {
        self.state.leases.is_empty() && self.state == *committed
    }
}

/// The simulator-only checks.
impl Leases {
    /// Returns true if this view equals `committed`, comparing at most [`CHECKED_MAX`] leases.
    pub(crate) fn matches(&self, committed: &PopState) -> bool {
        let PopState { generation, next, attempt_id, leases, .. } = &self.state;
        (*generation, *next, leases.size())
            == (committed.generation, committed.next, committed.leases.size())
            && *attempt_id == committed.attempt_id
            && leases.iter().zip(committed.leases.iter()).take(CHECKED_MAX).all(|(a, b)| a == b)
    }

    /// Checks that exactly the unacknowledged messages have deadlines.
    fn check_indexes(&self) {
        let pending = self.state.leases.iter().filter(|(_, lease)| !lease.is_acknowledged);
        let indexed = self.deadlines.iter_from(0).map(|(offset, _)| offset);
        runtime::sim_assert!(
            pending.map(|(offset, _)| offset).take(CHECKED_MAX).eq(indexed.take(CHECKED_MAX)),
            "the deadlines disagree with {:?}",
            self.state
        );
    }

    /// Checks an update that is about to be queued at `now`.
    pub(crate) fn check_update(&self, update: &Update, now: Monotonic) {
        for (offset, new) in &update.put {
            runtime::sim_assert!(
                new.failures < new.deliveries,
                "{new:?} has more failures than redeliveries"
            );
            let Some(old) = self.state.leases.get(*offset) else {
                runtime::sim_assert!(
                    *offset >= self.state.next,
                    "the acknowledged offset {offset} was leased again"
                );
                runtime::sim_assert!(
                    new.deliveries == 1 && !new.is_acknowledged,
                    "a first delivery has {new:?}"
                );
                continue;
            };
            let counted = (
                new.deliveries.checked_sub(old.deliveries),
                new.failures.checked_sub(old.failures),
            );
            runtime::sim_assert!(
                matches!(counted, (Some(0), Some(0)) | (Some(1), Some(0 | 1))),
                "the counts changed from {old:?} to {new:?}"
            );
            if new.deliveries > old.deliveries {
                runtime::sim_assert!(
                    !old.is_suspended,
                    "a delivery of offset {offset} was returned but counted"
                );
                runtime::sim_assert!(
                    self.deadlines.get(*offset).is_none_or(|at| at <= now),
                    "offset {offset} was redelivered during its invisible time"
                );
            }
        }
    }

    /// Checks the offsets and the leases of the messages that a pop delivers with `update`.
    pub(crate) fn check_delivery(
        &self,
        mode: Mode<'_>,
        delivered: &[(u64, Lease)],
        update: &Update,
        now: Monotonic,
    ) {
        let Some((last, _)) = delivered.last() else { return };
        runtime::sim_assert!(
            delivered.is_sorted_by(|a, b| a.0 < b.0),
            "a pop delivers messages out of order: {delivered:?}"
        );
        for (offset, _) in delivered {
            let new = update.put.iter().find(|(at, _)| at == offset).map(|(_, lease)| lease);
            runtime::sim_assert!(
                new.is_some_and(|it| !it.is_acknowledged && !it.is_suspended),
                "offset {offset} is delivered with the lease {new:?}"
            );
            runtime::sim_assert!(
                new.map(|it| it.handle_ms) > self.state.leases.get(*offset).map(|it| it.handle_ms),
                "an earlier receipt handle of offset {offset} remains valid"
            );
            runtime::sim_assert!(
                !update.remove.contains(offset),
                "offset {offset} is both delivered and removed"
            );
        }
        if !mode.is_ordered {
            return;
        }
        let is_repeated =
            mode.attempt_id.is_some_and(|id| self.state.attempt_id.as_deref() == Some(id));
        runtime::sim_assert!(
            is_repeated || self.deadlines.iter_from(0).all(|(_, at)| at <= now),
            "an ordered queue was popped while a consumer has a lease in it"
        );
        for (ref offset, _) in self.deadlines.iter_from(0).take_while(|(at, _)| at < last) {
            runtime::sim_assert!(
                update.remove.contains(offset) || delivered.iter().any(|(at, _)| at == offset),
                "an ordered pop skipped the unacknowledged offset {offset}"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: Mode<'_> = Mode::PLAIN;
    const ORDERED: Mode<'_> = Mode { is_ordered: true, ..PLAIN };

    fn at(ms: u64) -> Monotonic {
        Monotonic(Duration::from_millis(ms))
    }

    /// Returns leases with these invisible times. They began at monotonic time 0 and at wall-clock
    /// time 1,000.
    fn leases(invisible_ms: &[u64]) -> Leases {
        let lease = |ms: &u64| Lease { since_ms: 1_000, invisible_ms: *ms, ..Lease::default() };
        let put = (0..).zip(invisible_ms.iter().map(lease)).collect();
        let mut leases = Leases::restore(PopState::new(1, 0), 0, at(0), at(0));
        leases.apply(&Update { next: invisible_ms.len() as u64, put, ..Update::default() }, at(0));
        leases
    }

    fn due(leases: &Leases, mode: Mode<'_>, now: u64) -> Vec<u64> {
        leases.due(mode, at(now), 32).into_iter().map(|(offset, _)| offset).collect()
    }

    #[test]
    fn ordered_request_waits_for_the_last_deadline() {
        let leases = leases(&[60, 3]);
        assert_eq!((due(&leases, PLAIN, 2), due(&leases, PLAIN, 3)), (vec![], vec![1]));
        assert_eq!((due(&leases, ORDERED, 59), due(&leases, ORDERED, 60)), (vec![], vec![0, 1]));
        // An earlier time would make a waiting request spin.
        assert_eq!(leases.next_redelivery(ORDERED), Some(at(60)));
    }

    #[test]
    fn restored_deadline_is_capped_by_the_invisible_time() {
        let deadline = |now_ms| {
            Leases::restore(leases(&[60]).state, now_ms, at(500), at(0)).next_redelivery(PLAIN)
        };
        assert_eq!([0, 1_021, 9_000].map(deadline), [560, 540, 500].map(|ms| Some(at(ms))));
    }

    #[test]
    fn handle_is_valid_done_or_stale() {
        let mut leases = leases(&[5, 5]);
        leases.apply(&Update { remove: vec![1], ..leases.new_update() }, at(1));
        assert!(matches!(leases.check(0, 0), Handle::Valid(_)));
        let others = [leases.check(0, -1), leases.check(1, 0), leases.check(2, 0)];
        assert_eq!(others, [Handle::Stale, Handle::Done, Handle::Stale]);
    }

    #[test]
    fn rewinding_drops_the_later_leases() {
        let mut leases = leases(&[5, 5]);
        leases.apply(&Update { next: 1, ..Update::default() }, at(1));
        assert_eq!((due(&leases, PLAIN, 5), due(&leases, ORDERED, 5)), (vec![0], vec![0]));
    }
}

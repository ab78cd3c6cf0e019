//! The POP rules of docs/reference/delivery.md for one group in one queue.
//! This module performs no I/O.
//!
//! The model accepts a response with fewer messages than requested, because byte limits apply. A
//! deadline is a range of true time, because a request takes effect between its start and its end.

use std::collections::BTreeMap;

use super::consumer::{Change, Delivery, Pop};
use super::lease::POP_LEASES_MIN;
use crate::admin::context::{at_least, at_most};

/// The earliest and the latest true time of an event, in ms.
pub(super) type Period = (u64, u64);

/// The result of a check, with the rule that was violated.
type Verdict = Result<(), &'static str>;

/// The settings of the group and of its consumer.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Rules {
    pub(super) is_ordered: bool,
    pub(super) retries_max: u32,
    /// The retry policy's delays before the first retry and before later retries.
    pub(super) delays_ms: [u64; 2],
    /// Whether the consumer's filter selects only the even offsets.
    pub(super) is_filtered: bool,
}

#[derive(Debug, Default)]
struct Lease {
    /// The valid handle, or an empty string if the consumer has none.
    handle: String,
    deadline: Period,
    deliveries: u32,
    /// The number of retries that the message has used up.
    failures: u32,
    is_acknowledged: bool,
    is_suspended: bool,
}

/// The state of a receipt handle.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Handle {
    Valid,
    Done,
    Stale,
}

/// The expected state of the group.
#[derive(Debug, Default)]
pub(super) struct Model {
    pub(super) rules: Rules,
    /// The number of visible messages.
    pub(super) end: u64,
    /// The first offset that has not been delivered.
    next: u64,
    attempt: Option<u64>,
    leases: BTreeMap<u64, Lease>,
}

fn require(condition: bool, violation: &'static str) -> Verdict {
    if condition { Ok(()) } else { Err(violation) }
}

fn deadline((from, to): Period, invisible_ms: u64) -> Period {
    (from + at_least(invisible_ms), to + at_most(invisible_ms))
}

impl Model {
    pub(super) fn new(rules: Rules) -> Self {
        Self { rules, ..Self::default() }
    }

    pub(super) fn handle(&self, delivery: &Delivery) -> Handle {
        match self.leases.get(&delivery.offset) {
            Some(lease) if lease.handle != delivery.handle => Handle::Stale,
            Some(lease) if !lease.is_acknowledged => Handle::Valid,
            _ if delivery.offset < self.next => Handle::Done,
            _ => Handle::Stale,
        }
    }

    /// Returns the committed offset and the lag of a consumer without a filter.
    pub(super) fn progress(&self) -> (u64, i64) {
        let committed = self.leases.keys().next().copied().unwrap_or(self.next);
        (committed, (self.end - self.next) as i64 + self.leases.len() as i64)
    }

    /// Returns the least and the greatest number of invisible unordered messages during a period.
    pub(super) fn invisible(&self, (from, to): Period) -> (u64, u64) {
        let deadlines = || self.leases.values().map(|it| it.deadline);
        let least = deadlines().filter(|it| it.0 > to).count();
        (least as u64, deadlines().filter(|it| it.1 >= from).count() as u64)
    }

    /// Applies an acknowledgement with a valid handle.
    pub(super) fn acknowledge(&mut self, offset: u64) {
        let is_head = self.leases.keys().next() == Some(&offset);
        match self.leases.get_mut(&offset) {
            Some(lease) if self.rules.is_ordered && !is_head => lease.is_acknowledged = true,
            _ => self.remove(offset),
        }
    }

    /// Ends a lease, which makes the acknowledgements that follow the oldest lease final.
    pub(super) fn remove(&mut self, offset: u64) {
        self.leases.remove(&offset);
        while let Some(first) = self.leases.first_entry().filter(|it| it.get().is_acknowledged) {
            first.remove();
        }
    }

    /// Applies a successful change of the invisible time. `changed` has the returned handle.
    pub(super) fn change(&mut self, changed: &Delivery, change: Change, period: Period) {
        let lease = self.leases.entry(changed.offset).or_default();
        lease.handle.clone_from(&changed.handle);
        (lease.deadline, lease.is_suspended) =
            (deadline(period, change.invisible_ms), change.suspends);
    }

    /// Moves the group to `next` and drops its leases.
    pub(super) fn reset(&mut self, next: u64) {
        *self = Self { end: self.end, next, ..Self::new(self.rules) };
    }

    /// Returns true if a pop that ended at `now_ms` may have created a dead letter.
    pub(super) fn may_have_dead_letter(&self, now_ms: u64) -> bool {
        self.leases.values().any(|it| self.is_exhausted(it) && it.deadline.0 <= now_ms)
    }

    fn is_exhausted(&self, lease: &Lease) -> bool {
        !lease.is_suspended && lease.failures >= self.rules.retries_max
    }

    /// Returns the offsets to redeliver, given which deadlines have passed.
    fn due(&self, is_repeated: bool, has_passed: impl Fn(Period) -> bool) -> Vec<u64> {
        let is_due = |it: &Lease| is_repeated || it.is_acknowledged || has_passed(it.deadline);
        if self.rules.is_ordered && !self.leases.values().all(is_due) {
            return Vec::new();
        }
        self.leases.iter().filter(|(_, it)| is_due(it)).map(|(offset, _)| *offset).collect()
    }

    /// Checks and applies a pop that moved the offsets `dead` to the dead-letter topic. `popped` is
    /// `None` if the pop then failed.
    pub(super) fn pop(
        &mut self,
        (pop, period): (Pop, Period),
        popped: Option<&[Delivery]>,
        dead: &[u64],
    ) -> Verdict {
        let is_ordered = self.rules.is_ordered;
        let is_repeated = is_ordered && pop.attempt.is_some() && pop.attempt == self.attempt;
        let allowed = self.due(is_repeated, |deadline| deadline.0 <= period.1);
        let required = self.due(is_repeated, |deadline| deadline.1 <= period.0);
        let head = self.leases.keys().next().copied();
        let uses_retry = |offset| !is_repeated && (!is_ordered || head == Some(offset));
        for offset in dead {
            let is_exhausted = self.leases.get(offset).is_some_and(|it| self.is_exhausted(it));
            require(is_exhausted && uses_retry(*offset), "a dead letter had deliveries left")?;
            require(allowed.contains(offset), "an invisible message became a dead letter")?;
            self.remove(*offset);
        }
        let Some(popped) = popped else { return Ok(()) };
        require(popped.len() <= pop.count, "the pop returned too many messages")?;
        // A dead letter counts towards the number of expired leases that a pop examines.
        if dead.is_empty() && popped.last().is_none_or(|it| it.offset >= self.next) {
            let is_popped = |offset: &u64| popped.iter().any(|it| it.offset == *offset);
            require(required.iter().all(is_popped), "a visible message was not redelivered")?;
        }
        let Some(last) = popped.last() else { return self.check_no_new_message() };
        let is_prefix = self.leases.keys().zip(popped).all(|(offset, it)| *offset == it.offset);
        require(!is_ordered || is_prefix, "an ordered pop skipped a message of its last batch")?;
        for delivery in popped {
            if let Some(lease) = self.leases.get_mut(&delivery.offset) {
                require(allowed.contains(&delivery.offset), "a message was redelivered early")?;
                let is_counted = !std::mem::take(&mut lease.is_suspended) && !is_repeated;
                lease.deliveries += u32::from(is_counted);
                lease.failures += u32::from(is_counted && uses_retry(delivery.offset));
            } else {
                self.skip_filtered();
                require(delivery.offset == self.next, "a message was skipped or was done")?;
                self.next += 1;
            }
            self.lease(delivery, pop, period)?;
        }
        // The rest of an ordered batch follows as soon as the returned part is acknowledged.
        for (_, lease) in self.leases.range_mut(last.offset + 1..).filter(|_| is_ordered) {
            (lease.handle, lease.deadline, lease.is_acknowledged) = (String::new(), period, false);
        }
        self.attempt = pop.attempt;
        Ok(())
    }

    /// Checks the counts of a delivery, and starts its lease.
    fn lease(&mut self, delivery: &Delivery, pop: Pop, period: Period) -> Verdict {
        let Rules { retries_max, delays_ms, .. } = self.rules;
        let first = Lease { deliveries: 1, ..Lease::default() };
        let lease = self.leases.entry(delivery.offset).or_insert(first);
        require(delivery.body == delivery.offset.to_string(), "a message has the wrong body")?;
        require(lease.failures <= retries_max, "a message exceeded its retry limit")?;
        require(delivery.retries + 1 == lease.deliveries, "a delivery count is wrong")?;
        require(delivery.handle != lease.handle, "a redelivery kept its handle")?;
        let has_retry = lease.failures < retries_max;
        let delay_ms = if has_retry { delays_ms[lease.failures.min(1) as usize] } else { 0 };
        lease.deadline = deadline(period, pop.invisible_ms.max(delay_ms));
        (lease.handle, lease.is_acknowledged) = (delivery.handle.clone(), false);
        Ok(())
    }

    /// Checks an empty response. A pop may end after a message that its filter rejects.
    fn check_no_new_message(&mut self) -> Verdict {
        let capacity = if self.rules.is_ordered { 1 } else { POP_LEASES_MIN };
        let is_idle = self.leases.len() >= capacity || self.next == self.end;
        require(is_idle || self.skip_filtered(), "a new message was not delivered")
    }

    /// Skips the next message if the filter rejects it, and returns true in that case.
    fn skip_filtered(&mut self) -> bool {
        let is_rejected = self.rules.is_filtered && self.next % 2 == 1;
        self.next += u64::from(is_rejected);
        is_rejected
    }
}

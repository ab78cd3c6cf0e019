//! Tracks the ranges of the log that the device fails to read, until their read errors are
//! considered permanent.
//!
//! A read error can be temporary, whereas a consumer never returns to a message that it has
//! skipped. Readers of such a range therefore receive the error for [`GRACE_PERIOD`] first.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use runtime::Monotonic;

/// How long reads of a range must keep failing before the range is quarantined.
const GRACE_PERIOD: Duration = Duration::from_secs(120);
/// Failures that are further apart than this are considered unrelated. The grace period is longer,
/// so it always spans at least three failures.
const FORGET_AFTER: Duration = Duration::from_secs(90);

/// The unreadable ranges that are neither repaired nor quarantined, keyed by start offset.
#[derive(Default)]
pub(super) struct UnreadableRanges(BTreeMap<u64, Failures>);

struct Failures {
    /// The lowest offset at which a readable record was found after the range.
    to: u64,
    first: Monotonic,
    last: Monotonic,
}

impl UnreadableRanges {
    /// Returns the start of the range that contains `offset`, which is a record boundary.
    pub(super) fn start_of(&self, offset: u64) -> Option<u64> {
        let (from, failures) = self.0.range(..=offset).next_back()?;
        (offset < failures.to).then_some(*from)
    }

    /// Records a failure to read `range`. If the error is now considered permanent, returns the end
    /// of the part that was unreadable every time.
    pub(super) fn note_failure(&mut self, range: Range<u64>, now: Monotonic) -> Option<u64> {
        self.0.retain(|_, failures| now.since(failures.last) <= FORGET_AFTER);
        let new = Failures { to: range.end, first: now, last: now };
        let failures = self.0.entry(range.start).or_insert(new);
        failures.to = failures.to.min(range.end);
        failures.last = now;
        (now.since(failures.first) >= GRACE_PERIOD).then_some(failures.to)
    }

    /// Removes the range that starts at `from`, if there is one.
    pub(super) fn remove(&mut self, from: u64) {
        self.0.remove(&from);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeated_failures_over_the_grace_period_are_permanent() {
        let verdicts = |failures: &[(u64, u64)]| {
            let mut ranges = UnreadableRanges::default();
            let note = |&(second, to): &(u64, u64)| {
                ranges.note_failure(10..to, Monotonic::default() + Duration::from_secs(second))
            };
            failures.iter().map(note).collect::<Vec<_>>()
        };
        assert_eq!(
            verdicts(&[(0, 30), (60, 20), (119, 30), (120, 30)]),
            [None, None, None, Some(20)]
        );
        assert_eq!(verdicts(&[(0, 20), (1, 20), (120, 20)]), [None, None, None]);
    }
}

//! Tracks a queue's in-flight messages and the offset that is safe to commit. Performs no I/O.
//!
//! *Invariant:* the committable offset ([`Progress::ceiling`]) never passes an unfinished message,
//! and it decreases only through [`Progress::restart`] or [`Progress::move_to`].

use std::collections::BTreeMap;

use message::QueueOffset;

/// One consumer's pull position and in-flight messages in one queue.
#[derive(Clone, Debug)]
pub struct Progress {
    /// The next offset to pull. All lower offsets were either pulled or skipped by the broker.
    next: u64,
    /// Messages that were pulled but are not finished, keyed by queue offset.
    in_flight: BTreeMap<u64, InFlight>,
    bytes: usize,
    /// Incremented on every position change, so that finishing an invalidated message has no
    /// effect.
    epoch: u64,
}

#[derive(Clone, Copy, Debug)]
struct InFlight {
    bytes: usize,
    epoch: u64,
}

/// A handle for an in-flight message. Pass it to [`Progress::finish`] when the message is
/// processed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Taken {
    epoch: u64,
    offset: u64,
}

impl Progress {
    /// Creates a progress that starts pulling at `from`, with no messages in flight.
    pub fn new(from: QueueOffset) -> Self {
        Self { next: from.0, in_flight: BTreeMap::new(), bytes: 0, epoch: 0 }
    }

    /// Creates a progress that starts at `from` in the given epoch. Handles from earlier epochs are
    /// ignored.
    pub fn in_epoch(from: QueueOffset, epoch: u64) -> Self {
        Self { epoch, ..Self::new(from) }
    }

    /// Returns the next offset to pull.
    pub fn next(&self) -> QueueOffset {
        QueueOffset(self.next)
    }

    /// Returns the epoch, which increases on every position change. The result of a pull issued in
    /// an earlier epoch must be discarded.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Returns the number of in-flight messages.
    pub fn count(&self) -> usize {
        self.in_flight.len()
    }

    /// Returns the total size of the in-flight messages, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the distance between the oldest in-flight offset and the next offset to pull.
    pub fn span(&self) -> u64 {
        self.next - self.ceiling().0
    }

    /// Marks a message as in flight. Returns `None` if `offset` is below the pull position, so that
    /// a broker that returns old messages cannot cause duplicates.
    pub fn take(&mut self, offset: QueueOffset, bytes: usize) -> Option<Taken> {
        if offset.0 < self.next {
            return None;
        }
        self.next = offset.0 + 1;
        self.in_flight.insert(offset.0, InFlight { bytes, epoch: self.epoch });
        self.bytes += bytes;
        Some(Taken { epoch: self.epoch, offset: offset.0 })
    }

    /// Advances the pull position to `next_begin`. Has no effect if the position is already higher.
    pub fn scanned(&mut self, next_begin: QueueOffset) {
        self.next = self.next.max(next_begin.0);
    }

    /// Marks a message as processed. Returns false if it was already finished or was invalidated by
    /// a position change.
    pub fn finish(&mut self, taken: Taken) -> bool {
        if !self.holds(taken) {
            return false;
        }
        let done = self.in_flight.remove(&taken.offset);
        self.bytes -= done.map_or(0, |done| done.bytes);
        true
    }

    /// Returns true if the message is still in flight, meaning neither finished nor invalidated.
    pub fn holds(&self, taken: Taken) -> bool {
        self.in_flight.get(&taken.offset).is_some_and(|held| held.epoch == taken.epoch)
    }

    /// Returns the offset that is safe to commit: the oldest in-flight offset, or the pull position
    /// if nothing is in flight.
    pub fn ceiling(&self) -> QueueOffset {
        QueueOffset(self.in_flight.keys().next().copied().unwrap_or(self.next))
    }

    /// Moves the pull position to `from` after the broker reported an out-of-range offset.
    ///
    /// In-flight messages at or above `from` are invalidated, because they will be pulled again.
    /// Messages below `from` stay in flight.
    pub fn restart(&mut self, from: QueueOffset) {
        let forgotten = self.in_flight.split_off(&from.0);
        self.bytes -= forgotten.values().map(|held| held.bytes).sum::<usize>();
        self.next = from.0;
        self.epoch += 1;
    }

    /// Moves the position to `to` for a seek or an offset reset. All in-flight messages are
    /// invalidated, which lets an operator skip a message that always fails.
    pub fn move_to(&mut self, to: QueueOffset) {
        *self = Self::in_epoch(to, self.epoch + 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn progress_with(offsets: &[u64]) -> (Progress, Vec<Taken>) {
        let mut progress = Progress::new(QueueOffset(offsets[0]));
        let taken = offsets.iter().map(|at| progress.take(QueueOffset(*at), 10).unwrap()).collect();
        (progress, taken)
    }

    #[test]
    fn ceiling_is_the_oldest_in_flight_offset() {
        let (mut progress, taken) = progress_with(&[5, 6, 9]);
        progress.scanned(QueueOffset(12));
        assert_eq!(progress.ceiling(), QueueOffset(5));
        assert!(progress.finish(taken[2]));
        assert!(progress.finish(taken[1]));
        assert_eq!(
            (progress.ceiling(), progress.count(), progress.bytes()),
            (QueueOffset(5), 1, 10)
        );
        assert!(progress.finish(taken[0]));
        assert_eq!((progress.ceiling(), progress.bytes()), (QueueOffset(12), 0));
    }

    #[test]
    fn a_message_finishes_once() {
        let (mut progress, taken) = progress_with(&[0, 1]);
        assert!(progress.finish(taken[0]));
        assert!(!progress.finish(taken[0]));
        assert_eq!(progress.bytes(), 10);
    }

    #[test]
    fn offsets_below_the_pull_position_are_rejected() {
        let (mut progress, _) = progress_with(&[3, 4]);
        assert_eq!(progress.take(QueueOffset(4), 10), None);
        progress.scanned(QueueOffset(2));
        assert_eq!(progress.next(), QueueOffset(5));
    }

    #[test]
    fn finishing_an_invalidated_message_has_no_effect() {
        let (mut progress, taken) = progress_with(&[3, 4]);
        progress.restart(QueueOffset(3));
        assert!(!progress.holds(taken[0]));
        let again = progress.take(QueueOffset(3), 10).unwrap();
        assert!(!progress.finish(taken[0]));
        assert_eq!((progress.ceiling(), progress.bytes()), (QueueOffset(3), 10));
        assert!(progress.finish(again));
        assert_eq!(progress.ceiling(), QueueOffset(4));
    }

    #[test]
    fn restart_keeps_lower_offsets_in_flight() {
        let (mut progress, taken) = progress_with(&[3, 4, 5]);
        progress.restart(QueueOffset(5));
        assert_eq!((progress.ceiling(), progress.count()), (QueueOffset(3), 2));
        assert!(progress.finish(taken[0]) && progress.finish(taken[1]));
        assert!(!progress.finish(taken[2]));
        assert_eq!((progress.ceiling(), progress.bytes()), (QueueOffset(5), 0));
        let (mut expired, old) = progress_with(&[3]);
        expired.restart(QueueOffset(90));
        assert_eq!((expired.ceiling(), expired.next()), (QueueOffset(3), QueueOffset(90)));
        assert!(expired.finish(old[0]));
        assert_eq!(expired.ceiling(), QueueOffset(90));
    }

    #[test]
    fn offset_reset_skips_in_flight_messages() {
        let (mut progress, taken) = progress_with(&[3, 4]);
        let old_epoch = progress.epoch();
        progress.move_to(QueueOffset(90));
        assert_ne!(progress.epoch(), old_epoch);
        assert_eq!((progress.ceiling(), progress.count()), (QueueOffset(90), 0));
        assert!(!progress.finish(taken[0]));
        progress.move_to(QueueOffset(3));
        assert!(progress.take(QueueOffset(3), 10).is_some());
        assert!(!progress.holds(taken[0]));
        assert_eq!((progress.ceiling(), progress.bytes()), (QueueOffset(3), 10));
    }

    #[test]
    fn the_span_counts_from_the_oldest_in_flight_to_the_next_pull() {
        let (mut progress, taken) = progress_with(&[10, 11]);
        progress.scanned(QueueOffset(2_000));
        assert_eq!(progress.span(), 1_990);
        progress.finish(taken[0]);
        assert_eq!(progress.span(), 1_989);
        progress.finish(taken[1]);
        assert_eq!(progress.span(), 0);
    }
}

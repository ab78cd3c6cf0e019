//! The messages that recent offset resets have skipped, in each replica's memory.
//!
//! The replicated state has only the position of a group's latest reset. For an earlier reset than
//! this replica remembers, it is therefore unknown which messages were skipped.

use std::collections::VecDeque;
use std::ops::Range;

use state::{Fences, GroupOffset, Offsets, QueueKey, Scope, queue_key};

/// The maximum number of remembered ranges. At the limit, the older half is forgotten.
const RANGES_MAX: usize = 4_096;

/// The effect of resets on one message.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Skip {
    /// A reset at this time has moved the group's offset past the message.
    At {
        time_ms: u64,
        /// The generation of the POP state that the reset has dropped.
        pop_generation: Option<u64>,
    },
    /// A forgotten reset has followed the message.
    Possible,
}

struct SkippedRange {
    key: QueueKey,
    offsets: Range<u64>,
    time_ms: u64,
    pop_generation: Option<u64>,
}

#[derive(Default)]
pub(crate) struct Resets {
    ranges: VecDeque<SkippedRange>,
    /// The positions of the resets that `ranges` may lack.
    forgotten: Fences,
}

impl Resets {
    /// Starts with a state whose resets this replica has not applied.
    pub(crate) fn after(offsets: &Offsets) -> Self {
        Self { ranges: VecDeque::new(), forgotten: offsets.fences.clone() }
    }

    /// Records a reset. `before` is the state to which it applies.
    pub(crate) fn record(&mut self, before: &Offsets, reset: &GroupOffset, time_ms: u64) {
        let GroupOffset { topic, group, queue, offset } = reset;
        let key = queue_key(topic, group, *queue);
        let from = before.get(topic, group, *queue).unwrap_or(0).max(0) as u64;
        let to = (*offset).max(0) as u64;
        if to < from {
            for range in self.ranges.iter_mut().filter(|range| range.key == key) {
                range.offsets.end = range.offsets.end.min(to);
            }
        }
        if to <= from {
            return;
        }
        if self.ranges.len() >= RANGES_MAX {
            self.ranges.drain(..RANGES_MAX / 2);
            self.forgotten = before.fences.clone();
        }
        let pop_generation =
            before.pop_state(topic, group, *queue as u32).map(|pop| pop.generation);
        self.ranges.push_back(SkippedRange { key, offsets: from..to, time_ms, pop_generation });
    }

    /// Forgets the resets of deleted offsets.
    pub(crate) fn delete(&mut self, scope: Scope<'_>) {
        self.ranges.retain(|range| !scope.contains(&range.key.0));
    }

    /// Returns the effect on the message that has this queue offset and log offset.
    pub(crate) fn skip_of(&self, key: &QueueKey, offset: u64, position: u64) -> Option<Skip> {
        let contains = |range: &&SkippedRange| range.offsets.contains(&offset) && range.key == *key;
        if let Some(range) = self.ranges.iter().rfind(contains) {
            return Some(Skip::At { time_ms: range.time_ms, pop_generation: range.pop_generation });
        }
        (self.forgotten.reset_position(&key.0) > Some(position)).then_some(Skip::Possible)
    }
}

#[cfg(test)]
mod tests {
    use state::{Change, Record, State};

    use super::*;

    fn reset(resets: &mut Resets, state: &mut State, offset: i64, position: u64) {
        let target = GroupOffset::new("T", "g", 0, offset);
        resets.record(&state.offsets, &target, position);
        state.apply(&Record::new(&Change::Reset(target), position, position));
    }

    #[test]
    fn a_message_is_skipped_until_a_reset_returns_to_it() {
        let (mut resets, mut state) = (Resets::default(), State::default());
        let key = queue_key("T", "g", 0);
        state.apply(&Record::new(&Change::Commit(GroupOffset::new("T", "g", 0, 2)), 10, 10));
        reset(&mut resets, &mut state, 5, 100);
        let skipped = |resets: &Resets| {
            Vec::from_iter((0..9).filter(|offset| resets.skip_of(&key, *offset, 1).is_some()))
        };
        assert_eq!(skipped(&resets), [2, 3, 4]);
        reset(&mut resets, &mut state, 3, 200);
        assert_eq!(skipped(&resets), [2]);
        resets.delete(Scope::Group("g"));
        assert!(skipped(&resets).is_empty());

        let restarted = Resets::after(&state.offsets);
        assert_eq!(restarted.skip_of(&key, 0, 150), Some(Skip::Possible));
        assert_eq!(restarted.skip_of(&key, 0, 250), None);
    }
}

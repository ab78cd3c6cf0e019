//! The few log offsets and store times of a queue that retention and monitoring read repeatedly.
//!
//! Each value is stored with its queue offset, and a visible offset never gets another message. A
//! value therefore needs no update when the queue's minimum offset or a consumer advances.

/// The number of recently requested store times that a queue keeps.
const RECENT_MAX: usize = 16;

/// The position and the store time of a message, from its verified record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MessageTime {
    pub(crate) offset: u64,
    pub(crate) physical: u64,
    pub(crate) stored_ms: u64,
}

/// The cached values of one queue.
#[derive(Default)]
pub(crate) struct Summary {
    pub(super) newest: Option<MessageTime>,
    /// The least recently used time comes first.
    recent: Vec<MessageTime>,
    /// The queue offset and the log offset of the message that was last found to be the first.
    pub(crate) first: Option<(u64, u64)>,
    /// The queue offset of the last deleted entry, and its log offset unless it is a filler.
    pub(crate) last_deleted: Option<(u64, Option<u64>)>,
}

impl Summary {
    /// Records a dispatched message. `is_first` means that the queue was empty.
    pub(super) fn record_newest(&mut self, message: MessageTime, is_first: bool) {
        self.newest = Some(message);
        if is_first {
            self.first = Some((message.offset, message.physical));
            self.record_time(message);
        }
    }

    /// Makes `message` the most recently used time.
    pub(crate) fn record_time(&mut self, message: MessageTime) {
        self.recent.retain(|known| known.offset != message.offset);
        if self.recent.len() == RECENT_MAX {
            self.recent.remove(0);
        }
        // An idle queue needs only one element.
        self.recent.reserve_exact(1);
        self.recent.push(message);
    }

    /// Returns the time of the message at `offset`, if it is cached.
    pub(crate) fn time(&mut self, offset: u64) -> Option<MessageTime> {
        let found = *self.newest.iter().chain(&self.recent).find(|known| known.offset == offset)?;
        self.record_time(found);
        Some(found)
    }

    /// Returns the log offset of the first message, if it is cached for the minimum offset `min`.
    pub(crate) fn first_physical(&self, min: u64) -> Option<u64> {
        self.first.filter(|(offset, _)| *offset == min).map(|(_, physical)| physical)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advancing_consumer_does_not_evict_the_time_of_a_stalled_consumer() {
        let message = |offset: u64| MessageTime { offset, physical: 7, stored_ms: 1_000 + offset };
        let mut summary = Summary::default();
        summary.record_newest(message(0), true);
        for offset in 1..100 {
            summary.record_newest(message(offset), false);
            assert_eq!(summary.time(offset), Some(message(offset)));
            assert_eq!(summary.time(0), Some(message(0)));
        }
        assert_eq!(summary.time(1), None);
        assert_eq!(summary.recent.len(), RECENT_MAX);
    }
}

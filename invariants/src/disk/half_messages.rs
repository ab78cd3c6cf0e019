//! Finds the half messages in a raw log, and their commits and rollbacks.

use std::collections::BTreeMap;

use super::log::{LogScan, Record};

/// The internal topic that stores half messages.
pub const HALF: &str = "RMQ_SYS_TRANS_HALF_TOPIC";
/// The internal topic of op records, which mark half messages as resolved.
pub const OP: &str = "RMQ_SYS_TRANS_OP_HALF_TOPIC";
/// The internal topic of half messages that were discarded after too many transaction checks.
const ASIDE: &str = "TRANS_CHECK_MAX_TIME_TOPIC";

/// The half messages of a log, and the records that resolve them.
#[derive(Debug, Default)]
pub struct Halves<'a> {
    /// The half messages, by their queue offset.
    pub halves: BTreeMap<u64, &'a Record>,
    /// The committed messages in log order, each with the log offset of its half message.
    pub committed: Vec<(u64, &'a Record)>,
    /// The op records that resolve each half message, by the half message's queue offset.
    pub ops: BTreeMap<u64, Vec<&'a Record>>,
    /// The records that store discarded half messages.
    pub aside: Vec<&'a Record>,
}

impl<'a> Halves<'a> {
    /// Collects the transaction records of `log`, skipping corrupt records.
    pub fn of(log: &'a LogScan) -> Self {
        let mut all = Self::default();
        for record in log.records.iter().filter(|record| record.is_sound()) {
            all.committed.extend(record.commits.map(|half| (half, record)));
            match record.topic.as_str() {
                HALF => {
                    all.halves.insert(record.queue_offset, record);
                }
                OP => {
                    for half in resolved_by(record) {
                        all.ops.entry(half).or_default().push(record);
                    }
                }
                ASIDE => all.aside.push(record),
                _ => {}
            }
        }
        all
    }

    /// Returns the pending half messages, which have neither an op record nor a committed message.
    pub fn undecided(&self) -> impl Iterator<Item = &'a Record> {
        let is_open = |(queue_offset, half): &(&u64, &&Record)| {
            let is_committed = self.committed.iter().any(|(of, _)| *of == half.address);
            !self.ops.contains_key(queue_offset) && !is_committed
        };
        self.halves.iter().filter(is_open).map(|(_, half)| *half)
    }
}

/// Returns the half message queue offsets in the comma-separated body of an op record.
pub(crate) fn resolved_by(record: &Record) -> Vec<u64> {
    let text = std::str::from_utf8(record.body()).unwrap_or_default();
    text.split(',').filter_map(|number| number.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::half_log::HalfLog;

    #[test]
    fn later_records_determine_the_state_of_each_half_message() {
        let mut log = HalfLog::default();
        let [first, second, third] = [0, 1, 2].map(|op| log.half(op, 1_000));
        log.commit(first, 2_000);
        log.op(second, 2_000);
        let disk = log.disk();
        let halves = Halves::of(&disk.log);
        assert_eq!(halves.halves.len(), 3);
        assert_eq!(halves.committed.len(), 1);
        let open: Vec<u64> = halves.undecided().map(|half| half.address).collect();
        assert_eq!(open, [third.address]);
        log.aside(third, 3_000);
        log.op(third, 3_000);
        let disk = log.disk();
        let halves = Halves::of(&disk.log);
        assert_eq!((halves.undecided().count(), halves.aside.len()), (0, 1));
    }
}

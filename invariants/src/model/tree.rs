//! Every record that any replica of one broker name has written, decoded from the disk writes.
//!
//! Each record has a parent: the record before it on the replica that wrote it first. A truncation
//! makes the next record a sibling of the first truncated record, so the records form a tree.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

use crate::disk::{LogScan, Record};

/// A record, and when it reached each replica.
#[derive(Debug)]
pub(crate) struct Written {
    /// The index in the tree, which is ordered by the time of the first write.
    pub(crate) index: usize,
    pub(crate) parent: Option<usize>,
    pub(crate) record: Record,
    /// The copy on each replica. The first is on the leader that created the record.
    pub(crate) copies: Vec<StoredCopy>,
}

/// When one replica wrote and fsynced a record, in ms of true time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StoredCopy {
    /// The replica's index in its broker's configuration.
    pub(crate) replica: usize,
    pub(crate) written_ms: u64,
    /// `u64::MAX` if no fsync has covered the record.
    pub(crate) flushed_ms: u64,
}

impl Written {
    /// Returns the true time of the first write, in ms.
    pub(crate) fn at_ms(&self) -> u64 {
        self.copies[0].written_ms
    }

    pub(crate) fn copy_on(&self, replica: usize) -> Option<&StoredCopy> {
        self.copies.iter().find(|copy| copy.replica == replica)
    }
}

/// The records of one broker name.
#[derive(Debug, Default)]
pub(crate) struct LogTree {
    pub(crate) records: Vec<Written>,
    by_address: BTreeMap<u64, Vec<usize>>,
    /// The record that precedes a log offset, by offset and replica.
    before: BTreeMap<(u64, usize), usize>,
    /// The copies that no fsync has covered, as indexes of the record and of its copy.
    unflushed: Vec<(usize, usize)>,
    /// The log offset and the bytes after the last complete record of each replica's latest write.
    remainders: BTreeMap<usize, (u64, Bytes)>,
}

impl LogTree {
    /// Adds the valid records at the start of `bytes`, which `replica` wrote at log offset `address`.
    pub(crate) fn write(&mut self, at_ms: u64, replica: usize, address: u64, bytes: &Bytes) {
        let LogScan { records, blanks, .. } = self.decode(replica, address, bytes.clone());
        for record in records.into_iter().filter(Record::is_sound) {
            self.add(at_ms, replica, record);
        }
        for blank in blanks {
            let last = self.record_before(blank.address, replica);
            self.before.extend(last.map(|it| ((blank.address + blank.stated, replica), it)));
        }
    }

    /// Decodes a write, which can continue a record. The buffer pool writes each buffer separately.
    fn decode(&mut self, replica: usize, mut address: u64, mut bytes: Bytes) -> LogScan {
        let mut scan = LogScan::of_write(address, &bytes);
        if let Some((start, head)) = self.remainders.remove(&replica)
            && start + head.len() as u64 == address
            && scan.records.is_empty()
            && scan.blanks.is_empty()
        {
            address = start;
            bytes = [head, bytes].concat().into();
            scan = LogScan::of_write(address, &bytes);
        }
        let end = scan.records.last().map_or(address, |record| record.span().end);
        let rest = bytes.slice((end - address) as usize..);
        // Recovery writes zeros, but no record has the length 0.
        if !rest.is_empty() && !rest.starts_with(&[0; 4]) && scan.blanks.is_empty() {
            self.remainders.insert(replica, (end, rest));
        }
        scan
    }

    fn add(&mut self, written_ms: u64, replica: usize, record: Record) {
        let end = record.span().end;
        let parent = self.record_before(record.address, replica);
        // Two leaders can create equal records after different parents, but only at the same time.
        let known = self.equal_to(&record).min_by_key(|it| it.parent != parent);
        let known = known.filter(|it| it.parent == parent || it.at_ms() + 1 < written_ms);
        let index = known.map(|it| it.index).unwrap_or_else(|| {
            let index = self.records.len();
            self.by_address.entry(record.address).or_default().push(index);
            self.records.push(Written { index, parent, record, copies: Vec::new() });
            index
        });
        self.before.insert((end, replica), index);
        let written = &mut self.records[index];
        if written.copy_on(replica).is_none() {
            self.unflushed.push((index, written.copies.len()));
            written.copies.push(StoredCopy { replica, written_ms, flushed_ms: u64::MAX });
        }
    }

    /// Returns the record before `address`. A replica whose log starts there continues the log
    /// of another replica.
    fn record_before(&self, address: u64, replica: usize) -> Option<usize> {
        let of_others = || self.before.range((address, 0)..(address + 1, 0)).map(|it| it.1).max();
        self.before.get(&(address, replica)).or_else(of_others).copied()
    }

    /// Marks the records in `range` as durable if they were written before this fsync began.
    pub(crate) fn flush(
        &mut self,
        (started_ms, at_ms): (u64, u64),
        replica: usize,
        range: &Range<u64>,
    ) {
        self.unflushed.retain(|(index, copy)| {
            let Written { record, copies, .. } = &mut self.records[*index];
            let copy = &mut copies[*copy];
            let is_covered = copy.replica == replica
                && copy.written_ms <= started_ms
                && range.contains(&(record.span().end - 1));
            if is_covered {
                copy.flushed_ms = at_ms;
            }
            !is_covered
        });
    }

    /// Returns the record that has the log offset and the bytes of `record`.
    pub(crate) fn find(&self, record: &Record) -> Option<&Written> {
        self.equal_to(record).max_by_key(|it| it.copies.len())
    }

    /// Returns the records with the log offset and the bytes of `record`. Two leaders can each write one.
    pub(super) fn equal_to<'a>(&'a self, record: &Record) -> impl Iterator<Item = &'a Written> {
        self.at(record.address).filter(|it| it.record.bytes == record.bytes)
    }

    /// Returns the records that any replica has written at the log offset `address`.
    pub(super) fn at(&self, address: u64) -> impl Iterator<Item = &Written> {
        self.by_address.get(&address).into_iter().flatten().map(|index| &self.records[*index])
    }

    /// Returns the log's end before `written`. It precedes the record if the record began a new segment.
    pub(super) fn start_of(&self, written: &Written) -> u64 {
        let parent = written.parent.map(|index| &self.records[index].record);
        parent.map_or(written.record.address, |parent| parent.span().end)
    }

    /// Returns `last` and its ancestors in log order.
    pub(crate) fn path_to(&self, last: Option<usize>) -> Vec<&Written> {
        let indexes = std::iter::successors(last, |index| self.records[*index].parent);
        let mut path: Vec<&Written> = indexes.map(|index| &self.records[index]).collect();
        path.reverse();
        path
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::Identity;
    use crate::testing::record;

    #[test]
    fn a_record_can_span_two_writes() {
        let bytes = Bytes::from(record(Identity::new(1, 0, 0), 0, 0));
        for split in 1..bytes.len() {
            let mut tree = LogTree::default();
            tree.write(1, 0, 0, &bytes.slice(..split));
            tree.write(2, 0, split as u64, &bytes.slice(split..));
            assert_eq!(Vec::from_iter(tree.records.iter().map(Written::at_ms)), [2], "{split}");
        }
    }
}

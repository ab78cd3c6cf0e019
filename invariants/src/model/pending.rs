//! Derives the delayed messages and the half messages that a broker must still deliver or resolve.
//!
//! The master of a pair acts alone, so its release takes effect even if a failover truncates it. The
//! deliveries and rollbacks that permitted the release then remain in effect too. They do not bind a
//! successor that never received them, which must keep the message until it has resolved it again.

use super::log::Log;
use crate::disk::{Delayed, Halves, LogScan, Record};
use crate::ledger::{Fault, Release};

impl Log<'_> {
    /// Returns the messages that are pending at the end of the run.
    pub(crate) fn pending(&self) -> Vec<&Record> {
        let mut pending = pending_in(&self.complete.log);
        for release in &self.releases {
            let written = &self.tree.records[release.index];
            if pending.is_empty() || self.truncation_of(written).is_none() {
                continue;
            }
            let path = self.tree.path_to(Some(release.index));
            let mut at_release = self.complete.log.clone();
            at_release.records = path.iter().map(|earlier| earlier.record.clone()).collect();
            let pending_at_release = pending_in(&at_release);
            let is_released = |record: &Record| {
                let is_same = |other: &Record| other.bytes == record.bytes;
                record.address < release.to
                    && at_release.records.iter().any(is_same)
                    && !pending_at_release.iter().copied().any(is_same)
                    && !self.has_successor_deleted(release, record)
            };
            pending.retain(|record| !is_released(record));
        }
        pending
    }

    /// Returns true if a replica without `release` became the master, and then deleted `record`.
    fn has_successor_deleted(&self, release: &Release, record: &Record) -> bool {
        let written = &self.tree.records[release.index];
        let deletes_record = |fault: &Fault| match fault {
            Fault::Deleted(segment) => (segment.base..segment.end).contains(&record.address),
            _ => false,
        };
        self.broker.copies.iter().enumerate().any(|(index, replica)| {
            let mut as_master = self.ledger.of(&replica.node).skip_while(|entry| {
                entry.at_ms < release.at_ms || !matches!(entry.fault, Fault::Leads { .. })
            });
            written.copy_on(index).is_none() && as_master.any(|entry| deletes_record(&entry.fault))
        })
    }
}

fn pending_in(log: &LogScan) -> Vec<&Record> {
    let (delayed, halves) = (Delayed::of(log), Halves::of(log));
    delayed.undelivered().map(|waiting| waiting.record).chain(halves.undecided()).collect()
}

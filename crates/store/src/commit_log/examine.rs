//! Handles a read that finds no valid record where one is expected. The segment is scanned from its
//! start, and each corrupt or unreadable range is repaired from a replica or quarantined.
//!
//! The scan begins at the segment start because that is the only known record boundary. Neither the
//! size field of a corrupt record nor an offset supplied by a client can be trusted.

use std::io;

use super::log::CommitLog;
use super::read::BadRecord;
use super::scan::{next_readable_offset, next_valid_offset};
use super::walk::Walk;
use crate::quarantine::Defect;

impl CommitLog {
    /// Returns true if the record at `offset` was durable and is now corrupt. Earlier corruption in
    /// the same segment is also repaired or quarantined. Only one examination runs at a time, and
    /// it is subject to the cold read limits.
    ///
    /// Returns false if corruption cannot be established: the offset is not durable yet, or an
    /// fsync has failed and the page cache may have reverted to the device's contents.
    ///
    /// # Errors
    /// Returns the read error if `offset` is in an unreadable range that no replica can supply and
    /// that is still within its [grace period](super::unreadable).
    pub(crate) async fn examine(&self, offset: u64) -> io::Result<bool> {
        let mut unreadable = self.examining.lock().await;
        let durable_to = self.flushed.reached();
        if self.quarantine.end_of(offset).is_some() {
            return Ok(true);
        }
        if offset >= durable_to || self.refusal().is_some() {
            return Ok(false);
        }
        let Some(segment) = self.segments.find(offset) else { return Ok(false) };
        let limit = durable_to.min(segment.end());
        let start = unreadable.start_of(offset).unwrap_or(segment.base);
        let mut walk = Walk::new(&self.segments, &self.quarantine, start..offset + 1);
        let (mut read_again_at, mut tried_at) = (None, None);
        loop {
            let bad = match walk.next_loaded(self).await {
                Ok(Some(record)) => {
                    unreadable.remove(walk.at - record.len() as u64);
                    continue;
                }
                Ok(None) => break,
                // Read a second time, so that a single transient error causes no repair.
                Err(BadRecord::Disk(_)) if read_again_at.replace(walk.at) != Some(walk.at) => {
                    continue;
                }
                Err(bad) => bad,
            };
            let from = walk.at;
            let corrupt_range = match bad {
                BadRecord::Disk(error) => Err(error),
                bad => next_valid_offset(&self.segments, from + 1, limit).map(|to| (bad, to)),
            };
            let to = match &corrupt_range {
                Ok((_, to)) => *to,
                Err(_) => next_readable_offset(&segment, from + 1, limit).await?,
            };
            // Try each repair only once, because a faulty disk may not retain the rewritten bytes.
            let is_first = tried_at.replace(from) != Some(from);
            // A quarantined range is left to `restore`, which also rebuilds its queue entries.
            let repair_to = self.quarantine.next_start(from).map_or(to, |next| next.min(to));
            if is_first && self.repair(&segment, from..repair_to).await.is_some() {
                continue;
            }
            match corrupt_range {
                Ok((bad, to)) if self.config.is_in_group() && from >= self.visible().reached() => {
                    self.quarantine.add(from, to, &Defect::Uncommitted.cause(bad));
                }
                Ok((bad, to)) => walk.pass(&bad, to)?,
                Err(error) => match unreadable.note_failure(from..to, self.clock.monotonic()) {
                    Some(to) => {
                        unreadable.remove(from);
                        self.quarantine.add(from, to, &Defect::Unreadable.cause(error));
                    }
                    None if offset < to => return Err(error),
                    None => walk.at = to,
                },
            }
        }
        if let Err(error) = self.quarantine.write(&self.disk).await {
            tracing::warn!(
                %error,
                "failed to write quarantine.json; retrying before the next checkpoint"
            );
        }
        Ok(self.quarantine.end_of(offset).is_some())
    }
}

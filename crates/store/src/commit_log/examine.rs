//! Handles a read that finds no valid record where one is expected. The segment is scanned from its
//! start, and each corrupt range is repaired from a replica or quarantined.
//!
//! The scan begins at the segment start because that is the only known record boundary. Neither the
//! size field of a corrupt record nor an offset supplied by a client can be trusted.

use std::io;

use super::log::CommitLog;
use super::read::BadRecord;
use super::scan::next_valid_offset;
use super::walk::Walk;

impl CommitLog {
    /// Returns true if the record at `offset` was durable and is now corrupt. Earlier corruption in
    /// the same segment is also repaired or quarantined. Only one examination runs at a time, and
    /// it is subject to the cold read limits.
    ///
    /// Returns false if corruption cannot be established: the offset is not durable yet, or an
    /// fsync has failed and the page cache may have reverted to the device's contents.
    ///
    /// # Errors
    /// Returns an error if the segment cannot be read.
    pub(crate) async fn examine(&self, offset: u64) -> io::Result<bool> {
        let _one_at_a_time = self.examining.lock().await;
        let durable_to = self.flushed.reached();
        if self.quarantine().end_of(offset).is_some() {
            return Ok(true);
        }
        if offset >= durable_to || self.refusal().is_some() {
            return Ok(false);
        }
        let Some(segment) = self.segments.find(offset) else { return Ok(false) };
        let mut walk = Walk::new(&self.segments, self.quarantine(), segment.base..offset + 1);
        let mut tried_at = None;
        loop {
            match walk.next_loaded(self).await {
                Ok(Some(_)) => {}
                Ok(None) => break,
                Err(BadRecord::Disk(error)) => return Err(error),
                Err(bad) => {
                    let to = next_valid_offset(
                        &self.segments,
                        walk.at + 1,
                        durable_to.min(segment.end()),
                    )?;
                    // Try each repair only once, because a faulty disk may not retain the rewritten
                    // bytes.
                    let is_first = tried_at.replace(walk.at) != Some(walk.at);
                    if !(is_first && self.repair(&segment, walk.at..to).await) {
                        walk.pass(&bad, to)?;
                    }
                }
            }
        }
        if let Err(error) = self.quarantine().write(&self.disk).await {
            tracing::warn!(
                %error,
                "failed to write quarantine.json; retrying before the next checkpoint"
            );
        }
        Ok(self.quarantine().end_of(offset).is_some())
    }
}

//! What a reader does who meets no sound record where one should stand: the log is read from the
//! start of the segment on, and what is damaged is repaired from another copy or put on record.
//!
//! From the segment's start, because nothing else is known to be the start of a record: the size
//! of a damaged one, or the place that somebody asks for, may be anything.

use std::io;

use super::log::CommitLog;
use super::read::Bad;
use super::sound::next_sound;
use super::walk::Walk;

impl CommitLog {
    /// Whether the record at `offset` is damaged: it was durable once, and is none any more. What
    /// is damaged before it in its segment is put on record, too. One examination at a time, under
    /// the budget of cold reads.
    ///
    /// False also where nobody can tell: what is not durable may be anything, and after a failed
    /// sync the cache may show what the device holds.
    ///
    /// # Errors
    /// What the disk says.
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
                Err(Bad::Disk(error)) => return Err(error),
                Err(bad) => {
                    let to =
                        next_sound(&self.segments, walk.at + 1, durable_to.min(segment.end()))?;
                    // Once: a disk may not keep what is written there.
                    let is_first = tried_at.replace(walk.at) != Some(walk.at);
                    if !(is_first && self.repair(&segment, walk.at..to).await) {
                        walk.pass(&bad, to)?;
                    }
                }
            }
        }
        if let Err(error) = self.quarantine().write(&self.disk).await {
            tracing::warn!(%error, "the damaged range is not on record yet; the checkpoint comes \
                                    behind it");
        }
        Ok(self.quarantine().end_of(offset).is_some())
    }
}

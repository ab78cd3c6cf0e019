//! Finds the most recent records by searching backwards from the end of the log.

use std::io;
use std::ops::Range;

use message::record::View;

use super::log::CommitLog;
use super::replicate::Part;
use super::scan::next_valid_offset;
use crate::layout::BLANK_HEAD_LEN;

/// The size of the first backward step and of each read, in bytes.
const STEP_LEN: u64 = 256 << 10;

impl CommitLog {
    /// Calls `seen`, in log order, for each record stored since `since_ms` within the last
    /// `len_max` bytes. Includes records that are not visible yet. Returns the corrupt ranges that may
    /// contain such records.
    pub(crate) async fn each_since(
        &self,
        since_ms: u64,
        len_max: u64,
        mut seen: impl FnMut(&View<'_>),
    ) -> io::Result<Vec<Range<u64>>> {
        self.drain_pool().await?;
        let mut at = self.offset_before(since_ms, len_max).await?;
        let mut skipped = Vec::new();
        while let Some(part) = self.part(at, STEP_LEN).await? {
            for record in records(&part) {
                at += u64::from(record.store_size);
                if record.store_timestamp >= since_ms {
                    seen(&record);
                } else {
                    skipped.clear();
                }
            }
            let next = self.resume_offset(&part, at)?;
            if matches!(part, Part::Damaged { .. }) || has_unparsed_record(&part, at) {
                skipped.push(at..next);
            }
            at = next;
        }
        Ok(skipped)
    }

    /// Calls `seen` for each record of `range` that is valid now, and skips the lost records.
    ///
    /// # Errors
    /// Returns an error if a record cannot be read now, or awaits a repair.
    pub(crate) async fn each_repaired(
        &self,
        range: Range<u64>,
        mut seen: impl FnMut(&View<'_>),
    ) -> io::Result<()> {
        let mut at = range.start.max(self.min_offset());
        while at < range.end
            && let Some(part) = self.read_part(at, STEP_LEN.min(range.end - at), false).await?
        {
            if matches!(part, Part::Damaged { .. }) && self.may_restore(at..part.next()) {
                return Err(io::Error::other(format!("the corrupt range at {at} awaits a repair")));
            }
            records(&part).for_each(|record| seen(&record));
            at = part.next();
        }
        Ok(())
    }

    /// Returns the offset at which a scan continues after it has parsed `part` up to `parsed_to`. A
    /// recent part is not validated, so valid records can follow a corrupt record.
    fn resume_offset(&self, part: &Part, parsed_to: u64) -> io::Result<u64> {
        if has_unparsed_record(part, parsed_to) {
            return next_valid_offset(&self.segments, parsed_to + 1, part.next());
        }
        Ok(part.next())
    }

    /// Returns the offset of a record older than `since_ms`, or of the first record within the last
    /// `len_max` bytes.
    async fn offset_before(&self, since_ms: u64, len_max: u64) -> io::Result<u64> {
        let end = self.committed.reached();
        let lowest = end.saturating_sub(len_max).max(self.min_offset());
        let mut back = STEP_LEN;
        loop {
            let from = end.saturating_sub(back).max(lowest);
            let at = next_valid_offset(&self.segments, from, end)?;
            let is_older = |part| records(&part).any(|record| record.store_timestamp < since_ms);
            if from == lowest || self.part(at, 0).await?.is_some_and(is_older) {
                return Ok(at);
            }
            back *= 2;
        }
    }
}

/// Returns true if `part` has more than a blank marker after `parsed_to`.
fn has_unparsed_record(part: &Part, parsed_to: u64) -> bool {
    let Part::Records { from, bytes, .. } = part else { return false };
    parsed_to + BLANK_HEAD_LEN < from + bytes.len() as u64
}

fn records(part: &Part) -> impl Iterator<Item = View<'_>> {
    let mut rest = match part {
        Part::Records { bytes, .. } => &bytes[..],
        Part::Damaged { .. } => &[],
    };
    std::iter::from_fn(move || {
        let record = View::parse(rest).ok()?;
        rest = &rest[record.store_size as usize..];
        Some(record)
    })
}

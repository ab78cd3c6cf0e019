//! Makes the records that recovery found after the checkpoint durable.

use std::io;

use runtime::sync::yield_now;

use crate::segment_set::{Segment, SegmentSet};

/// The number of bytes rewritten at a time.
const REWRITE_LEN: u64 = 1 << 20;

/// The distance from the end of the log within which the device may differ from the page cache
/// after an unclean shutdown. This exceeds what can be appended during one fsync.
pub(crate) const SUSPECT_LEN: u64 = 64 << 20;

/// The recovered range at the end of the log that may not be durable yet.
#[derive(Clone, Debug)]
pub(crate) struct UnsyncedTail {
    /// The end offset of the durable records.
    pub(crate) from: u64,
    /// The end of the log when it was opened.
    pub(crate) to: u64,
    /// Whether the kernel may have marked pages clean that never reached the device.
    pub(crate) in_doubt: bool,
}

impl UnsyncedTail {
    /// Makes the range durable.
    ///
    /// After an unclean shutdown the range is rewritten before the fsync, to prevent this sequence:
    ///
    /// 1. An fsync fails, and the kernel marks its pages clean.
    /// 2. The process exits, and the next process reads those pages from the page cache.
    /// 3. A new fsync finds no dirty pages and succeeds.
    /// 4. The power fails, and the hole truncates the log before everything acknowledged since.
    ///
    /// # Errors
    /// Returns an error if a read, write or fsync fails. The error is fatal, because the contents
    /// of the range are then unknown.
    pub(crate) async fn make_durable(&self, segments: &SegmentSet) -> io::Result<()> {
        let segments = segments.within(self.from..u64::MAX);
        if self.in_doubt {
            // A failed fsync stops all appends, so the affected pages are near the end of the log.
            // Rewrite at least the last two segments, and more if segments are small.
            let close = segments.len().saturating_sub(2);
            let doubtful = self.to.saturating_sub(SUSPECT_LEN);
            let close = segments[..close].partition_point(|segment| segment.end() <= doubtful);
            for segment in &segments[close..] {
                // Nothing was ever written beyond the allocated blocks.
                let (from, to) = (self.from.max(segment.base), self.to.min(segment.allocated_to()));
                rewrite(segment, from, to).await?;
            }
        }
        for segment in &segments {
            segment.sync(self.from..self.to).await?;
        }
        Ok(())
    }
}

/// Rewrites the bytes `from .. to` of a segment unchanged, to make their pages dirty.
async fn rewrite(segment: &Segment, from: u64, to: u64) -> io::Result<()> {
    let mut at = from;
    while at < to {
        let next = to.min(at + REWRITE_LEN);
        // Copy the bytes, because the slice may be a view of the range that is being written.
        let bytes = segment.slice(at..next)?.to_vec();
        segment.write(at, &[&bytes])?;
        at = next;
        yield_now().await;
    }
    Ok(())
}

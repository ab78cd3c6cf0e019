//! Segment warm-up (`warmMapedFileEnable`): populates and pins all pages of the next segment before
//! its first append.

use std::sync::Arc;
use std::time::Duration;

use runtime::sync::{Either, Stop, race};

use super::log::CommitLog;
use crate::segment_set::Segment;

/// The number of bytes populated at a time.
const POPULATE_STEP: u64 = 4 << 20;
/// How long a segment stays pinned after the log has rolled past it. RocketMQ also uses six
/// seconds.
const UNPIN_AFTER: Duration = Duration::from_secs(6);

/// Populates and pins each new segment, and unpins it some time after the tail has left it. Runs
/// until `stop` is raised or the store fails. Sets no timer while idle.
pub(crate) async fn keep_warm(log: Arc<CommitLog>, stop: Stop) {
    let mut pinned: Vec<Segment> = Vec::new();
    let mut from = log.committed.reached();
    loop {
        let preparations = log.preparations.reached();
        while let Some(segment) = log.segments.find(from) {
            let Some(()) = warm(&segment, from, &stop).await else { return };
            from = segment.end();
            pinned.push(segment);
        }
        let next = log.preparations.wait(preparations + 1);
        let Either::Right(Ok(())) = race(stop.stopped(), next).await else { return };
        // A segment is created when the tail enters the previous one, so the log has just rolled.
        let pause = log.clock.sleep(UNPIN_AFTER);
        let Either::Right(()) = race(stop.stopped(), pause).await else { return };
        let tail = log.committed.reached();
        pinned.retain(|segment| segment.end() > tail || !unpin(segment));
    }
}

/// Populates the segment's pages starting at `from` and pins the segment. Returns `None` if `stop`
/// is raised first.
async fn warm(segment: &Segment, from: u64, stop: &Stop) -> Option<()> {
    let mut at = from;
    while at < segment.end() {
        let to = segment.end().min(at + POPULATE_STEP);
        let populated = segment.populate(at..to);
        let Either::Right(()) = race(stop.stopped(), populated).await else { return None };
        at = to;
    }
    if let Err(error) = segment.file.pin(true) {
        let base = segment.base;
        tracing::warn!(base, %error, "failed to pin a warmed segment; it may be paged out");
    }
    Some(())
}

/// Unpins a segment. Always returns true, because the segment is no longer tracked even if
/// unpinning fails.
fn unpin(segment: &Segment) -> bool {
    if let Err(error) = segment.file.pin(false) {
        tracing::debug!(segment.base, %error, "failed to unpin a segment");
    }
    true
}

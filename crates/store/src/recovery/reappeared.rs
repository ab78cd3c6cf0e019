//! Handles segments before the offset at which the log started when the store last ran.
//!
//! | Segments | Typical cause | Result |
//! |---|---|---|
//! | Released | A copy in two passes that deleted nothing from its target | Deleted |
//! | Unreleased, before a gap | The same on a single broker | Set aside |
//! | Unreleased, without a gap | An operator has returned missing segments | Part of the log |
//!
//! The queues and the indexes are rebuilt in each case, because their oldest files are outdated
//! or missing too.

use std::ops::Range;

use message::record::View;
use runtime::{Clock, Disk};

use super::log::{self, LogFiles};
use super::plan;
use crate::commit_log::has_queue_offset;
use crate::error::OpenError;
use crate::expired::{ExpiredOffsets, ExpiredTable};
use crate::layout::Layout;
use crate::log_start::SavedStart;
use crate::removal::{Removal, remove_front};
use crate::set_aside::{SetAside, SetAsideReason};

/// Performs the first step of the table that applies. Returns true if the log must be opened again.
pub(super) async fn resolve(
    disk: &Disk,
    clock: &Clock,
    layout: &Layout,
    files: &LogFiles,
    (expired, is_rebuilt): &(ExpiredOffsets, bool),
) -> Result<bool, OpenError> {
    let previous_start = expired.position;
    let segments = files.segments.all();
    let Some((first, last)) = segments.first().zip(segments.last()) else { return Ok(false) };
    // Recovery refuses a log that is older than the other files, so that log must stay as it is.
    let is_outdated = last.base < previous_start || last.end() < files.durability.durable_to;
    if first.base >= previous_start || is_outdated {
        return Ok(false);
    }
    tracing::warn!(
        first = first.base,
        previous_start,
        "found segments before the previous start of the log; rebuilding the queues"
    );
    // This comes first, because a crash must leave the condition that repeats it.
    plan::remove_indexes(disk, layout, vec![layout.queue_ends()]).await?;

    let saved = SavedStart::read(disk, layout).await;
    let released = saved.map_or(0, SavedStart::released).min(previous_start);
    let gaps = segments.windows(2).filter(|pair| pair[0].end() < pair[1].base);
    let after_gap = gaps.map(|pair| pair[1].base).filter(|base| *base <= previous_start).max();
    let (below, reason) = if first.end() <= released {
        (released, Removal::Released)
    } else if let Some(below) = after_gap.filter(|below| first.end() <= *below) {
        let note = SetAside::new(SetAsideReason::BeforeLogStart, first.base, clock.now_ms());
        (below, Removal::Doubtful(note, layout))
    } else {
        let offsets = rewind(expired.clone(), files, first.base..previous_start)?;
        let written = ExpiredTable::replace(disk, &layout.expired(), &offsets, *is_rebuilt).await;
        return written.map(|()| true).map_err(|error| OpenError::disk(&layout.expired(), error));
    };
    let removed = remove_front(disk, &files.segments, below, reason).await;
    removed.map(|()| true).map_err(|error| OpenError::disk(&layout.commit_log(), error.into()))
}

/// Returns `offsets`, lowered to each queue's first message in the `returned` log range.
fn rewind(
    mut offsets: ExpiredOffsets,
    LogFiles { segments, durability, quarantine }: &LogFiles,
    returned: Range<u64>,
) -> Result<ExpiredOffsets, OpenError> {
    offsets.position = returned.start;
    let lower = |record: &View<'_>| {
        let queues = offsets.topics.get_mut(record.topic);
        if let Some(next) = queues.and_then(|queues| queues.get_mut(&record.queue_id))
            && has_queue_offset(record.sys_flag)
        {
            *next = record.queue_offset.0.min(*next);
        }
    };
    log::walk(segments, durability, quarantine, returned, lower)?;
    offsets.topics.retain(|_, queues| {
        queues.retain(|_, next| *next > 0);
        !queues.is_empty()
    });
    Ok(offsets)
}

//! Finding messages by place in the log and by time.

use std::ops::Range;

use bytes::Bytes;
use message::record::View;
use message::{PhysicalOffset, QueueOffset};

use crate::commit_log::{Bad, CommitLog, sound_at};
use crate::consume_queue::{Entry, QueueHandle};
use crate::error::ReadError;
use crate::mend::{leads_to, mend};

/// So many bytes of a record are asked for, when it is looked for by its place alone.
const HEAD_LEN: u64 = 4096;

/// A message so close to a time that is searched for, in ms, was stored by the clock that is meant.
const CLOSE_MS: u64 = 3_600_000;

/// Which message is meant when none has exactly the time asked for, or several have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Boundary {
    /// The first at this time or later; the end of the queue when there is none.
    #[default]
    Lower,
    /// The last at this time or earlier; the start of the queue when there is none.
    Upper,
}

/// What a queue says of one of its messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueEntry {
    /// Where its record stands in the CommitLog.
    pub physical: PhysicalOffset,
    /// The length of that record in bytes.
    pub len: u32,
    /// The hash of its tags; of a delayed message the time when it is due.
    pub tags_code: i64,
}

/// Up to `count` visible entries of a queue from `from` on; fewer at the end of a file.
pub(crate) async fn entries(
    queue: &QueueHandle,
    from: QueueOffset,
    count: u64,
) -> Result<Vec<QueueEntry>, ReadError> {
    let visible = queue.max_offset().0.saturating_sub(from.0);
    let bytes = queue.queue().entries(from.0, count.min(visible)).await;
    // The offset in the log is what could not be read.
    let bytes = bytes.map_err(|source| ReadError::Disk { offset: PhysicalOffset(0), source })?;
    let (entries, _) = bytes.as_chunks();
    let entries = entries.iter().filter_map(Entry::decode);
    Ok(entries
        .map(|entry| QueueEntry {
            physical: PhysicalOffset(entry.physical),
            len: entry.len,
            tags_code: entry.tags_code,
        })
        .collect())
}

/// The record at `offset`, if a whole one that is owed starts there.
pub(crate) async fn message_at(
    log: &CommitLog,
    offset: PhysicalOffset,
) -> Result<Option<Bytes>, ReadError> {
    if offset.0 >= log.visible().reached() {
        return Ok(None);
    }
    if let Some(cause) = log.quarantine().cause_at(offset.0) {
        return Err(ReadError::Damaged { offset, cause });
    }
    let Some(segment) = log.segments().find(offset.0) else { return Ok(None) };
    // Its length is not known: most records are within a page or two, and the kernel loads more
    // than it is asked for.
    let head = offset.0..segment.end().min(offset.0 + HEAD_LEN);
    if !log.recent().contains(&offset.0) && !segment.is_loaded(head.clone()) {
        log.load(&segment, head).await;
    }
    match sound_at(&segment, offset.0) {
        Ok(record) => Ok(Some(record)),
        Err(Bad::Disk(source)) => Err(ReadError::Disk { offset, source }),
        // Whoever asks may have made the offset up: only what looks like a record is looked into.
        Err(Bad::Crc | Bad::TornProperties) => {
            refuse_damaged(log, offset).await?;
            // It may have been repaired.
            Ok(sound_at(&segment, offset.0).ok())
        }
        Err(_) => Ok(None),
    }
}

/// The same without waiting: for a record that was appended lately, and so is in memory. `None` says
/// nothing; [`message_at`] does.
pub(crate) fn recent_message_at(log: &CommitLog, offset: PhysicalOffset) -> Option<Bytes> {
    let is_recent = offset.0 < log.visible().reached() && log.recent().contains(&offset.0);
    if !is_recent || log.quarantine().cause_at(offset.0).is_some() {
        return None;
    }
    sound_at(&log.segments().find(offset.0)?, offset.0).ok()
}

/// The record at `offset`, where an entry of a queue or of the index says that one stands.
///
/// # Errors
/// [`ReadError`]; `None` when the entry leads astray, or the record is gone.
pub(crate) async fn meant_at(
    log: &CommitLog,
    offset: PhysicalOffset,
) -> Result<Option<Bytes>, ReadError> {
    let repairs = log.repairs();
    let record = message_at(log, offset).await?;
    if record.is_none() && offset.0 < log.visible().reached() {
        refuse_damaged(log, offset).await?;
        if log.repairs() != repairs {
            return message_at(log, offset).await;
        }
    }
    Ok(record)
}

/// Says so if the record at `offset` is damaged.
async fn refuse_damaged(log: &CommitLog, offset: PhysicalOffset) -> Result<(), ReadError> {
    let examined = log.examine(offset.0).await;
    examined.map_err(|source| ReadError::Disk { offset, source })?;
    log.quarantine()
        .cause_at(offset.0)
        .map_or(Ok(()), |cause| Err(ReadError::Damaged { offset, cause }))
}

/// When the message at `at` of the queue was stored, in ms; `None` when it is not stored.
pub(crate) async fn store_time(
    log: &CommitLog,
    queue: &QueueHandle,
    at: QueueOffset,
) -> Result<Option<u64>, ReadError> {
    if at < queue.min_offset() || at >= queue.max_offset() {
        return Ok(None);
    }
    // The offset in the log is what could not be read.
    let failed = |source| ReadError::Disk { offset: PhysicalOffset(0), source };
    let mut entry = queue.queue().entry(at.0).await.map_err(failed)?;
    let mut record = led_to(log, queue, at, entry).await?;
    let log_first = log.segments().first().map_or(0, |first| first.base);
    let is_gone = entry.is_some_and(|entry| entry.is_filler() || entry.physical < log_first);
    let is_durable = queue.queue().is_durable(at.0) && log.refusal().is_none();
    // The time of another message, or none, would send a search anywhere.
    if record.is_none()
        && !is_gone
        && is_durable
        && mend(log, queue.queue(), at.0).await.map_err(failed)?
    {
        entry = queue.queue().entry(at.0).await.map_err(failed)?;
        record = led_to(log, queue, at, entry).await?;
    }
    if let Some(entry) = entry.filter(|_| record.is_none() && !is_gone) {
        // Its message was somewhere: when it was stored is unknown, which is not "long ago".
        let offset = PhysicalOffset(entry.physical);
        let cause = format!("the entry at {at} of its queue leads astray");
        return Err(ReadError::Damaged { offset, cause });
    }
    Ok(record.and_then(|record| View::parse(&record).ok().map(|view| view.store_timestamp)))
}

/// The record that the entry at `at` leads to, if that is its own.
async fn led_to(
    log: &CommitLog,
    queue: &QueueHandle,
    at: QueueOffset,
    entry: Option<Entry>,
) -> Result<Option<Bytes>, ReadError> {
    let Some(entry) = entry else { return Ok(None) };
    let record = meant_at(log, PhysicalOffset(entry.physical)).await?;
    Ok(record.filter(|record| leads_to(record, queue.queue(), at.0)))
}

/// The first of these places whose message is not damaged, and when it was stored. The time of a
/// damaged one is unknown, and unknown is neither old nor young.
async fn readable_time(
    log: &CommitLog,
    queue: &QueueHandle,
    places: Range<u64>,
) -> Result<Option<(u64, Option<u64>)>, ReadError> {
    for at in places {
        match store_time(log, queue, QueueOffset(at)).await {
            Err(ReadError::Damaged { .. }) => {}
            stored => return Ok(Some((at, stored?))),
        }
    }
    Ok(None)
}

/// When the first message of the queue that can be read was stored, in ms; `None` without one.
pub(crate) async fn earliest_time(
    log: &CommitLog,
    queue: &QueueHandle,
) -> Result<Option<u64>, ReadError> {
    let places = queue.min_offset().0..queue.max_offset().0;
    Ok(readable_time(log, queue, places).await?.and_then(|(_, stored)| stored))
}

/// The offset in the queue of the message stored at `timestamp_ms`, or next to it.
///
/// Where the clock was set back the queue falls into runs in each of which times rise. The answer is
/// in the first run (for the upper boundary: the last) that has a message of exactly that time, or
/// times on both sides of it and one that is close: so each message is found by its own time, and a
/// run that began when the clock was a year ahead is not taken for one that goes on to there. When
/// there is none, the nearest message counts.
pub(crate) async fn search_offset(
    log: &CommitLog,
    queue: &QueueHandle,
    timestamp_ms: u64,
    boundary: Boundary,
) -> Result<QueueOffset, ReadError> {
    let mut runs = runs(log, queue).await?;
    if let [run] = &runs[..] {
        let behind = first_behind(log, queue, timestamp_ms, boundary, run.clone()).await?;
        return Ok(QueueOffset(match boundary {
            Boundary::Lower => behind,
            Boundary::Upper => behind.saturating_sub(1).max(run.start),
        }));
    }
    let (min, max) = (runs[0].start, runs[runs.len() - 1].end);
    if boundary == Boundary::Upper {
        runs.reverse();
    }
    // How far off its time is, and the offset.
    let mut nearest: Option<(u64, u64)> = None;
    for run in runs {
        let behind = first_behind(log, queue, timestamp_ms, boundary, run.clone()).await?;
        let found = match boundary {
            Boundary::Lower => Some(behind).filter(|at| *at < run.end),
            Boundary::Upper => behind.checked_sub(1).filter(|at| *at >= run.start),
        };
        let Some(found) = found else {
            // Later than all that this clock, the one that is believed now, has stored.
            if boundary == Boundary::Lower && run.end == max {
                return Ok(QueueOffset(max));
            }
            continue;
        };
        let off_by = match readable_time(log, queue, found..run.end).await? {
            Some((_, Some(stored))) => stored.abs_diff(timestamp_ms),
            _ => u64::MAX,
        };
        let is_within = run.start < behind && behind < run.end;
        if off_by == 0 || (is_within && off_by <= CLOSE_MS) {
            return Ok(QueueOffset(found));
        }
        if nearest.is_none_or(|(nearest, _)| off_by < nearest) {
            nearest = Some((off_by, found));
        }
    }
    // Before all, or after all.
    let nothing = if boundary == Boundary::Lower { max } else { min };
    Ok(QueueOffset(nearest.map_or(nothing, |(_, found)| found)))
}

/// The parts of a queue in each of which store times rise, oldest first; at least one.
async fn runs(log: &CommitLog, queue: &QueueHandle) -> Result<Vec<Range<u64>>, ReadError> {
    let (min, max) = (queue.min_offset().0, queue.max_offset().0);
    let (mut start, max) = (min, max.max(min));
    let mut runs = Vec::new();
    for step in log.clock_steps().behind(log.min_offset()) {
        let at = queue.queue().first_at(step, max).await;
        let at = at.map_err(|source| ReadError::Disk { offset: PhysicalOffset(step), source })?;
        if start < at && at < max {
            runs.push(start..at);
            start = at;
        }
    }
    runs.push(start..max);
    Ok(runs)
}

/// The first offset of a run that lies behind: stored not before the time asked for, or after it.
async fn first_behind(
    log: &CommitLog,
    queue: &QueueHandle,
    timestamp_ms: u64,
    boundary: Boundary,
    run: Range<u64>,
) -> Result<u64, ReadError> {
    let is_behind = |stored: u64| match boundary {
        Boundary::Lower => stored >= timestamp_ms,
        Boundary::Upper => stored > timestamp_ms,
    };
    let (mut low, mut high) = (run.start, run.end);
    while low < high {
        let middle = low + (high - low) / 2;
        // One that is gone is older than every one that is there.
        match readable_time(log, queue, middle..high).await? {
            None => high = middle,
            Some((at, stored)) if stored.is_none_or(|stored| !is_behind(stored)) => low = at + 1,
            Some(_) => high = middle,
        }
    }
    Ok(low)
}

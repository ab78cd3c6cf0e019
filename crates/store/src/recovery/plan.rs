//! The `cut-to` file, with which a running store makes its next startup truncate the log or start
//! it at another offset.
//!
//! A log that has diverged from its master's is truncated at the point of divergence. This is
//! implemented as a recovery with an upper bound, so it happens at startup. The file is removed
//! only afterwards, so a crash in between repeats the operation.

use message::record::RecordError;
use runtime::{Disk, EntryKind};

use crate::checked_file;
use crate::commit_log::{ALLOCATED_MIN, BadRecord, next_at};
use crate::config::StoreConfig;
use crate::error::{OpenError, if_exists};
use crate::expired::ExpiredTable;
use crate::layout::{Layout, join, parent};
use crate::removal::{self, Removal};
use crate::segment_set::{Segment, SegmentSet};
use crate::set_aside::SetAside;

use super::missing::read;

/// An operation that the next startup performs on the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Plan {
    /// Truncates the log at this offset, which is the start of a record.
    TruncateTo(u64),
    /// Discards the log and starts it at this offset, which is the start of a segment on the master.
    BeginAt(u64),
}

impl Plan {
    /// Encodes the first line of the file.
    fn encode(self) -> String {
        match self {
            Self::TruncateTo(to) => format!("cut to {to}\n"),
            Self::BeginAt(at) => format!("begin at {at}\n"),
        }
    }

    /// Encodes the file. A note, on a second line, sets the removed records aside.
    pub(crate) fn encode_with(self, note: Option<SetAside>) -> Vec<u8> {
        let note = note.map(|note| format!("{}\n", serde_json::json!(note)));
        checked_file::encode_lines(&(self.encode() + &note.unwrap_or_default()))
    }

    fn decode_with_note(text: &[u8]) -> Option<(Self, Option<SetAside>)> {
        let text = checked_file::decode_lines(text).ok()?;
        let (plan, note) = text.split_at(text.iter().position(|byte| *byte == b'\n')? + 1);
        let note = if note.is_empty() { None } else { Some(serde_json::from_slice(note).ok()?) };
        Some((Self::decode(plan)?, note))
    }

    fn decode(text: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(text).ok()?.strip_suffix('\n')?;
        let number = |text: &str| text.parse().ok();
        match text.strip_prefix("cut to ") {
            Some(to) => number(to).map(Self::TruncateTo),
            None => number(text.strip_prefix("begin at ")?).map(Self::BeginAt),
        }
    }

    /// Reads the plan. Returns `None` if the file does not exist.
    pub(super) async fn read(
        disk: &Disk,
        layout: &Layout,
    ) -> Result<Option<(Self, Option<SetAside>)>, OpenError> {
        let path = layout.plan();
        let Some(text) = read(disk, &path).await? else { return Ok(None) };
        let plan = Self::decode_with_note(&text);
        plan.map(Some).ok_or_else(|| {
            let cause = "the file is corrupt; move the store aside, and start this replica empty";
            OpenError::disk(&path, std::io::Error::new(std::io::ErrorKind::InvalidData, cause))
        })
    }

    /// Returns true if the plan begins a new log. A crash during that plan can leave no segment.
    pub(crate) async fn begins_log(disk: &Disk, layout: &Layout) -> Result<bool, OpenError> {
        Ok(matches!(Self::read(disk, layout).await?, Some((Self::BeginAt(_), _))))
    }

    /// Durably removes the file after the plan has been carried out.
    pub(super) async fn done(disk: &Disk, layout: &Layout) -> Result<(), OpenError> {
        let path = layout.plan();
        let failed = |error| OpenError::disk(&path, error);
        disk.remove_file(&path).await.map_err(failed)?;
        disk.sync_dir(parent(&path)).await.map_err(failed)
    }
}

/// Durably removes every file that describes the log which [`begin_at`] discards. The queue offsets
/// of the new log, which starts at `at`, remain.
pub(super) async fn remove_derived(disk: &Disk, layout: &Layout, at: u64) -> Result<(), OpenError> {
    let paths = vec![
        layout.checkpoint(),
        layout.default_checkpoint(),
        layout.queue_ends(),
        layout.quarantine(),
        layout.rebuild_queues(),
        layout.deleted(),
        layout.clock_steps(),
    ];
    remove_indexes(disk, layout, paths).await?;
    let begun = ExpiredTable::begin_log(disk, &layout.expired(), at).await;
    begun.map_err(|error| OpenError::disk(&layout.expired(), error))
}

/// Durably removes `paths`, and then the queues, the key index and the delay index.
pub(super) async fn remove_indexes(
    disk: &Disk,
    layout: &Layout,
    mut paths: Vec<String>,
) -> Result<(), OpenError> {
    for directory in [layout.queues(), layout.index(), layout.delays()] {
        let entries = disk.walk(&directory).await;
        let entries = entries.map_err(|error| OpenError::disk(&directory, error))?;
        let files = entries.iter().filter(|entry| entry.kind == EntryKind::File);
        paths.extend(files.map(|file| join(&directory, &file.name)));
    }
    for path in paths {
        if_exists(disk.remove_file(&path).await).map_err(|error| OpenError::disk(&path, error))?;
    }
    disk.sync_all().await.map_err(|error| OpenError::disk(layout.root(), error))
}

/// Makes the log start at `at` and removes the earlier segments. Later segments must be empty,
/// unless `reason` sets them aside.
pub(super) async fn begin_at(
    disk: &Disk,
    config: &StoreConfig,
    segments: &SegmentSet,
    at: u64,
    reason: Removal<'_>,
) -> Result<(), OpenError> {
    let failed = |error| OpenError::disk(segments.directory(), error);
    // The new segment is unused, so a repeated call does not set it aside.
    let last_used = segments.all().into_iter().rfind(|it| it.end() > at && !is_unused(it));
    if let (Some(last), Removal::Doubtful(..)) = (last_used, reason) {
        removal::remove_before(disk, segments, last.end(), reason).await.map_err(failed)?;
    }
    if segments.find(at).is_none() {
        // An empty log can start after `at`, if an earlier leader had deleted more segments.
        removal::remove_after(disk, segments, at, Removal::Empty).await.map_err(failed)?;
        let len = (config.segment_size, ALLOCATED_MIN);
        let created = segments.create_durably(disk, at, len).await;
        created.map_err(|error| failed(error.into()))?;
    }
    removal::remove_front(disk, segments, at, reason).await.map_err(|error| failed(error.into()))
}

fn is_unused(segment: &Segment) -> bool {
    matches!(next_at(segment, segment.base), Err(BadRecord::Record(RecordError::Magic(0))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plan_round_trips_and_a_torn_one_is_rejected() {
        for plan in [Plan::TruncateTo(0), Plan::BeginAt(1 << 40)] {
            let text = plan.encode();
            assert_eq!(Plan::decode(text.as_bytes()), Some(plan));
            assert_eq!(Plan::decode(&text.as_bytes()[..text.len() - 1]), None);
        }
        assert_eq!(Plan::decode(b"cut to \n"), None);
    }
}

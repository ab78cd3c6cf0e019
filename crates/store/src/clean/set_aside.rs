//! Deletes set-aside directories after seven days, or earlier if the disk needs their space.

use std::io;
use std::ops::Range;
use std::time::Duration;

use runtime::sync::Mutex;
use runtime::{Clock, Disk, DiskSpace, Entry, Monotonic};

use crate::layout::{Layout, join};
use crate::removal::{delete_set_aside, empty_set_aside};
use crate::set_aside::{SetAside, SetAsideReason, list};

/// How long a directory is kept, in ms.
const KEPT_MS: u64 = 7 * 86_400_000;
/// How long a directory must appear expired, so that a jump of the wall clock deletes nothing.
const CONFIRMATION_TIME: Duration = Duration::from_secs(6 * 3_600);
/// How long consecutive released segments share a directory, in ms.
const SHARED_MS: u64 = 3_600_000;

/// The set-aside directories of an open store.
#[derive(Default)]
pub(crate) struct SetAsideDirectories {
    known: Mutex<Vec<(String, SetAside)>>,
    /// The time in the oldest note, and when that directory first appeared expired.
    expired_since: Mutex<Option<(u64, Monotonic)>>,
    /// The note and the end of the last released segment that was set aside.
    last_release: Mutex<Option<(SetAside, u64)>>,
    /// The total length of the released segments in the `known` directories.
    released_bytes: Mutex<u64>,
}

impl SetAsideDirectories {
    pub(crate) fn all(&self) -> Vec<(String, SetAside)> {
        self.known.lock().clone()
    }

    /// Returns the note of the directory that receives a released segment.
    pub(super) fn note_for_release(&self, segment: Range<u64>, now_ms: u64) -> SetAside {
        let known = self.all();
        let mut last = self.last_release.lock();
        let shared = last.filter(|(note, end)| {
            segment.start <= *end
                && now_ms.abs_diff(note.at_ms) < SHARED_MS
                && known.iter().any(|(_, listed)| listed == note)
        });
        let new = SetAside::new(SetAsideReason::EarlyRelease, segment.start, now_ms);
        let note = shared.map_or(new, |(note, _)| note);
        *last = Some((note, segment.end));
        note
    }

    /// Lists the directories again, because an operator may have removed them.
    pub(crate) async fn refresh(&self, disk: &Disk, layout: &Layout) -> io::Result<()> {
        let found = list(disk, layout).await?;
        let mut released_bytes = 0;
        for (directory, note) in &found {
            if note.reason == SetAsideReason::EarlyRelease {
                let segments = disk.list(&join(directory, "commitlog")).await?;
                let lengths = segments.iter().map(|segment| segment.len);
                released_bytes += lengths.filter(|len| *len != Entry::UNKNOWN_LEN).sum::<u64>();
            }
        }
        *self.released_bytes.lock() = released_bytes;
        *self.known.lock() = found;
        Ok(())
    }

    /// Returns the space that the disk would have without the released segments.
    pub(super) fn without_releases(&self, space: DiskSpace) -> DiskSpace {
        let available = space.available.saturating_add(*self.released_bytes.lock());
        DiskSpace { available, ..space }
    }

    /// Deletes the oldest directory if it has expired or the disk `needs_space`, unless a broker is
    /// running on it. Returns true if it was deleted.
    pub(super) async fn delete_oldest(
        &self,
        (disk, clock): (&Disk, &Clock),
        layout: &Layout,
        needs_space: bool,
    ) -> io::Result<bool> {
        if self.known.lock().is_empty() && self.last_release.lock().is_none() {
            return Ok(false);
        }
        self.refresh(disk, layout).await?;
        let all = self.all();
        let expired = all.first().filter(|(_, note)| self.has_expired(note, clock));
        let with_records = all.iter().find(|(_, note)| needs_space && !note.is_deleted);
        let Some((directory, note)) = expired.or(with_records) else { return Ok(false) };
        if disk.lock_holder(&join(directory, "lock")).await?.is_some() {
            return Ok(false);
        }
        tracing::warn!(directory, needs_space, "deleting set-aside records");
        if expired.is_some() {
            delete_set_aside(disk, directory).await?;
        } else {
            // The note stays, so that the cluster check reports the loss.
            empty_set_aside(disk, directory).await?;
            SetAside { is_deleted: true, ..*note }.save(disk, layout).await?;
        }
        self.refresh(disk, layout).await.map(|()| true)
    }

    fn has_expired(&self, note: &SetAside, clock: &Clock) -> bool {
        let now = clock.monotonic();
        let appears_expired = clock.now_ms().saturating_sub(note.at_ms) >= KEPT_MS;
        let mut since = self.expired_since.lock();
        let earlier = since.filter(|(at_ms, _)| *at_ms == note.at_ms);
        *since = appears_expired.then_some(earlier.unwrap_or((note.at_ms, now)));
        since.is_some_and(|(_, since)| now.since(since) >= CONFIRMATION_TIME)
    }
}

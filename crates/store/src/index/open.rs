//! Recovers the key index: keeps the trustworthy files, removes the rest, and determines where
//! reindexing starts.
//!
//! The index is derived from the log. A short, corrupt or missing file is therefore logged and
//! rebuilt, together with all later files. It never prevents the store from opening.

use std::io;

use bytes::Bytes;
use message::record::View;
use runtime::{Clock, Disk, EntryKind, SegmentFile};

use super::active::Active;
use super::format::{Header, Shape};
use super::key::keys_of;
use super::name;
use super::set::{Full, Index, State};
use crate::checkpoint::{Checkpoint, IndexMark};
use crate::commit_log::{BadRecord, Found, next_at, record_at};
use crate::config::StoreConfig;
use crate::layout::join;
use crate::segment_set::SegmentSet;

/// The maximum number of log bytes scanned to detect a missing file. If that many bytes contain no
/// key, no file is assumed to be missing.
const GAP_LEN_MAX: u64 = 64 << 20;

/// The results of log recovery that index recovery needs.
pub(crate) struct RecoveryInfo<'a> {
    /// hotfire's checkpoint, if there is a valid one.
    pub(crate) checkpoint: Option<&'a Checkpoint>,
    /// RocketMQ's `indexMsgTimestamp`. RocketMQ's checkpoint does not cover files that end later.
    pub(crate) index_timestamp: u64,
    /// Whether the log was truncated below the checkpoint. All files are then discarded, because
    /// they may point to truncated records.
    pub(crate) is_truncated: bool,
    /// Whether the previous process ended without a graceful shutdown.
    pub(crate) unclean: bool,
    /// The log's segments.
    pub(crate) log: &'a SegmentSet,
    /// The end offset of the log.
    pub(crate) end: u64,
}

/// The state of index recovery while it validates the files one by one.
struct Opening<'a> {
    disk: &'a Disk,
    directory: &'a str,
    shape: Shape,
    info: &'a RecoveryInfo<'a>,
    state: State,
}

/// Opens the index. Returns it with the log offset from which records must be reindexed, which is
/// `u64::MAX` if indexing is disabled.
///
/// # Errors
/// Returns an error if an I/O operation fails.
pub(crate) async fn open(
    (disk, clock): (&Disk, &Clock),
    directory: String,
    config: &StoreConfig,
    info: &RecoveryInfo<'_>,
) -> io::Result<(Index, u64)> {
    let shape = Shape { slots: config.index_slots, entries: config.index_entries };
    let state = State::default();
    let mut opening = Opening { disk, directory: &directory, shape, info, state };
    let names = opening.names().await?;
    opening.state.has_directory = !names.is_empty();
    let from = match config.index_enabled {
        true => opening.enabled(&names).await?,
        false => opening.disabled(&names).await?,
    };
    let (state, shape) = (opening.state, config.index_enabled.then_some(shape));
    Ok((Index::new((disk.clone(), clock.clone()), directory, shape, state), from))
}

impl Opening<'_> {
    /// Recovers an enabled index. Returns the log offset from which records must be reindexed.
    async fn enabled(&mut self, names: &[u64]) -> io::Result<u64> {
        let first = self.info.log.first().map_or(0, |segment| segment.base);
        let mut kept = if self.info.is_truncated { 0 } else { self.keep(names).await? };
        let checkpointed = self.info.checkpoint.filter(|_| self.is_whole(&names[..kept]));
        let (last, behind) = self.last_end().unwrap_or((first, first));
        let (mut from, mut start) = match checkpointed {
            // While queues are being rebuilt, the checkpoint can lag behind the contents of the
            // index.
            Some(page) => (page.durable_to, page.durable_to.max(behind)),
            None => (last, behind),
        };
        let is_checked = from > first && from <= self.info.end && checkpointed.is_none();
        if from > self.info.end || (is_checked && self.record(from)?.is_none()) {
            tracing::error!(
                self.directory,
                from,
                "the index does not match the CommitLog; rebuilding it"
            );
            (kept, from, start, self.state) = (0, first, first, State::default());
        }
        self.remove(&names[kept..]).await?;
        tracing::info!(self.directory, kept, of = names.len(), start, "opened the index");
        self.state.start = start;
        Ok(from.max(first))
    }

    /// Handles a disabled index. The files are kept in case indexing is enabled again. After an
    /// unclean shutdown, only the files that the checkpoint covers completely are kept, because a
    /// later startup could no longer detect that the newest file is incomplete.
    async fn disabled(&self, names: &[u64]) -> io::Result<u64> {
        if self.info.unclean {
            let newest = self.mark().map_or(0, |mark| mark.file);
            let kept = names.partition_point(|name| *name < newest);
            self.remove(&names[kept..]).await?;
        }
        Ok(u64::MAX)
    }

    /// Returns the names of all IndexFiles, oldest first.
    async fn names(&self) -> io::Result<Vec<u64>> {
        let mut names = Vec::new();
        for entry in self.disk.list(self.directory).await? {
            match name::parse(&entry.name).filter(|_| entry.kind == EntryKind::File) {
                Some(name) => names.push(name),
                None => tracing::warn!(
                    self.directory,
                    entry.name,
                    "ignoring a file that is not an IndexFile"
                ),
            }
        }
        Ok(names)
    }

    /// Returns the index state in hotfire's checkpoint, if any. A count of 0 means that none was
    /// recorded.
    fn mark(&self) -> Option<IndexMark> {
        self.info.checkpoint.map(|page| page.index).filter(|mark| mark.count > 0)
    }

    /// Returns true if a checkpoint without a count covers a file. Before a rebuild, the checkpoint
    /// names the last full file that was kept. RocketMQ's checkpoint has only a time.
    fn is_durable_without_mark(&self, name: u64, header: &Header) -> bool {
        match self.info.checkpoint.map_or(0, |page| page.index.file) {
            0 => header.end_timestamp <= self.info.index_timestamp,
            last_kept => name <= last_kept,
        }
    }

    /// Loads the files up to the first one that cannot be trusted. Returns the number of files
    /// kept.
    async fn keep(&mut self, names: &[u64]) -> io::Result<usize> {
        for (at, name) in names.iter().enumerate() {
            if !self.keep_one(*name, at + 1 == names.len()).await? {
                return Ok(at);
            }
        }
        Ok(names.len())
    }

    /// Returns true if hotfire's checkpoint records the index and the file that it names is the
    /// last one kept.
    fn is_whole(&self, kept: &[u64]) -> bool {
        self.mark().is_some_and(|mark| mark.file == kept.last().copied().unwrap_or(0))
    }

    /// Returns the log offset of the last record in the kept files, and the first offset whose keys
    /// may be missing. The last record of a full file may have had keys that did not fit, so it is
    /// indexed again, as in RocketMQ.
    fn last_end(&self) -> Option<(u64, u64)> {
        let active = self.state.active.as_ref().map(|active| active.header);
        match active.filter(|header| header.count > 1) {
            Some(header) => Some((header.end_physical, header.end_physical + 1)),
            None => self.last_full().map(|header| (header.end_physical, header.end_physical)),
        }
    }

    fn last_full(&self) -> Option<Header> {
        self.state.full.values().next_back().map(|full| full.header)
    }

    /// Returns the record that starts at log offset `offset`, if any. An I/O error is propagated,
    /// because it does not show whether the record exists.
    fn record(&self, offset: u64) -> io::Result<Option<Bytes>> {
        let Some(segment) = self.info.log.find(offset) else { return Ok(None) };
        match record_at(&segment, offset) {
            Ok(record) => Ok(Some(record)),
            Err(BadRecord::Disk(error)) => Err(unread(offset, &error)),
            Err(_) => Ok(None),
        }
    }

    /// Returns true if records with keys lie between the kept files and the file with `header`,
    /// which means that a file is missing.
    fn is_gap_before(&self, header: &Header) -> io::Result<bool> {
        // The active file ends at the checkpoint, so later files are rebuilt in any case.
        if self.state.active.is_some() {
            return Ok(false);
        }
        let kept = self.last_full().map(|header| header.end_physical);
        let keyed = self.first_keyed(kept)?;
        Ok(header.count > 1 && keyed.is_some_and(|keyed| keyed < header.begin_physical))
    }

    /// Returns the offset of the first record with keys after the record at `last`, or from the
    /// start of the log if `last` is no longer stored. Returns `None` if there is none within
    /// [`GAP_LEN_MAX`] bytes.
    fn first_keyed(&self, last: Option<u64>) -> io::Result<Option<u64>> {
        let Some(first) = self.info.log.first().map(|segment| segment.base) else {
            return Ok(None);
        };
        let last = last.filter(|last| *last >= first);
        let mut offset = last.unwrap_or(first);
        let limit = offset.saturating_add(GAP_LEN_MAX).min(self.info.end);
        while offset < limit {
            let Some(segment) = self.info.log.find(offset) else { return Ok(None) };
            let record = match next_at(&segment, offset) {
                Ok(Found::Record(record)) => record,
                // An unreadable record is no evidence of a missing file, and must not block startup.
                Err(BadRecord::Disk(_)) => return Ok(None),
                Ok(Found::SegmentEnd) | Err(_) => {
                    offset = segment.end();
                    continue;
                }
            };
            let has_keys = View::parse(&record).is_ok_and(|view| keys_of(&view).next().is_some());
            if has_keys && Some(offset) != last {
                return Ok(Some(offset));
            }
            offset += record.len() as u64;
        }
        Ok(None)
    }

    /// Loads one file if it can be trusted. Returns true if it was kept.
    async fn keep_one(&mut self, name: u64, is_newest: bool) -> io::Result<bool> {
        let Some((file, mut header)) = self.head(name).await? else { return Ok(false) };
        let is_checkpointed = match self.mark() {
            Some(mark) if name == mark.file => {
                header.count = mark.count;
                return self.keep_marked(name, file, header);
            }
            Some(mark) => name < mark.file,
            None => !self.info.unclean || self.is_durable_without_mark(name, &header),
        };
        if !is_checkpointed {
            tracing::warn!(self.directory, name, "an IndexFile is not covered by the checkpoint");
            return Ok(false);
        }
        if header.is_full(self.shape) {
            self.state.full.insert(name, Full { file, header, synced: true });
            return Ok(true);
        }
        if !is_newest {
            // This catches a file that a power loss left zero-filled, whose end time of 0 passes
            // the check above.
            tracing::error!(
                self.directory,
                name,
                "an IndexFile is not full although a newer one exists"
            );
            return Ok(false);
        }
        let active = Active::load(name, file.clone(), self.shape, header)?;
        let active = match active {
            Some(active) => Some(active),
            None => Active::rebuild(name, file, self.shape, (header, self.info.end))?,
        };
        Ok(self.set_active(name, active))
    }

    /// Loads the file that hotfire's checkpoint names as the newest.
    fn keep_marked(&mut self, name: u64, file: SegmentFile, header: Header) -> io::Result<bool> {
        let clean = !self.info.unclean;
        let loaded = match clean {
            true => Active::load(name, file.clone(), self.shape, header)?,
            false => None,
        };
        let active = match loaded {
            Some(active) => Some(active),
            None => Active::rebuild(name, file, self.shape, (header, self.info.end))?,
        };
        let active = active.map(|active| self.ended(active)).transpose()?;
        Ok(self.set_active(name, active))
    }

    fn set_active(&mut self, name: u64, active: Option<Active>) -> bool {
        if active.is_none() {
            tracing::error!(self.directory, name, "the entries of an IndexFile are corrupt");
        }
        self.state.active = active;
        self.state.active.is_some()
    }

    /// Corrects the header's end time from the last entry's record, because a crash may have left a
    /// different value.
    fn ended(&self, mut active: Active) -> io::Result<Active> {
        let record = match self.record(active.header.end_physical) {
            // After a graceful shutdown, the header is already correct.
            Err(_) if !self.info.unclean => None,
            record => record?,
        };
        let stored = record.and_then(|r| View::parse(&r).ok().map(|view| view.store_timestamp));
        if let Some(stored) = stored.filter(|_| active.header.count > 1) {
            active.header.end_timestamp = stored;
        }
        Ok(active)
    }

    /// Opens a file and reads its header. Returns `None` if the length or header is invalid, or if
    /// a file is missing before this one.
    async fn head(&self, name: u64) -> io::Result<Option<(SegmentFile, Header)>> {
        let path = join(self.directory, &name::text(name));
        let file = self.disk.open_sparse(&path).await?;
        let (len, expected) = (file.len(), self.shape.file_len());
        if len != expected {
            tracing::error!(path, len, expected, "an IndexFile has the wrong length");
            return Ok(None);
        }
        let bytes = file.slice(0, super::format::HEADER_LEN)?;
        let header = bytes.first_chunk().map(Header::decode);
        let follows = self.last_full().map_or(0, |header| header.end_physical);
        let valid = header.filter(|header| {
            let in_order = header.begin_physical <= header.end_physical || header.count <= 1;
            let in_place = header.begin_physical >= follows || header.count <= 1;
            header.count <= self.shape.entries && in_order && in_place
        });
        if valid.is_none() {
            tracing::error!(path, ?header, "the header of an IndexFile is corrupt");
        }
        let gap = valid.map(|header| self.is_gap_before(&header)).transpose()?.unwrap_or(false);
        if gap {
            tracing::error!(path, "an IndexFile is missing before this one");
        }
        Ok(valid.filter(|_| !gap).map(|header| (file, header)))
    }

    /// Removes files, newest first. Each removal is durable before the next.
    async fn remove(&self, names: &[u64]) -> io::Result<()> {
        for name in names.iter().rev() {
            tracing::warn!(
                self.directory,
                name,
                "removing an IndexFile; it will be rebuilt from the CommitLog"
            );
            self.disk.remove_file(&join(self.directory, &name::text(*name))).await?;
            self.disk.sync_dir(self.directory).await?;
        }
        Ok(())
    }
}

/// Adds the log offset to the error of a failed log read.
fn unread(offset: u64, error: &io::Error) -> io::Error {
    let what = format!("failed to read CommitLog offset {offset}: {error}");
    io::Error::new(error.kind(), what)
}

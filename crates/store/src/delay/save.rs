//! Loads the delay index at startup and saves it as the log grows.
//!
//! ```text
//! delay/manifest                 the live runs, replaced atomically
//! delay/00000000000000000007.run sorted entries, written once
//! ```
//!
//! The safety of a message does not depend on these files, because they can be rebuilt from the
//! log. They let a startup read only the end of the log.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use runtime::Disk;
use runtime::sync::{Closed, Mutex, Stop, Watermark, yield_now};

use super::entry::Entry;
use super::index::{DelayIndex, Scan};
use super::manifest::{Manifest, RunMark};
use super::run::{Reader, Run, Writer, is_long_enough};
use crate::error::if_exists;
use crate::layout::join;

/// The index is saved after this many log bytes have been dispatched, because recovery from an
/// unclean shutdown must read them again.
const SAVE_LEN: u64 = 64 << 20;
/// The number of entries merged between yields.
const MERGED_AT_ONCE: usize = 4096;

/// Saves the delay index to disk.
pub(crate) struct Saver {
    disk: Disk,
    directory: String,
    /// The log's `flushed` watermark.
    flushed: Watermark,
    /// The log's watermark for requesting an immediate flush.
    flush_wanted: Watermark,
    index: Arc<DelayIndex>,
    /// Serializes saves.
    saving: tokio::sync::Mutex<()>,
    /// Nonzero if a manifest exists, whether this process or an earlier one wrote it.
    has_manifest: Watermark,
    last: Mutex<Saved>,
}

/// The result of a save.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Saved {
    /// The log offset from which the next startup must apply records to the index.
    pub(crate) position: u64,
    /// All messages due before this time are durably delivered. `None` if no message is pending.
    pub(crate) first_due_ms: Option<u64>,
    /// The corrupt log ranges whose messages `first_due_ms` does not cover.
    pub(crate) skipped: Vec<Range<u64>>,
}

/// An error from saving the index.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SaveError {
    #[error("failed to write the delay index: {0}")]
    Disk(#[from] io::Error),
    #[error("{0}")]
    Closed(#[from] Closed),
}

/// The delay index as loaded at startup.
pub(crate) struct Found {
    pub(crate) index: DelayIndex,
    pub(crate) has_manifest: bool,
}

/// The kinds of delayed messages that a store has ever contained.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct EverDelayed {
    /// Excludes expired messages, because they would cause a rebuild at every startup.
    pub(crate) by_level: bool,
    pub(crate) by_time: bool,
}

/// Opens the index for a log that spans `log` and that is dispatched from `dispatched_from` in any
/// case.
///
/// 1. If the manifest is valid, the index resumes from the manifest's position.
/// 2. The index is rebuilt from the whole log if the manifest is corrupt, or has skipped a range that
///    is in the log and not `quarantined`. It is also rebuilt if the manifest is missing but there are
///    runs, or timer messages, which RocketMQ 4.9 does not have.
/// 3. Otherwise, messages with a delay level were written by RocketMQ, or the index was lost. The whole
///    log is read, and the index is incomplete until the delivery task applies RocketMQ's progress.
pub(crate) async fn open(
    disk: &Disk,
    directory: &str,
    in_memory_max: u64,
    log: Range<u64>,
    (dispatched_from, ever): (u64, EverDelayed),
    quarantined: &[Range<u64>],
) -> io::Result<Found> {
    let mut files = disk.list(directory).await?;
    files.retain(|file| file.kind == runtime::EntryKind::File && is_run_name(&file.name));
    let has_runs = files.iter().any(|file| file.name.ends_with(RUN_SUFFIX));
    let manifest = if_exists(disk.read(&join(directory, MANIFEST)).await)?;
    let manifest = manifest.as_deref().map(Manifest::decode);
    let new_index = |position, is_complete| {
        let index = DelayIndex::new(in_memory_max, position, is_complete);
        index.forget_below(log.start);
        index
    };
    let fresh = |position, is_complete| Found {
        index: new_index(position, is_complete).skipping(quarantined),
        has_manifest: false,
    };
    let is_corrupt = matches!(manifest, Some(None));
    let manifest = match manifest {
        None if has_runs || ever.by_time => None,
        None if ever.by_level => return Ok(fresh(log.start, false)),
        None => return Ok(fresh(dispatched_from, true)),
        Some(manifest) => manifest,
    };
    // With a corrupt manifest, assume that the log was truncated. Duplicates are acceptable, but
    // lost messages are not.
    let is_truncated =
        manifest.as_ref().map_or(is_corrupt, |found| found.is_of_truncated_log(log.end));
    if let Some(manifest) = manifest.filter(|manifest| manifest.position <= log.end)
        && manifest.skips_only(quarantined, log.start)
        && let Some(runs) = open_runs(disk, directory, &manifest).await?
    {
        for file in files.iter().filter(|file| file.name.ends_with(RUN_SUFFIX)) {
            if !manifest.runs.iter().any(|run| file.name == run_name(run.number)) {
                disk.remove_file(&join(directory, &file.name)).await?;
            }
        }
        let from = manifest.position.max(log.start);
        let index = DelayIndex::new(in_memory_max, from, true).of_truncated_log(is_truncated);
        index.restore(manifest.numbered(), runs, log.start);
        return Ok(Found { index, has_manifest: true });
    }
    tracing::warn!(
        directory,
        "the delay index is missing or unusable; rebuilding it from the whole CommitLog"
    );
    // Write a manifest before removing the runs. A startup that finds neither would assume a
    // RocketMQ store. The manifest also records the truncation for later
    // startups, until the next save.
    let noted_to = if is_truncated { u64::MAX } else { log.end };
    write(disk, directory, &Manifest::for_rebuild(noted_to)).await?;
    for file in files.iter().filter(|file| file.name.ends_with(RUN_SUFFIX)) {
        disk.remove_file(&join(directory, &file.name)).await?;
    }
    let index = new_index(log.start, true).of_truncated_log(is_truncated);
    Ok(Found { index, has_manifest: true })
}

/// Ensures that a replica has a manifest, writing one that requests a rebuild if necessary. Without
/// a manifest, an older version would assume a RocketMQ store and redeliver the
/// messages that the previous master had delivered.
pub(crate) async fn prepare_follower(disk: &Disk, directory: &str) -> io::Result<()> {
    if if_exists(disk.read(&join(directory, MANIFEST)).await)?.is_none() {
        write(disk, directory, &Manifest::default()).await?;
    }
    Ok(())
}

/// Durably replaces the manifest. A default manifest requests a rebuild from the log.
async fn write(disk: &Disk, directory: &str, manifest: &Manifest) -> io::Result<()> {
    disk.create_dir(directory).await?;
    disk.replace(&join(directory, MANIFEST), &manifest.encode()).await
}

const MANIFEST: &str = "manifest";
const RUN_SUFFIX: &str = ".run";

fn is_run_name(name: &str) -> bool {
    name.strip_suffix(RUN_SUFFIX).is_some_and(|number| number.parse::<u64>().is_ok())
}

fn run_name(number: u64) -> String {
    format!("{number:020}{RUN_SUFFIX}")
}

/// Opens the runs listed in `manifest`. Returns `None` if any of them is missing, short or corrupt.
async fn open_runs(
    disk: &Disk,
    directory: &str,
    manifest: &Manifest,
) -> io::Result<Option<Vec<Run>>> {
    let mut runs = Vec::new();
    for &RunMark { number, len, head } in &manifest.runs {
        let file = if_exists(disk.open_sparse(&join(directory, &run_name(number))).await)?;
        let Some(file) = file.filter(|file| is_long_enough(file, len)) else { return Ok(None) };
        runs.push(Run::in_file(number, file, len, head));
    }
    Ok(Some(runs).filter(|runs| !runs.iter().any(Run::has_corrupt_page)))
}

impl Saver {
    pub(crate) fn new(
        disk: Disk,
        directory: String,
        (flushed, flush_wanted): (Watermark, Watermark),
        index: Arc<DelayIndex>,
        has_manifest: bool,
    ) -> Self {
        let skipped = index.skipped_before(index.from());
        let last = Saved { position: index.from(), first_due_ms: Some(0), skipped };
        Self {
            disk,
            directory,
            flushed,
            flush_wanted,
            index,
            saving: tokio::sync::Mutex::default(),
            has_manifest: Watermark::new(u64::from(has_manifest)),
            last: Mutex::new(last),
        }
    }

    /// Returns the delay index.
    pub(crate) fn index(&self) -> &Arc<DelayIndex> {
        &self.index
    }

    /// Saves the index whenever the log has grown by [`SAVE_LEN`] or too many entries are in
    /// memory. Runs until `stop` is raised or the store fails.
    pub(crate) async fn keep_saving(self: Arc<Self>, dispatched: Watermark, stop: Stop) {
        loop {
            let grown = dispatched.wait(dispatched.reached().saturating_add(SAVE_LEN));
            let over_limit = self.index.over_limit().wait(self.index.over_limit().reached() + 1);
            tokio::select! {
                biased;
                () = stop.stopped() => return,
                _ = grown => {}
                _ = over_limit => {}
            }
            match self.save().await {
                Ok(_) => {}
                Err(SaveError::Closed(_)) => return,
                Err(error) => {
                    tracing::warn!(%error, "failed to save the delay index; retrying later")
                }
            }
        }
    }

    /// Ensures that a manifest exists before the first delivery. Without one, the next startup
    /// would read the whole log, and an older version would redeliver messages.
    ///
    /// The manifest's position must be durable. Otherwise a power loss could truncate the log below
    /// that position, new delayed messages could be stored in between, and the next startup would
    /// skip them.
    pub(crate) async fn begin(&self) -> Result<(), SaveError> {
        if self.has_manifest.reached() > 0 {
            return Ok(());
        }
        let _one_at_a_time = self.saving.lock().await;
        if self.has_manifest.reached() == 0
            && let Some(position) = self.index.first_parked()
        {
            self.flush_wanted.raise_to(position);
            self.flushed.wait(position).await?;
            let skipped = self.index.skipped_before(position);
            self.write(Manifest { position, skipped, ..Manifest::default() }).await?;
        }
        Ok(())
    }

    /// Saves the current index after flushing the log up to the index's position. Returns `None` if
    /// the index is incomplete, corrupt or unreadable. Writes nothing in a store that has no
    /// delayed messages.
    pub(crate) async fn save(&self) -> Result<Option<Saved>, SaveError> {
        let _one_at_a_time = self.saving.lock().await;
        let last = self.last.lock().clone();
        let is_repaired = last.skipped != self.index.skipped_before(last.position);
        let is_known = self.index.is_complete() && !self.index.is_corrupt();
        if last.position == self.index.position() && is_known && !is_repaired {
            return Ok(Some(last));
        }
        let mut obsolete = self.merge().await?;
        let Some(frozen) = self.index.freeze() else {
            if self.index.is_corrupt() {
                // Make the next startup rebuild the index.
                let noted_to = if self.index.is_truncated() { u64::MAX } else { last.position };
                self.write(Manifest::for_rebuild(noted_to)).await?;
            }
            return Ok(None);
        };
        let saved = Saved {
            position: frozen.manifest.position,
            first_due_ms: frozen.first_due_ms,
            skipped: frozen.manifest.skipped.clone(),
        };
        if self.index.first_parked().is_some() || self.has_manifest.reached() > 0 {
            self.flush_wanted.raise_to(saved.position);
            self.flushed.wait(saved.position).await?;
            self.write_runs().await?;
            self.write(frozen.manifest).await?;
            obsolete.extend(frozen.used_up);
            for number in obsolete {
                self.remove(&run_name(number)).await;
            }
        }
        *self.last.lock() = saved.clone();
        Ok(Some(saved))
    }

    /// Returns the log offset up to which the index has been saved.
    pub(crate) fn saved_to(&self) -> u64 {
        self.last.lock().position
    }

    async fn write(&self, mut manifest: Manifest) -> io::Result<()> {
        // The segments before the floor may only be missing. If they return, the index is rebuilt.
        let floor = self.index.floor();
        if floor > 0 {
            manifest.skipped.push(0..floor);
        }
        write(&self.disk, &self.directory, &manifest).await?;
        self.has_manifest.raise_to(1);
        Ok(())
    }

    /// Removes a run file. If that fails, the next startup removes it.
    async fn remove(&self, name: &str) {
        if let Err(error) = if_exists(self.disk.remove_file(&join(&self.directory, name)).await) {
            tracing::warn!(name, %error, "failed to remove a delay index file");
        }
    }

    /// Writes the runs that exist only in memory.
    async fn write_runs(&self) -> io::Result<()> {
        for (number, entries) in self.index.unwritten() {
            let mut writer = self.create(number, entries.len() as u64).await?;
            entries.iter().try_for_each(|entry| writer.put(*entry))?;
            let (file, _) = writer.finish().await?;
            self.disk.sync_dir(&self.directory).await?;
            self.index.written(number, file);
        }
        Ok(())
    }

    async fn create(&self, number: u64, len: u64) -> io::Result<Writer> {
        self.disk.create_dir(&self.directory).await?;
        let path = join(&self.directory, &run_name(number));
        // A failed earlier attempt may have left the file behind.
        if_exists(self.disk.remove_file(&path).await)?;
        Writer::create(&self.disk, &path, len).await
    }

    /// Merges the smaller half of the runs if there are too many. Returns the numbers of the input
    /// runs, whose files can be removed once a manifest without them is written.
    async fn merge(&self) -> io::Result<Vec<u64>> {
        let Some((number, inputs)) = self.index.to_merge() else { return Ok(Vec::new()) };
        let numbers: Vec<u64> = inputs.iter().map(|(number, _)| *number).collect();
        let readers: Vec<Reader> = inputs.into_iter().map(|(_, reader)| reader).collect();
        let len = readers.iter().map(Reader::left).sum();
        let mut writer = self.create(number, len).await?;
        let (mut scan, mut dropped) = (Scan::of(readers), Vec::new());
        let mut batch: Vec<Entry> = Vec::new();
        loop {
            while batch.len() < MERGED_AT_ONCE
                && let Some(entry) =
                    scan.next().await.inspect_err(|error| self.index.unreadable(error))?
            {
                batch.push(entry);
            }
            if batch.is_empty() {
                break;
            }
            dropped.extend(self.index.split_done(&mut batch));
            batch.drain(..).try_for_each(|entry| writer.put(entry))?;
            yield_now().await;
        }
        let (file, written) = writer.finish().await?;
        self.disk.sync_dir(&self.directory).await?;
        self.index.merged(&numbers, Run::in_file(number, file, written, 0), &dropped)?;
        Ok(numbers)
    }
}

//! Converts a DLedger store into a plain store in another directory.
//!
//! Each source segment becomes a CommitLog segment with the same name and length, without the
//! DLedger entry headers. Queue offsets are stored in the records, so the broker's tables stay valid
//! and are copied unchanged. Log offsets change, so the ConsumeQueues and the key index are left
//! for the first startup to build.
//!
//! *Invariant:* the target has a marker file from before its first data is written until all of
//! its data is durable. A broker refuses a store with that marker, and a new import replaces it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use message::record::{MAGIC_BLANK, PHYSICAL_OFFSET_AT, View};
use message::{TransactionType, topic};
use runtime::sync::yield_now;
use runtime::{Disk, EntryKind};

use super::format::{DLEDGER_PREFIX, StoreFiles, Unsupported, is_dledger_directory};
use super::log_files::{LogFile, LogFiles};
use super::segment_reader::Item;
use crate::commit_log::has_queue_offset;
use crate::error::if_exists;
use crate::layout::{Layout, StorePaths, join, parent, segment_name};

/// The number of bytes written at a time.
const WRITE_LEN: usize = 1 << 20;
/// The distance from a record's prepared transaction offset to its body.
const PREPARED_OFFSET_BEFORE_BODY: usize = 12;

/// The settings that locate a DLedger log.
#[derive(Clone, Debug, Default)]
pub struct DledgerPaths {
    /// `dLegerSelfId`. It is needed only if the store has directories of several members.
    pub member: Option<String>,
    /// `storePathDLedgerCommitLog`, as a path on the store's disk.
    pub data: Option<String>,
}

/// An error from importing a store. The source has not been modified.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ImportError {
    /// The source has no DLedger log.
    #[error(
        "found no DLedger segments in {directory}; if storePathDLedgerCommitLog is set, pass the \
         broker's configuration file. A store without DLedger needs no import"
    )]
    NoLog {
        /// The directory that should contain the segments.
        directory: String,
    },
    /// The source has the logs of several DLedger members.
    #[error("the store has several DLedger directories ({names}); set dLegerSelfId to select one")]
    SeveralMembers {
        /// The names of the directories.
        names: String,
    },
    /// The source uses a feature that hotfire lacks.
    #[error(transparent)]
    Unsupported(#[from] Unsupported),
    /// A broker is running on the source.
    #[error("the source is locked by {holder}; stop the broker first")]
    Running {
        /// A description of the process that holds the lock.
        holder: String,
    },
    /// The target contains other files.
    #[error("the target already contains {name}; specify an empty or new directory")]
    TargetNotEmpty {
        /// The name of one entry of the target.
        name: String,
    },
    /// Committed entries of the source are missing or invalid.
    #[error(
        "the log is corrupt or incomplete in {path} at offset {offset} ({cause}); import the store \
         of another member of the DLedger group"
    )]
    Corrupt {
        /// The segment.
        path: String,
        /// The log offset of the first invalid or missing entry.
        offset: u64,
        /// A description of the corruption.
        cause: String,
    },
    /// An I/O operation failed.
    #[error("{0}; check the disks and run the import again")]
    Disk(#[from] io::Error),
}

/// The result of an import.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ImportSummary {
    /// The number of records.
    pub records: u64,
    /// The total length of the records in bytes.
    pub record_bytes: u64,
    /// The number of queues, including those whose messages have all expired.
    pub queues: u64,
    /// The number of imported entries after DLedger's last checkpointed commit index, or `None` if
    /// the source has no readable checkpoint.
    pub unconfirmed_entries: Option<u64>,
    /// The source's log offset of a torn last entry, which was not imported.
    pub torn_at: Option<u64>,
}

/// A stopped DLedger store that can be imported.
pub struct DledgerStore {
    files: StoreFiles,
    /// The segments from before a conversion to DLedger, if any, followed by DLedger's segments.
    log: LogFiles,
    /// The number of entries that DLedger's checkpoint reports as committed.
    committed: Option<u64>,
}

impl DledgerStore {
    /// Finds the DLedger log of a store.
    ///
    /// # Errors
    /// Returns an error if the store is in use, has no complete DLedger log, or has unsupported
    /// parts.
    pub async fn open(files: StoreFiles, paths: &DledgerPaths) -> Result<Self, ImportError> {
        refuse_running(&files).await?;
        let disk = &files.disk;
        let root = disk.list(files.layout.root()).await?;
        if let Some(unsupported) = files.unsupported_part(&root).await? {
            return Err(unsupported.into());
        }
        let names = root.iter().filter(|entry| is_dledger_directory(entry));
        let names: Vec<&str> = names.map(|entry| entry.name.as_str()).collect();
        let member = match (&paths.member, &names[..]) {
            (Some(member), _) => files.path(&format!("{DLEDGER_PREFIX}{member}")),
            (None, [name]) => files.path(name),
            (None, []) => files.path(&format!("{DLEDGER_PREFIX}*")),
            (None, _) => return Err(ImportError::SeveralMembers { names: names.join(", ") }),
        };
        let directory = paths.data.clone().unwrap_or_else(|| join(&member, "data"));
        let mut dledger = LogFile::list(disk, &directory, true).await?;
        let Some(first) = dledger.first().cloned() else {
            return Err(ImportError::NoLog { directory });
        };
        LogFile::drop_unwritten(disk, &mut dledger).await?;
        if dledger.is_empty() {
            // The first segment determines the offset at which the empty log starts.
            dledger.push(first);
        }
        let LogFiles(mut log) = files.commit_log().await?;
        LogFile::drop_unwritten(disk, &mut log).await?;
        log.extend(dledger);
        if let Some((file, next)) = LogFile::first_gap(&log) {
            let cause = format!("the next segment is {}, which does not start there", next.path);
            return Err(ImportError::Corrupt {
                path: file.path.clone(),
                offset: file.end(),
                cause,
            });
        }
        let checkpoint = if_exists(disk.read(&join(&member, "checkpoint")).await)?;
        let committed = checkpoint.as_deref().and_then(committed_entries);
        Ok(Self { files, log: LogFiles(log), committed })
    }

    /// Returns the store's files.
    pub fn files(&self) -> &StoreFiles {
        &self.files
    }

    /// Returns the store's log.
    pub fn log(&self) -> &LogFiles {
        &self.log
    }

    /// Writes a plain store to `root` on `target`. The directory must be empty or contain an
    /// interrupted import. `progress` counts up to [`LogFiles::bytes`].
    ///
    /// # Errors
    /// Returns an [`ImportError`]. A broker refuses the target until an import succeeds.
    pub async fn import(
        &self,
        target: &Disk,
        root: &str,
        progress: &AtomicU64,
    ) -> Result<ImportSummary, ImportError> {
        let layout = Layout::with(root, &StorePaths::default());
        // Check before locking too, because taking the lock creates a file.
        refuse_foreign_files(target, &layout).await?;
        target.create_dir(root).await?;
        let _lock = target.lock(&layout.lock()).await?;
        refuse_foreign_files(target, &layout).await?;
        target.write(&layout.import_marker(), &[]).await?;
        target.sync_file(&layout.import_marker()).await?;
        target.sync_dir(root).await?;
        for directory in [layout.commit_log(), layout.queues(), layout.config()] {
            remove_files(target, &directory).await?;
            target.create_dir(&directory).await?;
        }
        let mut converter = Converter::default();
        let mut summary = self.copy_log(target, &layout, &mut converter, progress).await?;
        summary.queues = converter.queues.values().map(|ids| ids.len() as u64).sum();
        summary.queues += self.copy_expired_queues(target, &layout, &converter).await?;
        self.copy_tables(target, &layout).await?;
        target.sync_all().await?;
        refuse_running(&self.files).await?;
        target.remove_file(&layout.import_marker()).await?;
        target.sync_dir(root).await?;
        Ok(summary)
    }

    async fn copy_log(
        &self,
        target: &Disk,
        layout: &Layout,
        converter: &mut Converter,
        progress: &AtomicU64,
    ) -> Result<ImportSummary, ImportError> {
        let LogFiles(files) = &self.log;
        let start = files.first().map_or(0, |first| first.base);
        let (mut summary, mut last_index) = (ImportSummary::default(), None);
        for (number, file) in files.iter().enumerate() {
            let mut reader = file.reader(&self.files.disk).await?;
            reader.last_index = last_index;
            let path = join(&layout.commit_log(), &segment_name(file.base));
            let output = target.create_sparse(&path, file.len).await?;
            let (mut buffer, mut written) = (Vec::new(), 0);
            let end = loop {
                match reader.next()? {
                    Item::Record(record) => {
                        let offset = file.base + written + buffer.len() as u64;
                        converter.convert(&record, offset, &mut buffer)?;
                        summary.records += 1;
                        summary.record_bytes += record.len() as u64;
                    }
                    Item::EmptyEntry => {}
                    end => break end,
                }
                if buffer.len() >= WRITE_LEN {
                    output.write_at(written, &[&buffer])?;
                    written += buffer.len() as u64;
                    buffer.clear();
                    progress.store(reader.offset() - start, Ordering::Relaxed);
                    yield_now().await;
                }
            };
            last_index = reader.last_index;
            let entries = last_index.map_or(0, |index| index.saturating_add(1));
            let is_last = number + 1 == files.len();
            let is_complete = is_last && entries >= self.committed.unwrap_or(0);
            let corrupt = |cause: &str| ImportError::Corrupt {
                path: file.path.clone(),
                offset: reader.offset(),
                cause: cause.to_owned(),
            };
            match end {
                Item::Padding if !is_last => {
                    let left = file.len - written - buffer.len() as u64;
                    buffer.extend((left as u32).to_be_bytes());
                    buffer.extend(MAGIC_BLANK.to_be_bytes());
                }
                // Only a crash leaves a torn entry, and only after the committed ones.
                Item::Invalid(_) if is_complete && self.was_unclean().await? => {
                    summary.torn_at = Some(reader.offset());
                }
                Item::Invalid(cause) => return Err(corrupt(cause)),
                _ if is_complete => {}
                _ => return Err(corrupt("committed entries are missing")),
            }
            output.write_at(written, &[&buffer])?;
            output.sync(0..file.len).await?;
            progress.store(file.end() - start, Ordering::Relaxed);
            summary.unconfirmed_entries = self.committed.map(|count| entries.saturating_sub(count));
        }
        Ok(summary)
    }

    /// Returns true if RocketMQ did not shut down gracefully.
    async fn was_unclean(&self) -> io::Result<bool> {
        Ok(if_exists(self.files.disk.read(&self.files.layout.default_abort()).await)?.is_some())
    }

    /// Copies the files of the queues that have no records in the log, and returns the number of
    /// those queues. Without its files, such a queue would restart at offset 0.
    async fn copy_expired_queues(
        &self,
        target: &Disk,
        layout: &Layout,
        converter: &Converter,
    ) -> io::Result<u64> {
        let (source, directory) = (&self.files.disk, self.files.layout.queues());
        let mut copied = BTreeSet::new();
        for entry in source.walk(&directory).await? {
            let parts: Vec<&str> = entry.name.split('/').collect();
            let [topic, queue, _] = parts[..] else { continue };
            let Ok(queue_id) = queue.parse::<u32>() else { continue };
            let has_records =
                converter.queues.get(topic).is_some_and(|ids| ids.contains(&queue_id));
            if has_records || entry.kind != EntryKind::File || entry.len == 0 {
                continue;
            }
            let file = source.open_sparse(&join(&directory, &entry.name)).await?;
            let path = join(&layout.queues(), &entry.name);
            target.create_dir(parent(&path)).await?;
            let data = file.slice(0, file.data_end()?.min(entry.len))?;
            target.create_sparse(&path, entry.len).await?.write_at(0, &[&data])?;
            copied.insert((topic.to_owned(), queue_id));
        }
        Ok(copied.len() as u64)
    }

    /// Copies the broker's tables, such as its topics, groups and offsets.
    async fn copy_tables(&self, target: &Disk, layout: &Layout) -> io::Result<()> {
        let (source, directory) = (&self.files.disk, self.files.layout.config());
        for entry in source.list(&directory).await? {
            if entry.kind == EntryKind::File {
                let table = source.read(&join(&directory, &entry.name)).await?;
                target.write(&join(&layout.config(), &entry.name), &table).await?;
            }
        }
        Ok(())
    }
}

/// Rewrites the log offsets in records.
#[derive(Default)]
struct Converter {
    /// The old and new log offsets of the half messages that have moved, in log order.
    moved_halves: Vec<(u64, u64)>,
    /// The old log offset of the first record that has moved.
    first_moved: Option<u64>,
    /// The IDs of each topic's queues that have records.
    queues: BTreeMap<String, BTreeSet<u32>>,
}

impl Converter {
    /// Appends `record` to `buffer`, adjusted for its new log offset `offset`.
    fn convert(&mut self, record: &[u8], offset: u64, buffer: &mut Vec<u8>) -> io::Result<()> {
        let view = View::parse(record).map_err(io::Error::other)?;
        let start = buffer.len();
        buffer.extend_from_slice(record);
        let mut set = |at: usize, value: u64| {
            buffer[start + at..][..8].copy_from_slice(&value.to_be_bytes());
        };
        set(PHYSICAL_OFFSET_AT, offset);
        if view.physical_offset.0 != offset {
            self.first_moved.get_or_insert(view.physical_offset.0);
            if view.topic == topic::TRANS_HALF {
                self.moved_halves.push((view.physical_offset.0, offset));
            }
        }
        if view.sys_flag.transaction() == TransactionType::Commit {
            let half = self.new_half_offset(view.prepared_transaction_offset.0);
            set(view.body_at - PREPARED_OFFSET_BEFORE_BODY, half);
        }
        if has_queue_offset(view.sys_flag) {
            // Allocate the topic's name only for its first record.
            if let Some(ids) = self.queues.get_mut(view.topic) {
                ids.insert(view.queue_id);
            } else {
                self.queues.insert(view.topic.into(), [view.queue_id].into());
            }
        }
        Ok(())
    }

    /// Returns the new log offset of the half message that was at `old`. Recovery treats the half
    /// message at that offset as committed, so an unknown offset must not match any record.
    fn new_half_offset(&self, old: u64) -> u64 {
        match self.moved_halves.binary_search_by_key(&old, |(old, _)| *old) {
            Ok(found) => self.moved_halves[found].1,
            Err(_) if self.first_moved.is_none_or(|first| old < first) => old,
            Err(_) => u64::MAX,
        }
    }
}

/// Parses the number of committed entries from DLedger's checkpoint, a properties file.
fn committed_entries(checkpoint: &[u8]) -> Option<u64> {
    let mut lines = std::str::from_utf8(checkpoint).ok()?.lines();
    let index: i64 =
        lines.find_map(|line| line.strip_prefix("committedIndex="))?.trim().parse().ok()?;
    u64::try_from(index.checked_add(1)?).ok()
}

/// Fails if a broker has locked the store. Taking the lock instead would modify the lock file.
async fn refuse_running(files: &StoreFiles) -> Result<(), ImportError> {
    match files.disk.lock_holder(&files.layout.lock()).await? {
        Some(holder) => Err(ImportError::Running { holder }),
        None => Ok(()),
    }
}

/// Fails unless the target is empty or contains an interrupted import.
async fn refuse_foreign_files(target: &Disk, layout: &Layout) -> Result<(), ImportError> {
    let entries = target.list(layout.root()).await?;
    if entries.iter().any(|entry| join(layout.root(), &entry.name) == layout.import_marker()) {
        return Ok(());
    }
    match entries.into_iter().find(|entry| !["lock", "lost+found"].contains(&&*entry.name)) {
        Some(entry) => Err(ImportError::TargetNotEmpty { name: entry.name }),
        None => Ok(()),
    }
}

/// Removes the files below `directory`.
async fn remove_files(disk: &Disk, directory: &str) -> io::Result<()> {
    for entry in disk.walk(directory).await? {
        if entry.kind == EntryKind::File {
            disk.remove_file(&join(directory, &entry.name)).await?;
        }
    }
    Ok(())
}

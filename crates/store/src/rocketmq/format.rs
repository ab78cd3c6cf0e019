//! Detects the RocketMQ store formats that hotfire cannot serve, from the files that they create.
//! Recovery would otherwise ignore or remove their data.

use std::io;

use bytes::Bytes;
use message::topic;
use runtime::{Disk, Entry, EntryKind};

use super::log_files::{LogFile, LogFiles};
use super::segment_reader::{Item, ZERO_BYTE};
use crate::checkpoint::{Checkpoint, MARK_AT, Times};
use crate::error::if_exists;
use crate::layout::{Layout, StorePaths, join};

/// The remedy for a format that can be neither opened nor imported.
pub const SIDE_BY_SIDE: &str = "start hotfire on an empty store under a new broker name, and keep \
    RocketMQ running until its messages are consumed (see \"Run side by side\" in the migration \
    guide)";

/// The prefix of the topic in which RocketMQ 5 records popped messages and their acknowledgements.
/// The cluster name follows it.
pub const REVIVE_PREFIX: &str = "rmq_sys_REVIVE_LOG_";

/// The prefix of a DLedger member's directory. The member's ID follows it.
pub(super) const DLEDGER_PREFIX: &str = "dledger-";
/// The RocksDB databases that contain data which hotfire needs, with the setting that enables each.
const ROCKSDB_DIRECTORIES: [(&str, &str); 5] = [
    ("config/topics", "RocksDB metadata (storeType=defaultRocksDB)"),
    ("config/subscriptionGroups", "RocksDB metadata (storeType=defaultRocksDB)"),
    ("config/consumerOffsets", "RocksDB metadata (storeType=defaultRocksDB)"),
    ("config/rdb", "RocksDB metadata (configManagerVersion=v2)"),
    ("kvStore", "RocksDB POP state (popConsumerKVServiceInit)"),
];
/// The file that every RocksDB database has.
const ROCKSDB_FILE: &str = "CURRENT";

/// A reason why hotfire cannot serve a RocketMQ store.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the store uses {feature} ({evidence}); {remedy}")]
pub struct Unsupported {
    /// The name of the RocketMQ format or feature.
    pub feature: &'static str,
    /// The file, topic or group that shows that the store uses the feature.
    pub evidence: String,
    /// The steps that the operator should take.
    pub remedy: &'static str,
}

impl Unsupported {
    /// Creates the reason for a feature whose only remedy is [`SIDE_BY_SIDE`].
    pub fn new(feature: &'static str, evidence: String) -> Self {
        Self { feature, evidence, remedy: SIDE_BY_SIDE }
    }

    fn at(feature: &'static str, path: &str) -> Self {
        Self::new(feature, format!("found {path}"))
    }
}

/// Read-only access to the files of a store that is not open.
pub struct StoreFiles {
    pub(super) disk: Disk,
    pub(super) layout: Layout,
    checkpoint: Option<Bytes>,
}

impl StoreFiles {
    /// Reads the checkpoint of the store in `root`, which need not exist.
    ///
    /// # Errors
    /// Returns an error if the checkpoint cannot be read.
    pub async fn open(disk: &Disk, root: &str, paths: &StorePaths) -> io::Result<Self> {
        let layout = Layout::with(root, paths);
        let mut checkpoint = if_exists(disk.read(&layout.checkpoint()).await)?;
        if checkpoint.is_none() && paths.checkpoint.is_some() {
            checkpoint = if_exists(disk.read(&layout.default_checkpoint()).await)?;
        }
        Ok(Self { disk: disk.clone(), layout, checkpoint })
    }

    /// Returns true if hotfire was the last broker to run on the store.
    pub fn is_owned_by_hotfire(&self) -> bool {
        self.checkpoint.as_deref().and_then(Checkpoint::decode).is_some()
    }

    /// Reads the file `name` in the store's `config` directory. Returns `None` if it is missing.
    ///
    /// # Errors
    /// Returns an error if the file cannot be read.
    pub async fn table(&self, name: &str) -> io::Result<Option<Bytes>> {
        if_exists(self.disk.read(&join(&self.layout.config(), name)).await)
    }

    /// Returns the store's disk.
    pub fn disk(&self) -> &Disk {
        &self.disk
    }

    /// Lists the segments of the CommitLog.
    ///
    /// # Errors
    /// Returns an error if the directory cannot be read.
    pub async fn commit_log(&self) -> io::Result<LogFiles> {
        LogFile::list(&self.disk, &self.layout.commit_log(), false).await.map(LogFiles)
    }

    /// Returns true if the store has a queue in which RocketMQ 5 records popped messages.
    ///
    /// # Errors
    /// Returns an error if the queues cannot be listed.
    pub async fn may_have_pop_state(&self) -> io::Result<bool> {
        let topics = self.disk.list(&self.layout.queues()).await?;
        let is_pop_topic = |name: &str| name == topic::TIMER || name.starts_with(REVIVE_PREFIX);
        Ok(topics.iter().any(|entry| is_pop_topic(&entry.name)))
    }

    /// Returns the reason why hotfire cannot open this store in place, if there is one.
    ///
    /// # Errors
    /// Returns an error if the store cannot be read.
    pub async fn unsupported(&self) -> io::Result<Option<Unsupported>> {
        let root = self.disk.list(self.layout.root()).await?;
        let marker = self.layout.import_marker();
        if root.iter().any(|entry| self.path(&entry.name) == marker) {
            let remedy = "run the same `hotfire store import` command again";
            return Ok(Some(Unsupported {
                remedy,
                ..Unsupported::at("an interrupted import", &marker)
            }));
        }
        if let Some(found) = self.unsupported_part(&root).await? {
            return Ok(Some(found));
        }
        let LogFiles(mut log) = self.commit_log().await?;
        if let Some(path) = self.dledger_path(&root, &log).await? {
            let remedy = "convert the store with `hotfire store import SOURCE TARGET`, and set \
                storePathRootDir to TARGET";
            return Ok(Some(Unsupported { remedy, ..Unsupported::at("DLedger", &path) }));
        }
        if !self.has_rocketmq_checkpoint() {
            return Ok(None);
        }
        self.unsupported_log(&mut log).await
    }

    /// Returns the first unsupported part of the store other than its log. `root` lists the store's
    /// root directory.
    pub(super) async fn unsupported_part(&self, root: &[Entry]) -> io::Result<Option<Unsupported>> {
        let has = |name: &str| root.iter().any(|entry| entry.name == name);
        let topics = self.disk.list(&self.layout.queues()).await?;
        for entry in &topics {
            let feature = match entry.kind {
                EntryKind::File if entry.name == ROCKSDB_FILE => {
                    "RocksDB ConsumeQueues (storeType=defaultRocksDB)"
                }
                EntryKind::Directory
                    if entry.name.starts_with("%LMQ%") && self.checkpoint.is_some() =>
                {
                    "light message queues (enableLmq)"
                }
                _ => continue,
            };
            return Ok(Some(Unsupported::at(feature, &self.layout.topic(&entry.name))));
        }
        if root.is_empty() {
            return Ok(None);
        }
        for (directory, feature) in ROCKSDB_DIRECTORIES {
            let directory = self.path(directory);
            if self.disk.list(&directory).await?.iter().any(|entry| entry.name == ROCKSDB_FILE) {
                return Ok(Some(Unsupported::at(feature, &directory)));
            }
        }
        let batches = self.path("batchconsumequeue");
        if has("batchconsumequeue") && has_file(&self.disk.walk(&batches).await?) {
            return Ok(Some(Unsupported::at("batch queues (queue.type=BatchCQ)", &batches)));
        }
        let tiered = self.path("config/tieredStoreMetadata.json");
        if if_exists(self.disk.read(&tiered).await)?.is_some() {
            return Ok(Some(Unsupported::at("tiered storage (messageStorePlugIn)", &tiered)));
        }
        Ok(None)
    }

    /// Returns the path of a DLedger directory or segment in the store, if there is one.
    async fn dledger_path(&self, root: &[Entry], log: &[LogFile]) -> io::Result<Option<String>> {
        for entry in root.iter().filter(|entry| is_dledger_directory(entry)) {
            let path = self.path(&entry.name);
            if has_file(&self.disk.walk(&path).await?) {
                return Ok(Some(path));
            }
        }
        // storePathCommitLog may point to DLedger's data directory.
        let Some(first) = log.first() else { return Ok(None) };
        let is_dledger = first.reader(&self.disk).await?.starts_with_dledger_entry()?;
        Ok(is_dledger.then(|| first.path.clone()))
    }

    /// Returns the reason why recovery would lose a part of RocketMQ's CommitLog, if there is one.
    async fn unsupported_log(&self, log: &mut Vec<LogFile>) -> io::Result<Option<Unsupported>> {
        let missing_after = |file: &LogFile| Unsupported {
            feature: "a multi-path or incomplete CommitLog",
            evidence: format!("the segment after {} is missing", file.path),
            remedy: "move the segments from all storePathCommitLog directories into one directory. \
                If a segment is permanently lost, remove the store's checkpoint file to start \
                without that segment",
        };
        if let Some((file, _)) = LogFile::first_gap(log) {
            return Ok(Some(missing_after(file)));
        }
        // After a crash, the last segment may be missing or end in a torn record.
        if if_exists(self.disk.read(&self.layout.default_abort()).await)?.is_some() {
            return Ok(None);
        }
        let files_end = log.last().map(LogFile::end);
        LogFile::drop_unwritten(&self.disk, log).await?;
        let Some(last) = log.last() else { return Ok(None) };
        Ok(match last.scan(&self.disk, |_| ()).await? {
            Item::Padding if files_end == Some(last.end()) => Some(missing_after(last)),
            // Recovery would truncate the log at this record.
            Item::Invalid(ZERO_BYTE) => {
                Some(Unsupported::at("message properties with zero bytes", &last.path))
            }
            _ => None,
        })
    }

    /// Returns true if RocketMQ has checkpointed messages and hotfire has never run on the store.
    fn has_rocketmq_checkpoint(&self) -> bool {
        self.checkpoint.as_deref().is_some_and(|page| {
            Times::decode(page).physic > 0 && page.iter().skip(MARK_AT).all(|byte| *byte == 0)
        })
    }

    /// Returns the path of `name` under the store's root.
    pub(super) fn path(&self, name: &str) -> String {
        join(self.layout.root(), name)
    }
}

/// Returns true if `entry` of the store's root is the directory of a DLedger member.
pub(super) fn is_dledger_directory(entry: &Entry) -> bool {
    entry.kind == EntryKind::Directory && entry.name.starts_with(DLEDGER_PREFIX)
}

fn has_file(entries: &[Entry]) -> bool {
    entries.iter().any(|entry| entry.kind == EntryKind::File)
}

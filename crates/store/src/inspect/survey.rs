//! Lists and classifies the files of a store without opening them.

use std::collections::BTreeMap;

use runtime::{Disk, Entry, EntryKind};

use super::error::InspectError;
use crate::layout::{Layout, StorePaths, join, parent, segment_base};

/// A CommitLog segment or a ConsumeQueue file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SegmentInfo {
    /// The offset of the file's first byte, parsed from its name.
    pub(super) base: u64,
    /// The file's length in bytes.
    pub(super) len: u64,
    pub(super) path: String,
}

impl SegmentInfo {
    /// Returns the offset at which the file ends.
    pub(super) fn end(&self) -> u64 {
        self.base + self.len
    }
}

/// The files of one ConsumeQueue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct QueueFiles {
    pub(super) topic: String,
    pub(super) queue_id: u32,
    /// The queue's directory.
    pub(super) directory: String,
    pub(super) segments: Vec<SegmentInfo>,
}

/// An inventory of a store's files.
#[derive(Clone, Debug)]
pub struct Survey {
    pub(super) layout: Layout,
    pub(super) log: Vec<SegmentInfo>,
    pub(super) queues: Vec<QueueFiles>,
    /// The paths and lengths of the IndexFiles, sorted by name.
    pub(super) indexes: Vec<Entry>,
    /// The paths and lengths of `config/*.json` and their `.bak` files.
    pub(super) configs: Vec<Entry>,
    /// Whether the abort file exists.
    pub(super) unclean: bool,
    /// Whether the ring file for direct I/O exists.
    pub(super) has_ring: bool,
    /// The segments, queue files and IndexFiles that have zero length.
    pub(super) empty: Vec<String>,
    /// The files whose names do not belong in a store.
    pub(super) foreign: Vec<String>,
    /// The parts of a RocketMQ store that are not checked.
    pub(super) unchecked: Vec<String>,
}

impl Survey {
    /// Lists the files of the store at `root`, which is relative to the disk's root.
    ///
    /// # Errors
    /// Returns an [`InspectError`] if there is no CommitLog or a directory cannot be listed.
    pub async fn of(disk: &Disk, root: &str) -> Result<Self, InspectError> {
        Self::of_parts(disk, root, &StorePaths::default()).await
    }

    /// Like [`Survey::of`], for a store with parts outside its root.
    ///
    /// # Errors
    /// Same as [`Survey::of`].
    pub async fn of_parts(
        disk: &Disk,
        root: &str,
        paths: &StorePaths,
    ) -> Result<Self, InspectError> {
        let layout = Layout::with(root, paths);
        let mut survey = Self {
            layout: layout.clone(),
            log: Vec::new(),
            queues: Vec::new(),
            indexes: Vec::new(),
            configs: Vec::new(),
            unclean: false,
            has_ring: false,
            empty: Vec::new(),
            foreign: Vec::new(),
            unchecked: Vec::new(),
        };
        let top = list(disk, layout.root()).await?;
        let is_here = || top.iter().any(|entry| entry.name == "commitlog" && is_directory(entry));
        if layout.has_log_elsewhere() {
            if list(disk, &layout.commit_log()).await?.is_empty() {
                return Err(InspectError::NoLog { directory: layout.commit_log() });
            }
        } else if !is_here() {
            return Err(InspectError::NoStore);
        }
        for entry in &top {
            survey.add_top(disk, entry).await?;
        }
        let (abort, index) = (layout.abort(), layout.index());
        if abort != layout.default_abort() {
            let beside = list(disk, parent(&abort)).await?;
            survey.unclean |= beside.iter().any(|entry| join(parent(&abort), &entry.name) == abort);
        }
        if index != join(layout.root(), "index") {
            for file in list(disk, &index).await? {
                survey.add_index(&index, file);
            }
        }
        survey.log = survey.segments(disk, &layout.commit_log()).await?;
        survey.add_queues(disk).await?;
        Ok(survey)
    }

    /// Returns the offset of the first CommitLog segment.
    pub fn log_start(&self) -> Option<u64> {
        self.log.first().map(|segment| segment.base)
    }

    /// Returns the total file length of all CommitLog segments.
    pub fn log_bytes(&self) -> u64 {
        self.log.iter().map(|segment| segment.len).sum()
    }

    async fn add_top(&mut self, disk: &Disk, entry: &Entry) -> Result<(), InspectError> {
        let path = join(self.layout.root(), &entry.name);
        match (entry.name.as_str(), is_directory(entry)) {
            // The delay index is not checked, because it can be rebuilt from the log.
            ("delay", true) => {}
            (crate::state_files::DIRECTORY, true) => {}
            ("commitlog" | "consumequeue", true) | ("checkpoint" | "lock" | "queues", false) => {}
            // Truncated records, work that is pending for the next startup, and an empty ring.
            ("cut" | "set-aside", true) | ("cut-to" | "rebuild-queues" | "ring.unused", false) => {}
            ("log-start" | "log-volume" | "lost-tail", false) => {}
            ("reserve-0" | "reserve-1", false) => {}
            ("ring", false) => self.has_ring = true,
            ("abort", false) => self.unclean = true,
            // If the index is configured to be elsewhere, a directory at the default path is not
            // part of the store.
            ("index", true) if path == self.layout.index() => {
                for file in list(disk, &path).await? {
                    self.add_index(&path, file);
                }
            }
            ("config", true) => {
                for file in list(disk, &path).await? {
                    self.add_config(&path, file);
                }
            }
            // JSON files in the root are checked like tables. Early hotfire versions kept the
            // tables there.
            (name, false) if name.ends_with(".json") || name.ends_with(".json.bak") => {
                self.configs.push(Entry { name: path, ..entry.clone() });
            }
            // `hotfire node` keeps its identity and its name server's files beside the store.
            ("node.id", false) | ("namesrv", true) => {}
            (name, _) if is_known_elsewhere(name) => self.unchecked.push(path),
            _ => self.foreign.push(path),
        }
        Ok(())
    }

    fn add_index(&mut self, directory: &str, file: Entry) {
        let path = join(directory, &file.name);
        if is_directory(&file) || crate::index::parse_name(&file.name).is_none() {
            self.foreign.push(path);
        } else if file.len == 0 {
            self.empty.push(path);
        } else {
            // Opening a file of unknown length reports the cause.
            let len = if file.len == Entry::UNKNOWN_LEN { 0 } else { file.len };
            self.indexes.push(Entry { name: path, len, ..file });
        }
    }

    fn add_config(&mut self, directory: &str, file: Entry) {
        let path = join(directory, &file.name);
        if is_directory(&file) {
            self.foreign.push(path);
        } else if file.name.ends_with(".json") || file.name.ends_with(".json.bak") {
            self.configs.push(Entry { name: path, ..file });
        } else {
            self.unchecked.push(path);
        }
    }

    async fn add_queues(&mut self, disk: &Disk) -> Result<(), InspectError> {
        let layout = self.layout.clone();
        for topic in list(disk, &layout.queues()).await? {
            let path = layout.topic(&topic.name);
            let is_topic = message::topic::validate(&topic.name).is_ok();
            let queues = match list(disk, &path).await {
                Err(error) if is_topic && is_directory(&topic) => return Err(error),
                Ok(queues) if is_topic || !queues.is_empty() => queues,
                // The entry cannot be a topic, so it does not have to be readable.
                _ => {
                    self.foreign.push(path);
                    continue;
                }
            };
            for queue in queues {
                let number = queue.name.parse().ok().filter(|_| is_directory(&queue));
                let Some(queue_id) = number else {
                    self.foreign.push(join(&layout.topic(&topic.name), &queue.name));
                    continue;
                };
                let directory = layout.queue(&topic.name, queue_id);
                let segments = self.segments(disk, &directory).await?;
                let topic = topic.name.clone();
                self.queues.push(QueueFiles { topic, queue_id, directory, segments });
            }
        }
        Ok(())
    }

    /// Lists the segments or queue files in `dir`, sorted by offset.
    async fn segments(&mut self, disk: &Disk, dir: &str) -> Result<Vec<SegmentInfo>, InspectError> {
        let mut segments = Vec::new();
        for file in list(disk, dir).await? {
            let path = join(dir, &file.name);
            match segment_base(&file.name).filter(|_| !is_directory(&file)) {
                None if matches!(file.name.as_str(), "set-aside" | "log-volume") => {}
                None => self.foreign.push(path),
                Some(_) if file.len == 0 => self.empty.push(path),
                Some(_) if file.len == Entry::UNKNOWN_LEN => {
                    let error = disk.open_sparse(&path).await.err();
                    let error = error.unwrap_or_else(|| std::io::Error::other("unknown length"));
                    return Err(InspectError::disk(&path, error));
                }
                Some(base) => segments.push(SegmentInfo { base, len: file.len, path }),
            }
        }
        segments.sort_by_key(|segment| segment.base);
        Ok(segments)
    }

    /// Pairs each configuration file with its `.bak` file, keyed by the path without the `.bak`
    /// suffix.
    pub(super) fn config_pairs(&self) -> BTreeMap<&str, [Option<&Entry>; 2]> {
        let mut pairs: BTreeMap<&str, [Option<&Entry>; 2]> = BTreeMap::new();
        for entry in &self.configs {
            let (name, slot) = match entry.name.strip_suffix(".bak") {
                Some(name) => (name, 1),
                None => (entry.name.as_str(), 0),
            };
            pairs.entry(name).or_default()[slot] = Some(entry);
        }
        pairs
    }
}

/// Returns true for files of newer or clustered RocketMQ stores, and for leftover temporary files.
fn is_known_elsewhere(name: &str) -> bool {
    let names = ["consumequeue_ext", "timerwheel", "timerlog", "compaction", "batchconsumequeue"];
    let more = ["epochFileCheckpoint", "brokerIdentity"];
    names.contains(&name)
        || more.contains(&name)
        || name.starts_with("dledger-")
        || name.ends_with(".tmp")
}

fn is_directory(entry: &Entry) -> bool {
    entry.kind == EntryKind::Directory
}

async fn list(disk: &Disk, path: &str) -> Result<Vec<Entry>, InspectError> {
    disk.list(path).await.map_err(|source| InspectError::disk(path, source))
}

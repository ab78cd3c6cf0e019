//! Where things lie under the store's root, and the sizes that the format fixes.

/// The length of a ConsumeQueue entry in bytes.
pub(crate) const ENTRY_LEN: u64 = 20;
/// The blank at a segment's end starts with its length and a magic, four bytes each. So many
/// bytes stay free behind every record.
pub(crate) const BLANK_HEAD_LEN: u64 = 8;
/// The page that dirtiness is counted in.
pub(crate) const PAGE_LEN: u64 = 4096;

/// Where the parts of a store are that are not below its root: paths on the [`Disk`](runtime::Disk)
/// that the store is given. `None` is RocketMQ's name below the root.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StorePaths {
    /// `storePathCommitLog`: the directory of the CommitLog's segments.
    pub commit_log: Option<String>,
    /// `storePathConsumeQueue`: the directory of all ConsumeQueues.
    pub queues: Option<String>,
    /// `storePathIndex`: the directory of the IndexFiles.
    pub index: Option<String>,
    /// `storeCheckpoint`: the checkpoint file.
    pub checkpoint: Option<String>,
    /// `abortFile`: the file that exists while the store is open.
    pub abort: Option<String>,
}

/// The paths of one store.
#[derive(Clone, Debug)]
pub(crate) struct Layout {
    root: String,
    paths: StorePaths,
}

impl Layout {
    /// A store with everything below `root`.
    #[cfg(test)]
    pub(crate) fn new(root: &str) -> Self {
        Self::with(root, &StorePaths::default())
    }

    /// A store with parts elsewhere.
    pub(crate) fn with(root: &str, paths: &StorePaths) -> Self {
        let trimmed = |path: &Option<String>| path.as_ref().map(|path| trim(path).to_owned());
        let paths = StorePaths {
            commit_log: trimmed(&paths.commit_log),
            queues: trimmed(&paths.queues),
            index: trimmed(&paths.index),
            checkpoint: trimmed(&paths.checkpoint),
            abort: trimmed(&paths.abort),
        };
        Self { root: trim(root).into(), paths }
    }

    /// The directory of the store.
    pub(crate) fn root(&self) -> &str {
        &self.root
    }

    /// The directories of this store that were configured to be elsewhere, and so may be on other
    /// disks, each with the key that says so. The CommitLog's is not among them.
    pub(crate) fn elsewhere(&self) -> Vec<(&'static str, &str)> {
        let directories = [
            ("storePathConsumeQueue", self.paths.queues.as_deref()),
            ("storePathIndex", self.paths.index.as_deref()),
            ("storeCheckpoint", self.paths.checkpoint.as_deref().map(parent)),
        ];
        let given = directories.into_iter().filter_map(|(key, path)| path.map(|path| (key, path)));
        let root = self.paths.commit_log.is_some().then_some(("storePathRootDir", &*self.root));
        given.chain(root).collect()
    }

    /// Whether the CommitLog was configured to be elsewhere.
    pub(crate) fn has_log_elsewhere(&self) -> bool {
        self.paths.commit_log.is_some()
    }

    /// Held exclusively from before anything is read.
    pub(crate) fn lock(&self) -> String {
        join(&self.root, "lock")
    }

    /// Exists while the store is open; found at a start, it tells of an unclean end.
    pub(crate) fn abort(&self) -> String {
        self.paths.abort.clone().unwrap_or_else(|| self.default_abort())
    }

    /// Where RocketMQ 4.9 keeps the abort file, whatever is configured.
    pub(crate) fn default_abort(&self) -> String {
        join(&self.root, "abort")
    }

    /// The page that says how far everything is durable.
    pub(crate) fn checkpoint(&self) -> String {
        self.paths.checkpoint.clone().unwrap_or_else(|| self.default_checkpoint())
    }

    /// Where RocketMQ 4.9 keeps the checkpoint, whatever is configured.
    pub(crate) fn default_checkpoint(&self) -> String {
        join(&self.root, "checkpoint")
    }

    /// What a clean end says about the queues.
    pub(crate) fn queue_ends(&self) -> String {
        join(&self.root, "queues")
    }

    /// The list of the ranges of the log that are damaged.
    pub(crate) fn quarantine(&self) -> String {
        join(&self.root, "quarantine.json")
    }

    /// What the next opening does with the log before anything else; only after a slave has found that
    /// its log is another one than its master's.
    pub(crate) fn plan(&self) -> String {
        join(&self.root, "cut-to")
    }

    /// The queues that the next opening fills from the log.
    pub(crate) fn rebuild_queues(&self) -> String {
        join(&self.root, "rebuild-queues")
    }

    /// With direct I/O: the newest part of the log, until it is in its segments.
    pub(crate) fn ring(&self) -> String {
        join(&self.root, "ring")
    }

    /// Where what is cut off a log is kept.
    pub(crate) fn cut(&self) -> String {
        join(&self.root, "cut")
    }

    /// Which queues were deleted, and where they go on.
    pub(crate) fn deleted(&self) -> String {
        join(&self.root, "deleted.json")
    }

    /// Where the clock went back.
    pub(crate) fn clock_steps(&self) -> String {
        join(&self.root, "clocksteps.json")
    }

    /// The broker's table of what groups have consumed.
    pub(crate) fn consumer_offsets(&self) -> String {
        join(&self.root, "config/consumerOffset.json")
    }

    /// The directory of the CommitLog's segments.
    pub(crate) fn commit_log(&self) -> String {
        self.paths.commit_log.clone().unwrap_or_else(|| self.default_commit_log())
    }

    /// Where the CommitLog is when nothing is configured.
    pub(crate) fn default_commit_log(&self) -> String {
        join(&self.root, "commitlog")
    }

    /// The directory of the IndexFiles.
    pub(crate) fn index(&self) -> String {
        self.paths.index.clone().unwrap_or_else(|| join(&self.root, "index"))
    }

    /// The directory of the index of delayed messages.
    pub(crate) fn delays(&self) -> String {
        join(&self.root, "delay")
    }

    /// The directory of all ConsumeQueues.
    pub(crate) fn queues(&self) -> String {
        self.paths.queues.clone().unwrap_or_else(|| join(&self.root, "consumequeue"))
    }

    /// The directory of the queues of one topic.
    pub(crate) fn topic(&self, topic: &str) -> String {
        join(&self.queues(), topic)
    }

    /// The directory of one queue's files.
    pub(crate) fn queue(&self, topic: &str, queue_id: u32) -> String {
        join(&self.topic(topic), &queue_id.to_string())
    }
}

/// A path without slashes at its end; the root of a file system keeps its own.
fn trim(path: &str) -> &str {
    let trimmed = path.trim_end_matches('/');
    if trimmed.is_empty() && path.starts_with('/') { "/" } else { trimmed }
}

/// The directory that holds `path`; the empty string for the disk's root.
pub(crate) fn parent(path: &str) -> &str {
    match path.rsplit_once('/') {
        Some(("", _)) => "/",
        Some((parent, _)) => parent,
        None => "",
    }
}

/// `directory/name`; the name alone in the root.
pub(crate) fn join(directory: &str, name: &str) -> String {
    match directory {
        "" => name.into(),
        "/" => format!("/{name}"),
        _ => format!("{directory}/{name}"),
    }
}

/// The name of the segment whose first byte has the offset `base`: 20 digits.
pub(crate) fn segment_name(base: u64) -> String {
    format!("{base:020}")
}

/// The offset of a segment's first byte, from its name; `None` when it is not the name of one.
pub(crate) fn segment_base(name: &str) -> Option<u64> {
    let digits = name.len() == 20 && name.bytes().all(|byte| byte.is_ascii_digit());
    digits.then(|| name.parse().ok()).flatten()
}

/// Whether a topic can be the name of a directory: no path of its own, not too long for a file
/// system. What a topic may be beyond this is the broker's to say.
pub(crate) fn is_directory_name(topic: &str) -> bool {
    !topic.is_empty()
        && topic.len() <= 255
        && topic != "."
        && topic != ".."
        && !topic.contains(['/', '\\', '\0'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_name_reads_back_and_others_do_not() {
        assert_eq!(segment_name(1_073_741_824), "00000000001073741824");
        assert_eq!(segment_base("00000000001073741824"), Some(1_073_741_824));
        for foreign in ["1073741824", "0000000000107374182x", "+0000000000000000001", ""] {
            assert_eq!(segment_base(foreign), None, "{foreign}");
        }
    }

    #[test]
    fn a_topic_cannot_leave_its_directory() {
        assert!(is_directory_name("%RETRY%group"));
        for bad in ["", ".", "..", "a/b", "a\\b", "\0"] {
            assert!(!is_directory_name(bad), "{bad:?}");
        }
    }

    #[test]
    fn an_empty_root_is_the_nodes_root() {
        assert_eq!(Layout::new("").queue("T", 3), "consumequeue/T/3");
        assert_eq!(Layout::new("s/").commit_log(), "s/commitlog");
    }

    #[test]
    fn a_part_that_is_elsewhere_is_found_there_and_its_disk_is_known() {
        let paths = StorePaths {
            commit_log: Some("/fast/commitlog/".into()),
            abort: Some("/run/abort".into()),
            ..StorePaths::default()
        };
        let layout = Layout::with("s", &paths);
        assert_eq!(layout.commit_log(), "/fast/commitlog");
        assert_eq!(
            (layout.abort(), layout.default_abort()),
            ("/run/abort".into(), "s/abort".into())
        );
        assert_eq!(layout.checkpoint(), "s/checkpoint");
        assert_eq!(layout.elsewhere(), [("storePathRootDir", "s")]);
        assert_eq!(Layout::new("s").elsewhere(), []);
        assert_eq!((parent("/run/abort"), parent("/abort"), parent("abort")), ("/run", "/", ""));
    }
}

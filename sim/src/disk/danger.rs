//! Disk states in which a crash is especially likely to expose a bug.

use super::tree::{Tree, parent};

/// A vulnerable disk state. It lasts only microseconds unless the disk is slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Danger {
    /// A file is fsynced, but its directory entry is not durable yet.
    Unnamed,
    /// A metadata table has been renamed over its previous version, and the rename is not durable
    /// yet.
    TableReplaced,
    /// A checkpoint is being written.
    Checkpoint,
    /// A CommitLog file has been created, and its directory entry is not durable yet.
    NewLogFile,
}

impl Danger {
    /// Returns true if the disk is in this state right after the operation `what` on `path`.
    pub(crate) fn begins(self, what: &str, path: &str, tree: &Tree) -> bool {
        match self {
            Danger::Unnamed => what == "sync" && tree.is_unnamed(path),
            Danger::TableReplaced => {
                what == "rename" && (path.contains("/config/") || path.contains("/state/"))
            }
            Danger::Checkpoint => path.ends_with("checkpoint"),
            Danger::NewLogFile => what == "create" && parent(path).ends_with("commitlog"),
        }
    }
}

//! Records file removals with their context, so that the invariants can check retention.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use runtime::sync::Mutex;

use crate::node::Node;

/// A file that a node's process removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Removal {
    /// The true time since the start of the simulation.
    pub at: Duration,
    /// The node on which the file was removed.
    pub node: Node,
    /// The file's path.
    pub path: String,
    /// The file's contents in the page cache.
    pub bytes: Bytes,
    /// The names of the remaining files in the directory, and whether each contains a nonzero byte.
    pub left: Vec<(String, bool)>,
    /// The used bytes of the disk when the removal was requested.
    pub used: u64,
    /// The disk's capacity in bytes.
    pub capacity: u64,
    /// True if the file was moved to another directory instead of being deleted.
    pub is_moved: bool,
}

/// The removals that have not been collected yet. Clones share the list.
#[derive(Clone, Default)]
pub(crate) struct Removals(Arc<Mutex<Vec<Removal>>>);

impl Removals {
    pub(crate) fn note(&self, removal: Removal) {
        self.0.lock().push(removal);
    }

    pub(crate) fn take(&self) -> Vec<Removal> {
        std::mem::take(&mut *self.0.lock())
    }
}

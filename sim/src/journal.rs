//! Records the writes and fsyncs of selected mapped files, so that a model can observe what is stored.

use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use runtime::sync::Mutex;

use crate::node::Node;

/// A completed operation on a watched file.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct FileEvent {
    /// The true time since the start of the simulation.
    pub at: Duration,
    /// The node that owns the file.
    pub node: Node,
    /// The file's path.
    pub path: String,
    /// The operation.
    pub operation: FileOperation,
}

/// An operation that stores data.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum FileOperation {
    /// The bytes at this file offset reached the page cache.
    Write(u64, Bytes),
    /// The writes to this range before this true time reached the device.
    Sync(Range<u64>, Duration),
}

/// The events that have not been collected yet. Clones share the list.
#[derive(Clone, Default)]
pub(crate) struct Journal(
    Arc<(OnceLock<&'static str>, Mutex<Vec<FileEvent>>)>,
    Arc<OnceLock<&'static str>>,
);

impl Journal {
    pub(crate) fn watch(&self, fragment: &'static str) {
        self.0.0.get_or_init(|| fragment);
    }

    pub(crate) fn hide(&self, fragment: &'static str) {
        self.1.get_or_init(|| fragment);
    }

    pub(crate) fn is_hidden(&self, path: &str) -> bool {
        self.1.get().is_some_and(|fragment| path.contains(fragment))
    }

    pub(crate) fn note(
        &self,
        at: Duration,
        node: &Node,
        path: &str,
        operation: impl FnOnce() -> FileOperation,
    ) {
        if self.0.0.get().is_some_and(|fragment| path.contains(fragment)) && !self.is_hidden(path) {
            let event =
                FileEvent { at, node: node.clone(), path: path.to_owned(), operation: operation() };
            self.0.1.lock().push(event);
        }
    }

    pub(crate) fn take(&self) -> Vec<FileEvent> {
        std::mem::take(&mut *self.0.1.lock())
    }
}

//! Incidents: injected disk faults that actually took effect. A fault that is only armed excuses no
//! data loss, so the fault log records incidents, with their time and location.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use runtime::sync::Mutex;

use crate::node::Node;

/// The kind of a disk incident. Some kinds return an error to the process, and others are silent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum IncidentKind {
    /// An fsync of a file or a directory failed.
    Sync,
    /// An fsync failed on a copy-on-write disk, which reported a lack of space.
    SyncNoSpace,
    /// A read failed.
    Read,
    /// A write failed.
    Write,
    /// Background writeback of a file failed. The file's next fsync reports the error.
    Writeback,
    /// A synced page was silently written elsewhere, so this range kept its old contents.
    Misdirected,
    /// This range was silently overwritten by a misdirected page.
    Overwritten,
    /// A file removal failed.
    Remove,
    /// A power failure lost unsynced pages.
    PagesLost,
    /// A power failure persisted only some sectors of a page.
    PagesTorn,
    /// A power failure lost a page of one file but persisted a page of another file.
    FilesReordered,
    /// A power failure undid unsynced directory changes.
    NamesLost,
    /// Creating or growing a file failed because the disk was full.
    NoSpace,
}

impl IncidentKind {
    /// Returns a description of the incident, to be followed by the path, if it has one.
    pub fn words(self) -> &'static str {
        match self {
            IncidentKind::Sync | IncidentKind::SyncNoSpace => "fsync failed on",
            IncidentKind::Read => "read failed on",
            IncidentKind::Write => "write failed on",
            IncidentKind::Writeback => "background writeback failed on",
            IncidentKind::Misdirected => "a misdirected write missed its page in",
            IncidentKind::Overwritten => "a misdirected write overwrote a page in",
            IncidentKind::Remove => "failed to remove",
            IncidentKind::PagesLost => "power failure lost unsynced pages",
            IncidentKind::PagesTorn => "power failure tore a page",
            IncidentKind::FilesReordered => "power failure reordered writes across files",
            IncidentKind::NamesLost => "power failure undid unsynced directory changes",
            IncidentKind::NoSpace => "no space left for",
        }
    }
}

/// One disk fault that took effect on a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incident {
    /// The true time since the start of the simulation.
    pub at: Duration,
    /// The affected node.
    pub node: Node,
    /// The kind of incident.
    pub kind: IncidentKind,
    /// The affected file or directory.
    pub path: String,
    /// The affected byte range, if only part of the file is affected.
    pub range: Option<Range<u64>>,
}

/// The incidents that have not been collected yet. Clones share the list.
#[derive(Clone, Default)]
pub(crate) struct Incidents(Arc<Mutex<Vec<Incident>>>);

impl Incidents {
    pub(crate) fn note(&self, incident: Incident) {
        self.0.lock().push(incident);
    }

    pub(crate) fn take(&self) -> Vec<Incident> {
        std::mem::take(&mut *self.0.lock())
    }
}

//! The values that members exchange and remember to recognise a disk snapshot.

use serde::{Deserialize, Serialize};

/// The durable counters of a member, which never decrease on an intact disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Counters {
    /// The process that reports the counters.
    pub(crate) process: u64,
    pub(crate) starts: u64,
    pub(crate) raft_term: u64,
    pub(crate) applied: u64,
}

/// The progress that a peer has last reported.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Witnessed {
    pub(crate) counters: Counters,
    pub(crate) commit_point: u64,
}

/// The result of comparing the startup of the process with this id with its earlier progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Verdict {
    Consistent(u64),
    Restored(u64),
}

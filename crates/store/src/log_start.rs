//! The file `log-start`, which explains why the log does not start at offset 0.

use std::io;

use runtime::Disk;
use serde::{Deserialize, Serialize};

use crate::checked_file;
use crate::layout::Layout;

/// The contents of the file.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum SavedStart {
    /// The replicated log start.
    Released(u64),
    /// The replicated log start, and a later [accepted loss](crate::Store::accepted_loss). Older
    /// versions ignore this form, and take the log start from the state.
    WithLoss(u64, u64),
}

impl SavedStart {
    pub(crate) fn new(released: u64, accepted_loss: u64) -> Self {
        if accepted_loss > released {
            Self::WithLoss(released, accepted_loss)
        } else {
            Self::Released(released)
        }
    }

    pub(crate) fn released(self) -> u64 {
        let (Self::Released(offset) | Self::WithLoss(offset, _)) = self;
        offset
    }

    pub(crate) fn accepted_loss(self) -> u64 {
        if let Self::WithLoss(_, offset) = self { offset } else { 0 }
    }

    /// Returns `None` if the file is missing, unreadable or corrupt.
    pub(crate) async fn read(disk: &Disk, layout: &Layout) -> Option<Self> {
        checked_file::decode_value(&disk.read(&layout.log_start()).await.ok()?).ok()
    }

    pub(crate) async fn write(self, disk: &Disk, layout: &Layout) -> io::Result<()> {
        let line = serde_json::to_string(&self)? + "\n";
        disk.replace(&layout.log_start(), &checked_file::encode_lines(&line)).await
    }
}

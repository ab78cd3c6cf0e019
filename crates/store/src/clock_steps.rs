//! Tracks the CommitLog offsets at which store times decrease because the broker's clock stepped
//! back.
//!
//! A search by time is a binary search over a queue, which is only correct while store times
//! increase. The search therefore splits the queue at these offsets. The list is small and is
//! written before any checkpoint that covers a step. It is only a hint: without it, the search
//! assumes that the clock never stepped back.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use runtime::Disk;
use runtime::sync::Mutex;
use serde::{Deserialize, Serialize};

use crate::checked_file;

/// The maximum number of steps kept. The oldest are dropped first.
const STEPS_MAX: usize = 256;

/// The backward clock steps in one log.
#[derive(Default)]
pub(crate) struct ClockSteps {
    path: String,
    /// The offset of the first record after each step, in ascending order.
    steps: Mutex<Vec<u64>>,
    changes: AtomicU64,
    written: AtomicU64,
}

/// The contents of `clocksteps.json`.
#[derive(Default, Serialize, Deserialize)]
struct Page {
    steps: Vec<u64>,
}

impl ClockSteps {
    /// Reads the file. A missing or corrupt file yields an empty list.
    ///
    /// # Errors
    /// Returns an error if the file exists but cannot be read.
    pub(crate) async fn open(disk: &Disk, path: String) -> io::Result<Self> {
        let file = checked_file::read::<Page>(disk, &path).await?;
        let page = file.or_rebuild(&path, "searches by time may be inexact").unwrap_or_default();
        Ok(Self { path, steps: Mutex::new(page.steps), ..Self::default() })
    }

    /// Records that the record at `offset` has an earlier store time than its predecessor.
    pub(crate) fn note(&self, offset: u64) {
        let mut steps = self.steps.lock();
        let Err(at) = steps.binary_search(&offset) else { return };
        steps.insert(at, offset);
        if steps.len() > STEPS_MAX {
            steps.remove(0);
        }
        self.changes.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the steps after `first`, the start of the log.
    pub(crate) fn after(&self, first: u64) -> Vec<u64> {
        let steps = self.steps.lock();
        steps[steps.partition_point(|step| *step <= first)..].to_vec()
    }

    /// Writes the file if the list has changed since the last write.
    ///
    /// # Errors
    /// Returns an error if the write fails. The old file remains valid.
    pub(crate) async fn write(&self, disk: &Disk) -> io::Result<()> {
        let changes = self.changes.load(Ordering::Relaxed);
        if self.written.load(Ordering::Relaxed) == changes {
            return Ok(());
        }
        let page = Page { steps: self.steps.lock().clone() };
        checked_file::write(disk, &self.path, &page).await?;
        self.written.store(changes, Ordering::Relaxed);
        Ok(())
    }
}

//! Passes newly appended state records to the state reader, so that the reader does not have to
//! scan the messages between them.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::MutexGuard;

use bytes::Bytes;
use message::record::View;
use message::{TransactionType, topic};
use runtime::sync::{Mutex, Watermark};

/// An entry that a [`StateReader`](crate::StateReader) returns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StateEntry {
    /// A state record.
    Record {
        /// The CommitLog offset of the record.
        offset: u64,
        /// The store time in ms.
        store_timestamp: u64,
        /// The body, which is opaque to the store.
        body: Bytes,
    },
    /// An unreadable range of the log, which may have contained state records.
    Corrupt(Range<u64>),
}

impl StateEntry {
    /// Creates the entry for a state record. Copies the body, so that it does not pin a segment.
    pub(super) fn of(view: &View<'_>) -> Self {
        let (offset, store_timestamp) = (view.physical_offset.0, view.store_timestamp);
        Self::Record { offset, store_timestamp, body: Bytes::copy_from_slice(view.body) }
    }
}

/// Returns true if `view` is a state record.
pub(crate) fn is_state_record(view: &View<'_>) -> bool {
    view.sys_flag.transaction() == TransactionType::Prepared && view.topic == topic::STATE
}

/// The state entries that were appended since the current reader was created.
#[derive(Default)]
pub(super) struct StateFeed {
    queued: Mutex<Queued>,
    /// Advances when the first queued entry or the reader changes.
    pub(super) changes: Watermark,
}

/// The contents of a [`StateFeed`].
#[derive(Default)]
pub(super) struct Queued {
    /// The number of the current reader. Nothing is queued without a reader.
    pub(super) reader: Option<u64>,
    /// The log offset from which entries are queued. The reader finds earlier entries on disk.
    pub(super) live_from: u64,
    /// The entries in log order, each with its end offset.
    pub(super) entries: VecDeque<(u64, StateEntry)>,
}

impl StateFeed {
    /// Replaces the reader and returns the new reader's number. Call this under the append lock.
    pub(super) fn subscribe(&self, live_from: u64) -> u64 {
        let mut queued = self.locked();
        let number = self.notify();
        *queued = Queued { reader: Some(number), live_from, entries: VecDeque::new() };
        number
    }

    /// Stops queueing entries, unless `reader` has been replaced already.
    pub(super) fn unsubscribe(&self, reader: u64) {
        let mut queued = self.locked();
        if queued.reader == Some(reader) {
            *queued = Queued::default();
            self.notify();
        }
    }

    /// Queues an entry that ends at `end`. Call this under the append lock.
    pub(super) fn push(&self, end: u64, entry: StateEntry) {
        runtime::sim_assert!(
            self.locked().entries.back().is_none_or(|(last, _)| *last < end),
            "the state record that ends at {end} was queued out of order"
        );
        runtime::sim_assert!(
            end > self.locked().live_from,
            "a state record is both replayed and queued"
        );
        let mut queued = self.locked();
        if queued.reader.is_some() {
            queued.entries.push_back((end, entry));
            if queued.entries.len() == 1 {
                self.notify();
            }
        }
    }

    /// Drops the entries after log offset `to`. Call this under the append lock.
    pub(super) fn truncate(&self, to: u64) {
        let mut queued = self.locked();
        queued.live_from = queued.live_from.min(to);
        queued.entries.retain(|(end, _)| *end <= to);
        self.notify();
    }

    /// Wakes the waiting reader and returns the new value of `changes`. Call this under the lock.
    fn notify(&self) -> u64 {
        let number = self.changes.reached() + 1;
        self.changes.raise_to(number);
        number
    }

    pub(super) fn locked(&self) -> MutexGuard<'_, Queued> {
        self.queued.lock()
    }
}

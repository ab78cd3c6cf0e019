//! The transient store pool: appends go to private buffers, and a commit copies them into the
//! segments.
//!
//! This keeps appends from contending with reads in the page cache. An append only touches resident
//! memory, and the commit waits for the kernel outside the append lock. The cost is that
//! acknowledged but uncommitted messages are lost if the process dies.
//!
//! *Invariant:* `flushed ≤ committed ≤ appended`. Records between `committed` and `appended` exist
//! only in the buffers. They are not read and are not visible until they are committed.

use std::collections::VecDeque;

use runtime::Disk;

use crate::config::StoreConfig;
use crate::layout::BLANK_HEAD_LEN;
use crate::segment_set::Segment;

/// The length of a buffer in bytes, raised to the maximum record length and capped at the segment
/// size. RocketMQ uses segment-sized buffers. Here each commit empties the buffers, so they only
/// need to fit what arrives during one commit.
const BUFFER_LEN: u64 = 16 << 20;

/// The pool's buffers. All `buffers × buffer length` bytes are allocated, touched and pinned when
/// the store opens, so appends never allocate.
pub(super) struct Pool {
    /// The buffers waiting to be committed, in log order. Appends go to the last one.
    filled: VecDeque<Filled>,
    free: Vec<Vec<u8>>,
    /// The total number of buffers.
    count: u64,
    buffer_len: u64,
}

/// A buffer that contains a contiguous part of the log.
pub(super) struct Filled {
    pub(super) segment: Segment,
    /// The log offset of the buffer's first byte.
    pub(super) start: u64,
    pub(super) bytes: Vec<u8>,
}

impl Pool {
    /// Creates the pool if it is configured. As in RocketMQ, it is only used under ASYNC_FLUSH.
    /// SYNC_FLUSH ignores the setting and keeps its stronger guarantee. Buffers that cannot be
    /// pinned are used anyway.
    pub(super) fn of(config: &StoreConfig, disk: &Disk) -> Option<Self> {
        let pool = config.pool_in_use()?;
        let buffer_len = BUFFER_LEN.max(config.record_len_bound()).min(config.segment_size);
        let pages = |_| vec![1; (buffer_len + BLANK_HEAD_LEN) as usize];
        let mut free: Vec<Vec<u8>> = (0..pool.buffers).map(pages).collect();
        // Pin the buffers, as RocketMQ does. An append to a swapped-out page would hold the append
        // lock until the page is read back.
        if let Err(error) = free.iter().try_for_each(|buffer| disk.pin_memory(buffer)) {
            let bytes = pool.buffers * buffer_len;
            tracing::warn!(
                bytes,
                %error,
                "failed to pin the transient store pool, so it may be paged out; raise the locked \
                 memory limit above this size (ulimit -l, or LimitMEMLOCK in systemd)"
            );
        }
        free.iter_mut().for_each(Vec::clear);
        Some(Self { filled: VecDeque::new(), free, count: pool.buffers, buffer_len })
    }

    /// Returns true if a buffer is available for a record of `len` bytes at offset `at`.
    pub(super) fn has_room(&self, segment: &Segment, at: u64, len: u64) -> bool {
        !self.free.is_empty() || self.fits_last(segment, at, len)
    }

    /// Returns true if buffers are available for a blank marker at `at` and a record in the next
    /// segment.
    pub(super) fn has_room_to_roll(&self, segment: &Segment, at: u64) -> bool {
        let blank = usize::from(!self.fits_last(segment, at, 0));
        self.free.len() > blank
    }

    /// Returns whether buffers are available for records totalling `len` bytes, starting at `at`.
    /// `rolls` means that the records may continue in the next segment after a blank marker.
    ///
    /// # Errors
    /// Returns the buffer length if the records would not fit even into an empty pool.
    pub(super) fn has_room_for_batch(
        &self,
        segment: &Segment,
        at: u64,
        len: u64,
        rolls: bool,
    ) -> Result<bool, u64> {
        let here = if self.fits_last(segment, at, len) { 0 } else { self.buffers_for(len) };
        let next = if rolls { self.buffers_for(len) } else { 0 };
        if self.buffers_for(len) * (1 + u64::from(rolls)) > self.count {
            return Err(self.buffer_len);
        }
        Ok(self.free.len() as u64 >= here + next)
    }

    /// Returns a number of empty buffers that is enough for records totalling `len` bytes. A record
    /// that does not fit into the rest of a buffer starts a new one, so any two consecutive buffers
    /// contain more than one buffer length of data.
    fn buffers_for(&self, len: u64) -> u64 {
        if len <= self.buffer_len { 1 } else { 2 * len.div_ceil(self.buffer_len) }
    }

    /// Returns true if `len` bytes at `at` directly follow the last buffer's contents and fit into
    /// it. A blank marker always fits, because each buffer reserves space for one.
    fn fits_last(&self, segment: &Segment, at: u64, len: u64) -> bool {
        self.filled.back().is_some_and(|last| {
            let used = last.bytes.len() as u64;
            last.segment.base == segment.base
                && last.start + used == at
                && used + len <= self.buffer_len
        })
    }

    /// Copies `parts` into a buffer as the contents of `segment` at offset `at`.
    ///
    /// # Panics
    /// Panics if no buffer is available. The caller must check that first.
    pub(super) fn put(&mut self, segment: &Segment, at: u64, parts: &[&[u8]]) {
        let len: usize = parts.iter().map(|part| part.len()).sum();
        let len = if len as u64 <= BLANK_HEAD_LEN { 0 } else { len as u64 };
        if !self.fits_last(segment, at, len) {
            let bytes = self.free.pop().expect("the caller checked for a free buffer");
            self.filled.push_back(Filled { segment: segment.clone(), start: at, bytes });
        }
        if let Some(last) = self.filled.back_mut() {
            parts.iter().for_each(|part| last.bytes.extend_from_slice(part));
        }
    }

    /// Removes and returns the buffers to be committed, in log order.
    pub(super) fn take_filled(&mut self) -> VecDeque<Filled> {
        std::mem::take(&mut self.filled)
    }

    /// Returns a committed buffer to the free list.
    pub(super) fn give_back(&mut self, mut bytes: Vec<u8>) {
        bytes.clear();
        self.free.push(bytes);
    }
}

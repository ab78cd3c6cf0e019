//! The store's configuration and its validation.

use message::delay::Levels;
use message::property;

use crate::error::OpenError;
use crate::layout::{BLANK_HEAD_LEN, StorePaths};
use crate::recovery_watch::RecoveryWatch;
use crate::retention::Retention;

/// The local durability that an acknowledgement waits for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FlushMode {
    /// `SYNC_FLUSH`: a message is acknowledged after its fsync, so it survives a power loss.
    Sync,
    /// `ASYNC_FLUSH`: a message is acknowledged once it is appended. A power loss may lose the last
    /// few seconds of messages.
    #[default]
    Async,
}

/// The settings of the off-heap pool (`transientStorePoolEnable`). With the pool, a message is
/// acknowledged once it is in a private buffer of the process, and becomes visible once it is
/// committed to the page cache.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PoolConfig {
    /// `transientStorePoolSize`: the number of buffers. Each has 16 MiB, raised to the maximum
    /// record length and capped at the segment size. At least two are required, so that one can
    /// fill while another is committed.
    pub buffers: u64,
    /// `commitIntervalCommitLog`: the maximum time from an append to its commit, in milliseconds.
    pub commit_interval_ms: u64,
    /// `commitCommitLogThoroughInterval`: a second limit on the time from an append to its commit,
    /// in milliseconds. The shorter limit applies.
    pub commit_thorough_ms: u64,
    /// `commitCommitLogLeastPages`: the number of pending 4 KiB pages that triggers a commit
    /// immediately.
    pub commit_pages_least: u64,
}

impl Default for PoolConfig {
    fn default() -> Self {
        Self { buffers: 5, commit_interval_ms: 200, commit_thorough_ms: 200, commit_pages_least: 4 }
    }
}

impl PoolConfig {
    /// Returns the maximum time from an append to its commit in ms, which bounds what a process
    /// crash can lose. RocketMQ checks once per interval and skips commits below the minimum page
    /// count until the thorough interval has passed. Here the shorter of the two intervals applies.
    pub fn commit_delay_ms(&self) -> u64 {
        self.commit_interval_ms.min(self.commit_thorough_ms)
    }
}

/// The settings of one store. The defaults are those of RocketMQ 4.9.
#[derive(Clone, Debug)]
pub struct StoreConfig {
    /// The store's directory, relative to the node's root. The empty string means the node's root.
    pub root: String,
    /// The paths of the parts of the store that are outside `root`.
    pub paths: StorePaths,
    /// The length of a CommitLog segment in bytes; it bounds the size of a record.
    pub segment_size: u64,
    /// The number of 20-byte entries in a ConsumeQueue file.
    pub queue_segment_entries: u64,
    /// Whether messages are indexed by key.
    pub index_enabled: bool,
    /// The number of 4-byte hash slots in an IndexFile.
    pub index_slots: u32,
    /// The number of 20-byte entries in an IndexFile. The first entry is never used.
    pub index_entries: u32,
    /// Whether an acknowledgement waits for an fsync.
    pub flush: FlushMode,
    /// Asynchronous flush: the interval between flushes, in milliseconds.
    pub flush_interval_ms: u64,
    /// Asynchronous flush: the minimum number of dirty 4 KiB pages for a periodic flush.
    pub flush_pages_least: u64,
    /// Asynchronous flush: the maximum time that dirty data waits for `flush_pages_least` to be
    /// reached, in milliseconds.
    pub flush_thorough_ms: u64,
    /// How long ConsumeQueue entries may stay dirty before they are fsynced and the checkpoint is
    /// written, in milliseconds.
    pub queue_flush_interval_ms: u64,
    /// The maximum number of open ConsumeQueue files, across all queues.
    pub queue_files_open_max: u64,
    /// If more queues than this are dirty, one sync of the whole file system replaces their
    /// individual fsyncs.
    pub queue_syncs_max: u64,
    /// After an unclean shutdown, the maximum number of recovered bytes that are fsynced before the
    /// store opens. A longer tail is fsynced in the background while the store serves requests.
    pub settle_len_max: u64,
    /// The maximum size of a message body in bytes.
    pub message_size_max: u64,
    /// The off-heap pool, which is only used under ASYNC_FLUSH. If `None`, appends go directly to
    /// the segments.
    pub pool: Option<PoolConfig>,
    /// `warmMapedFileEnable`: whether all pages of a new segment are populated and pinned in
    /// advance.
    pub warm: bool,
    /// `directIoRingSize`: with `directIo`, appends bypass the page cache through a ring of this
    /// many bytes. If 0, appends go to the page cache.
    pub ring_len: u64,
    /// The number of bytes at the end of the log that are exempt from the cold read rate limit.
    /// With a ring, this is the data that would otherwise be in the page cache. Without the
    /// exemption, a consumer could not catch up with a fast producer.
    pub unbudgeted_len: u64,
    /// Flow control, cause `FLUSH`: the maximum number of bytes that are appended but not yet
    /// durable.
    pub unflushed_bytes_max: u64,
    /// Flow control, cause `FLUSH`: the device is considered stalled if an fsync takes longer than
    /// this, in milliseconds.
    pub flush_stuck_ms_max: u64,
    /// Flow control, cause `PAGE_CACHE`: a write is considered stalled if the append lock is held
    /// for longer than this, in milliseconds. RocketMQ's `osPageCacheBusyTimeOutMills`.
    pub lock_held_ms_max: u64,
    /// How long messages are kept and how full the disk may get.
    pub retention: Retention,
    /// The maximum number of messages in a read that needs data from the device. RocketMQ's
    /// `maxTransferCountOnMessageInDisk`.
    pub disk_read_count_max: u64,
    /// The maximum number of bytes in a read that needs data from the device. RocketMQ's
    /// `maxTransferBytesOnMessageInDisk`.
    pub disk_read_bytes_max: u64,
    /// The maximum number of concurrent reads from the device. Further reads are queued.
    pub cold_reads_max: usize,
    /// The maximum rate at which data is read from the device for consumers, in bytes per second. 0
    /// means unlimited.
    pub cold_read_bytes_per_s_max: u64,
    /// `messageDelayLevel`: the delay of each delay level.
    pub delay_levels: Levels,
    /// The maximum number of delay index entries (16 bytes each, plus overhead) kept in memory
    /// before they are written to a file.
    pub delays_in_memory_max: u64,
    /// Reports the progress of recovery while the store opens.
    pub recovery: RecoveryWatch,
    /// The role of replication in acknowledging messages and making them visible.
    pub copies: ReplicationMode,
    /// Whether the store last ran in a pair or a replica group. `copies` does not distinguish an
    /// asynchronous master from a single broker.
    pub had_replicas: bool,
    /// Whether recovered records are visible immediately. Set this to false if another replica may
    /// be elected without them. They then become visible through
    /// [`Store::advance_commit_point`](crate::Store::advance_commit_point).
    pub shows_found: bool,
}

/// The maximum length of a state record. A record of this length fits into any pool buffer.
const STATE_RECORD_LEN_MAX: u64 = 16 << 20;

/// The role of replication in acknowledging messages and making them visible.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReplicationMode {
    /// Replicas do not affect acknowledgements or visibility.
    #[default]
    Ignored,
    /// A message is acknowledged and visible only after the flush mode is satisfied and
    /// [`Store::advance_commit_point`](crate::Store::advance_commit_point) has reported that enough
    /// replicas have it.
    Counted,
    /// This log is a replica. It accepts only records from
    /// [`Store::append_replicated`](crate::Store::append_replicated), and makes them visible up to the
    /// offset passed to [`Store::advance_commit_point`](crate::Store::advance_commit_point).
    Followed,
}

impl Default for StoreConfig {
    fn default() -> Self {
        Self {
            root: "store".into(),
            paths: StorePaths::default(),
            segment_size: 1 << 30,
            queue_segment_entries: 300_000,
            index_enabled: true,
            index_slots: 5_000_000,
            index_entries: 20_000_000,
            flush: FlushMode::Async,
            flush_interval_ms: 500,
            flush_pages_least: 4,
            flush_thorough_ms: 10_000,
            queue_flush_interval_ms: 1_000,
            queue_files_open_max: 4_096,
            queue_syncs_max: 64,
            settle_len_max: 64 << 20,
            message_size_max: 4 << 20,
            pool: None,
            warm: false,
            ring_len: 0,
            unbudgeted_len: 0,
            disk_read_count_max: 8,
            disk_read_bytes_max: 64 << 10,
            cold_reads_max: 4,
            cold_read_bytes_per_s_max: 256 << 20,
            unflushed_bytes_max: 1 << 30,
            flush_stuck_ms_max: 10_000,
            lock_held_ms_max: 1_000,
            retention: Retention::default(),
            delay_levels: Levels::default(),
            delays_in_memory_max: 1 << 20,
            recovery: RecoveryWatch::default(),
            copies: ReplicationMode::default(),
            had_replicas: false,
            shows_found: true,
        }
    }
}

/// The minimum segment size, which fits one small record and a blank marker.
const SEGMENT_SIZE_MIN: u64 = 1024;

/// The maximum length of a topic name in a record, in bytes.
pub(crate) const TOPIC_LEN_MAX: u64 = 32_767;
/// An upper bound on the size of a record excluding its body, topic and properties, in bytes.
const RECORD_HEAD_LEN_BOUND: u64 = 256;

/// The pool needs two buffers, so that one can fill while another is committed.
const POOL_BUFFERS_MIN: u64 = 2;

impl StoreConfig {
    /// Returns true if the store belongs to a member of a replica group.
    pub(crate) fn is_in_group(&self) -> bool {
        !self.shows_found && self.copies != ReplicationMode::Ignored
    }

    /// Returns true if a queue entry proves that its record was durable and committed.
    pub(crate) fn entries_prove_commits(&self) -> bool {
        self.is_in_group() && self.flush == FlushMode::Sync
    }

    /// Returns the length of the longest record that fits into a segment of the configured size.
    pub(crate) fn record_len_max(&self) -> u64 {
        self.segment_size - BLANK_HEAD_LEN
    }

    /// Returns the maximum body length of a state record.
    pub(crate) fn state_len_max(&self) -> u64 {
        let overhead = RECORD_HEAD_LEN_BOUND + message::topic::STATE.len() as u64;
        self.record_len_max().min(STATE_RECORD_LEN_MAX).saturating_sub(overhead)
    }

    /// Returns an upper bound on the length of any accepted record, regardless of the segment size.
    pub(crate) fn record_len_bound(&self) -> u64 {
        let variable = self.message_size_max + property::LEN_MAX as u64 + TOPIC_LEN_MAX;
        variable + RECORD_HEAD_LEN_BOUND
    }

    /// Returns the pool's settings if the pool is configured and the flush mode allows it.
    pub fn pool_in_use(&self) -> Option<&PoolConfig> {
        self.pool.as_ref().filter(|_| self.flush == FlushMode::Async)
    }

    /// Rejects settings with which the store could not work.
    pub(crate) fn check(&self) -> Result<(), OpenError> {
        let buffers = self.pool_in_use().map_or(POOL_BUFFERS_MIN, |pool| pool.buffers);
        for (setting, value, least) in [
            ("segment_size", self.segment_size, SEGMENT_SIZE_MIN),
            ("pool.buffers", buffers, POOL_BUFFERS_MIN),
            ("queue_segment_entries", self.queue_segment_entries, 1),
            ("index_slots", self.index_slots.into(), 1),
            ("index_entries", self.index_entries.into(), 2),
            ("retention.interval_ms", self.retention.interval_ms, 1),
        ] {
            if value < least {
                return Err(OpenError::Config { setting, value, least });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pool_has_two_buffers_and_works_under_async_flush_only() {
        let pool = |buffers| Some(PoolConfig { buffers, ..PoolConfig::default() });
        let config =
            |flush, buffers| StoreConfig { flush, pool: pool(buffers), ..Default::default() };
        assert!(config(FlushMode::Async, 1).check().is_err());
        assert!(config(FlushMode::Async, 2).check().is_ok());
        assert!(config(FlushMode::Async, 2).pool_in_use().is_some());
        assert!(config(FlushMode::Sync, 1).check().is_ok());
        assert!(config(FlushMode::Sync, 5).pool_in_use().is_none());
    }

    #[test]
    fn unusable_settings_are_rejected() {
        assert!(StoreConfig::default().check().is_ok());
        assert!(StoreConfig { segment_size: 1023, ..StoreConfig::default() }.check().is_err());
        assert!(
            StoreConfig { queue_segment_entries: 0, ..StoreConfig::default() }.check().is_err()
        );
        assert!(StoreConfig { index_slots: 0, ..StoreConfig::default() }.check().is_err());
        assert!(StoreConfig { index_entries: 1, ..StoreConfig::default() }.check().is_err());
    }
}

//! Cold reads: loads log data that is not in the page cache without stalling writers.
//!
//! A page fault on a mapping blocks the thread, and all its tasks, until the device has delivered
//! the page. A reader therefore checks residency first and has missing bytes loaded off its thread.
//! Loads are limited in concurrency and rate, and they grow while a reader proceeds sequentially.
//! Once they reach the maximum size, the next one is prefetched while the reader consumes the last.
//! Pages that a sequential reader has passed are released, so that the kernel does not evict the
//! writers' pages instead.
//!
//! *Invariant:* reading bytes that are in memory never waits for anything in this module.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use runtime::sync::Mutex;
use runtime::{Clock, Monotonic};
use tokio::sync::{Notify, Semaphore};

use crate::config::StoreConfig;
use crate::segment_set::{Segment, SegmentSet};

/// The number of most recently appended bytes that are assumed to be in memory without checking.
const RECENT_MAX: u64 = 64 << 20;
/// The minimum time for which appended bytes are assumed to be in memory. The maximum is twice as long.
const RECENT_TIME: Duration = Duration::from_secs(60);
/// The size of a residency check and of a cold reader's first load, in bytes.
pub(crate) const STEP_MIN: u64 = 256 << 10;
/// The maximum size of a cold reader's load, in bytes.
const STEP_MAX: u64 = 2 * HUGE_PAGE;
/// The largest unit of the page cache, and the cheapest to load.
const HUGE_PAGE: u64 = 2 << 20;
/// The number of bytes kept in memory after a cold reader has passed them, for other readers of the
/// same range.
const KEPT_BEHIND_MAX: u64 = 64 << 20;
/// The maximum number of tracked readers. The least recently seen reader is dropped first.
const READERS_MAX: usize = 64;

/// How long the result of a residency check is cached. A resident range has just been read, so it
/// is the last to be evicted.
const RESIDENT_FOR: Duration = Duration::from_millis(100);
/// The size of the cached residency checks for readers that are catching up, in bytes.
const RESIDENT_LEN: u64 = 2 << 20;

/// Schedules the cold reads of one log.
pub(crate) struct ColdReads {
    clock: Clock,
    /// This process wrote everything after this offset, and did so recently.
    young_from: AtomicU64,
    /// The time at which `young_from` last advanced, and the end of the log at that time.
    aged: Mutex<(Monotonic, u64)>,
    /// Limits the number of loads in flight.
    permits: Semaphore,
    /// The rate limit for loads. 0 means unlimited.
    bytes_per_s_max: u64,
    /// The state of the rate limiter: the earliest time at which the next load may start.
    budget_free_at: Mutex<Monotonic>,
    /// See [`StoreConfig::unbudgeted_len`].
    unbudgeted_len: u64,
    /// [`RECENT_MAX`], or less with a small ring.
    recent_max: u64,
    /// The ranges that are being loaded or are queued for loading.
    loading: Mutex<Vec<Range<u64>>>,
    /// Wakes readers that wait for another reader's load.
    finished: Notify,
    readers: Mutex<VecDeque<Reader>>,
    /// Wakes the read-ahead task.
    wanted_ahead: Notify,
    /// Cached residency checks, oldest first, as (expiry time, range, whether it is in memory).
    residency_cache: Mutex<VecDeque<(Monotonic, Range<u64>, bool)>>,
}

/// A load in flight. Dropping it unregisters the load, even if the reader was cancelled.
struct PendingLoad<'a> {
    reads: &'a ColdReads,
    range: Range<u64>,
}

impl Drop for PendingLoad<'_> {
    fn drop(&mut self) {
        let mut loading = self.reads.loading.lock();
        if let Some(at) = loading.iter().position(|range| *range == self.range) {
            loading.swap_remove(at);
        }
        drop(loading);
        self.reads.finished.notify_waiters();
    }
}

/// A reader that scans cold data in log order.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Reader {
    /// The end of the last load, where the reader is expected to continue.
    at: u64,
    /// The size of the reader's last load.
    step: u64,
    /// Everything below this offset has been released or precedes the reader's starting point.
    released: u64,
    /// Whether the reader has started on a maximum-size load and the next prefetch has not begun.
    wants_next: bool,
}

impl ColdReads {
    pub(crate) fn new(clock: Clock, config: &StoreConfig, opened_at: u64) -> Self {
        Self {
            young_from: AtomicU64::new(opened_at),
            aged: Mutex::new((clock.monotonic(), opened_at)),
            clock,
            permits: Semaphore::new(config.cold_reads_max.max(1)),
            bytes_per_s_max: config.cold_read_bytes_per_s_max,
            budget_free_at: Mutex::default(),
            unbudgeted_len: config.unbudgeted_len,
            recent_max: if config.ring_len > 0 {
                RECENT_MAX.min(config.ring_len / 2)
            } else {
                RECENT_MAX
            },
            loading: Mutex::default(),
            finished: Notify::new(),
            readers: Mutex::default(),
            wanted_ahead: Notify::new(),
            residency_cache: Mutex::default(),
        }
    }

    /// Returns the offset from which the log is known to be in memory, given that it ends at `end`.
    pub(crate) fn recent_from(&self, end: u64) -> u64 {
        self.young_from.load(Ordering::Relaxed).max(end.saturating_sub(self.recent_max))
    }

    /// Stops assuming that old bytes are in memory, because the end of a quiet log can be evicted.
    pub(crate) fn age(&self, end: u64) {
        let now = self.clock.monotonic();
        let mut aged = self.aged.lock();
        let (at, earlier_end) = *aged;
        if now.since(at) >= RECENT_TIME {
            self.young_from.fetch_max(earlier_end, Ordering::Relaxed);
            *aged = (now, end);
        }
    }

    /// Returns the aligned range around `offset` if all of it is in memory. The result is cached,
    /// so one system call serves many pulls across all queues.
    pub(crate) fn resident_around(&self, segment: &Segment, offset: u64) -> Option<Range<u64>> {
        let start = offset / RESIDENT_LEN * RESIDENT_LEN;
        let range = start.max(segment.base)..segment.end().min(start + RESIDENT_LEN);
        let now = self.clock.monotonic();
        let mut residency_cache = self.residency_cache.lock();
        let known =
            residency_cache.iter().rfind(|(until, asked, _)| *asked == range && now < *until);
        let is_resident = known.map(|(.., is_resident)| *is_resident).unwrap_or_else(|| {
            if residency_cache.len() == READERS_MAX {
                residency_cache.pop_front();
            }
            let is_resident = segment.is_loaded(range.clone());
            residency_cache.push_back((now + RESIDENT_FOR, range.clone(), is_resident));
            if is_resident {
                self.note_read(offset);
            }
            is_resident
        });
        is_resident.then_some(range)
    }

    /// Requests a prefetch for each reader whose last load had the maximum size and contains
    /// `offset`.
    fn note_read(&self, offset: u64) {
        let mut readers = self.readers.lock();
        for reader in readers.iter_mut().filter(|reader| reader.step == STEP_MAX) {
            if (reader.at.saturating_sub(STEP_MAX)..reader.at).contains(&offset) {
                reader.wants_next = true;
                self.wanted_ahead.notify_one();
            }
        }
    }

    /// Waits until a reader needs a prefetch and returns its start offset. Only one task may call
    /// this.
    pub(crate) async fn next_wanted(&self) -> u64 {
        loop {
            if let Some(at) = self.take_wanted() {
                return at;
            }
            self.wanted_ahead.notified().await;
        }
    }

    fn take_wanted(&self) -> Option<u64> {
        let mut readers = self.readers.lock();
        let reader = readers.iter_mut().find(|reader| reader.wants_next)?;
        reader.wants_next = false;
        Some(reader.at)
    }

    /// Loads `needed` and the data that the reader is expected to request next. `end` is the end of
    /// the log. Waits for the concurrency limit and the rate limit.
    pub(crate) async fn load(
        &self,
        segments: &SegmentSet,
        segment: &Segment,
        needed: Range<u64>,
        end: u64,
    ) {
        let ahead_max = segment.end().min(end).max(needed.end);
        let (claim, release) = loop {
            let finished = self.finished.notified();
            if segment.is_loaded(needed.clone()) {
                return;
            }
            match self.claim(&needed, ahead_max) {
                Some(claimed) => break claimed,
                None => finished.await,
            }
        };
        // The semaphore is never closed, and a load without a permit would still be correct.
        let _permit = self.permits.acquire().await;
        if end.saturating_sub(needed.start) >= self.unbudgeted_len {
            self.throttle(claim.range.end - claim.range.start).await;
        }
        segment.load(claim.range.clone()).await;
        self.invalidate_residency(&claim.range);
        drop(claim);
        for segment in segments.within(release.clone()) {
            segment.release(release.clone());
        }
        self.invalidate_residency(&release);
    }

    /// Registers a load for `needed` and returns it with the range to release. Returns `None` if
    /// another reader is already loading that offset.
    fn claim(&self, needed: &Range<u64>, ahead_max: u64) -> Option<(PendingLoad<'_>, Range<u64>)> {
        let mut loading = self.loading.lock();
        if loading.iter().any(|range| range.contains(&needed.start)) {
            return None;
        }
        let (range, release) = self.step(needed, ahead_max);
        loading.push(range.clone());
        Some((PendingLoad { reads: self, range }, release))
    }

    /// Advances the reader that requests `needed`. Returns the range to load and the range to
    /// release.
    fn step(&self, needed: &Range<u64>, ahead_max: u64) -> (Range<u64>, Range<u64>) {
        let mut readers = self.readers.lock();
        let known = readers.iter().position(|reader| reader.is_continued_by(needed));
        let mut reader = match known.and_then(|at| readers.remove(at)) {
            Some(reader) => {
                Reader { step: (reader.step * 2).min(STEP_MAX), wants_next: false, ..reader }
            }
            None => Reader { at: 0, step: STEP_MIN, released: needed.start, wants_next: false },
        };
        // Align maximum-size loads to huge pages.
        let from =
            if reader.step == STEP_MAX { needed.end / HUGE_PAGE * HUGE_PAGE } else { needed.start };
        reader.at = (from + reader.step).min(ahead_max).max(needed.end);
        let passed = reader.released..reader.at.saturating_sub(KEPT_BEHIND_MAX);
        // Keep the range for a slower reader, but only up to a limit. A reader that finds
        // everything loaded never calls this again, so its recorded position may be stale.
        let is_followed = passed.end <= passed.start + KEPT_BEHIND_MAX
            && readers.iter().any(|other| passed.contains(&other.at));
        let release = if passed.is_empty() || is_followed { 0..0 } else { passed };
        reader.released = reader.released.max(release.end);
        let load = from.min(needed.start)..reader.at;
        if readers.len() == READERS_MAX {
            readers.pop_front();
        }
        readers.push_back(reader);
        (load, release)
    }

    /// Drops the cached residency checks that overlap `range`.
    fn invalidate_residency(&self, range: &Range<u64>) {
        let mut residency_cache = self.residency_cache.lock();
        residency_cache
            .retain(|(_, asked, _)| asked.end <= range.start || range.end <= asked.start);
    }

    /// Waits until the rate limit allows a load of `bytes` bytes.
    async fn throttle(&self, bytes: u64) {
        if self.bytes_per_s_max == 0 {
            return;
        }
        let price = Duration::from_micros(bytes.saturating_mul(1_000_000) / self.bytes_per_s_max);
        let turn = {
            let mut free_at = self.budget_free_at.lock();
            let turn = (*free_at).max(self.clock.monotonic());
            *free_at = turn + price;
            turn
        };
        self.clock.sleep_until(turn).await;
    }
}

impl Reader {
    /// Returns true if `needed` continues this reader's scan, that is, it starts within one load
    /// size of the end of the last load.
    fn is_continued_by(&self, needed: &Range<u64>) -> bool {
        let expected = self.at.saturating_sub(self.step)..=self.at + self.step;
        expected.contains(&needed.start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inactive_reader_does_not_keep_pages_in_memory() {
        let world = sim::World::new(1);
        let clock = world.runtime(&world.node("broker")).clock;
        let reads = ColdReads::new(clock, &StoreConfig::default(), 0);
        // Two queues start at nearly the same offset. From then on, the second reader always finds
        // its data loaded by the first.
        reads.step(&(2_000..3_000), u64::MAX);
        let (mut at, mut released) = (reads.step(&(1_000..2_000), u64::MAX).0.end, 0);
        while at < 1 << 30 {
            let (load, release) = reads.step(&(at - 500..at + 500), u64::MAX);
            assert!(load.start <= at - 500 && at + 500 <= load.end);
            (at, released) = (load.end, released.max(release.end));
            assert!(
                at - released <= 2 * KEPT_BEHIND_MAX + STEP_MAX,
                "{released}..{at} is still in memory"
            );
        }
        assert_eq!(at % HUGE_PAGE, 0);
    }
}

//! How a segment is being appended to: fast, with many short syncs, or by one sender who waits for each of them.

use std::ops::Range;
use std::time::{Duration, Instant};

use crate::file::THROUGH_LEN;
use crate::memory::HUGE_PAGE;

/// A log that fills a huge page within this time, 40 MiB/s, gets huge pages. A slower one does not: some file
/// systems write all of a page for one message.
const FILLED_WITHIN: Duration = Duration::from_millis(50);
/// How many huge pages are made ahead of the one that is written.
const PAGES_AHEAD: u64 = 2;
/// With so many syncs in [`THROUGH_LEN`] bytes, writing them through first saves more than it costs.
const SHORT_SYNCS_MIN: u32 = 8;
/// After so many syncs in a row of one short append each, the next is expected to be the same.
const LONE_SYNCS_MIN: u32 = 4;
const LONE_LEN_MAX: u64 = 16 << 10;
/// On a slower device, handing over to another thread is a small part of a sync.
const LONE_SYNC_MAX: Duration = Duration::from_millis(1);

/// What the last appends and syncs of a segment were like.
#[derive(Default)]
pub(crate) struct Pace {
    last_append: Range<u64>,
    /// When the page that is written was begun.
    page_begun: Option<Instant>,
    /// The end of the huge pages that were asked for.
    prepared_to: u64,
    /// Since the last multiple of [`THROUGH_LEN`].
    syncs: u32,
    lone_syncs: u32,
}

/// What makes the next appends cheaper.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Ahead {
    HugePages(Range<u64>),
    WriteThrough,
}

impl Pace {
    /// Notes an append.
    pub(crate) fn appended(
        &mut self,
        range: Range<u64>,
        now: impl Fn() -> Instant,
    ) -> Option<Ahead> {
        const PAGE: u64 = HUGE_PAGE as u64;
        self.last_append = range.clone();
        if range.start / THROUGH_LEN as u64 == range.end / THROUGH_LEN as u64 {
            return None;
        }
        if std::mem::take(&mut self.syncs) >= SHORT_SYNCS_MIN {
            return Some(Ahead::WriteThrough);
        }
        let page = range.end / PAGE;
        if range.start / PAGE == page {
            return None;
        }
        let now = now();
        self.page_begun.replace(now).filter(|begun| now - *begun <= FILLED_WITHIN)?;
        let from = self.prepared_to.max((page + 1) * PAGE);
        self.prepared_to = (page + 1 + PAGES_AHEAD) * PAGE;
        Some(Ahead::HugePages(from..self.prepared_to))
    }

    /// Whether a sync of `range` is expected to be short, and nobody to append meanwhile.
    pub(crate) fn is_lone(&self, range: &Range<u64>) -> bool {
        self.lone_syncs >= LONE_SYNCS_MIN && self.is_one_short_append(range)
    }

    /// Notes a sync.
    pub(crate) fn synced(&mut self, range: &Range<u64>, took: Duration) {
        self.syncs = self.syncs.saturating_add(1);
        let was_lone = self.is_one_short_append(range) && took <= LONE_SYNC_MAX;
        self.lone_syncs = if was_lone { self.lone_syncs.saturating_add(1) } else { 0 };
    }

    fn is_one_short_append(&self, range: &Range<u64>) -> bool {
        *range == self.last_append && range.end - range.start <= LONE_LEN_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// What 7 MiB in appends of `len` ask for, one each `interval`, each synced.
    fn asked(len: u64, interval: Duration) -> Vec<Ahead> {
        let (mut pace, mut now, mut asked) = (Pace::default(), Instant::now(), Vec::new());
        for range in (0..7 * MIB / len).map(|number| number * len..(number + 1) * len) {
            now += interval;
            asked.extend(pace.appended(range.clone(), || now));
            pace.synced(&range, interval);
        }
        asked
    }

    #[test]
    fn only_a_fast_log_with_long_syncs_gets_huge_pages() {
        let pages = [6 * MIB..10 * MIB, 10 * MIB..12 * MIB].map(Ahead::HugePages);
        assert_eq!(asked(500_000, Duration::from_millis(1)), pages);
        assert_eq!(asked(500_000, Duration::from_secs(1)), []);
        assert_eq!(asked(1000, Duration::ZERO), [const { Ahead::WriteThrough }; 27]);
    }

    #[test]
    fn a_second_sender_or_a_slow_sync_ends_being_lone() {
        let lone = || {
            let mut pace = Pace::default();
            for at in 0..4 {
                pace.appended(at..at + 1, Instant::now);
                assert!(!pace.is_lone(&(at..at + 1)));
                pace.synced(&(at..at + 1), Duration::ZERO);
            }
            pace.appended(4..5, Instant::now);
            assert!(pace.is_lone(&(4..5)));
            pace
        };
        let (mut joined, mut slow) = (lone(), lone());
        joined.appended(5..6, Instant::now);
        assert!(!joined.is_lone(&(4..5)) && !joined.is_lone(&(4..6)));
        slow.synced(&(4..5), 2 * LONE_SYNC_MAX);
        slow.appended(5..6, Instant::now);
        assert!(!slow.is_lone(&(5..6)));
    }
}

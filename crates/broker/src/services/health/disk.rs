//! Detects a hung or slow disk from one sample per second. Counting samples instead of time keeps a
//! paused process from blaming its disk.

use std::time::Duration;

/// The number of samples without progress after which pending work has stalled.
const STALLED_SAMPLES: u32 = 15;

/// The mean fsync time of a slow sample, and the number of consecutive slow samples of a slow disk.
const SLOW_FSYNC: Duration = Duration::from_millis(500);
const SLOW_SAMPLES: u32 = 8;

/// The number of samples without an fsync after which the disk's speed is unknown again.
const IDLE_SAMPLES: u32 = 60;

/// An offset that must follow a target.
#[derive(Default)]
pub(super) struct Progress {
    reached: u64,
    unchanged_samples: u32,
}

impl Progress {
    pub(super) fn sample(&mut self, reached: u64, is_pending: bool) {
        let is_unchanged = std::mem::replace(&mut self.reached, reached) == reached;
        self.unchanged_samples =
            if is_unchanged && is_pending { self.unchanged_samples + 1 } else { 0 };
    }

    pub(super) fn is_stalled(&self) -> bool {
        self.unchanged_samples >= STALLED_SAMPLES
    }
}

#[derive(Default)]
pub(super) struct Speed {
    count: u64,
    total: Duration,
    /// The mean fsync time in the last sample that had any.
    mean: Duration,
    slow_samples: u32,
    idle_samples: u32,
}

impl Speed {
    /// Records the number and the total duration of all fsyncs so far.
    pub(super) fn sample(&mut self, count: u64, total: Duration) {
        let added = count.saturating_sub(std::mem::replace(&mut self.count, count));
        let took = total.saturating_sub(std::mem::replace(&mut self.total, total));
        self.idle_samples = if added == 0 { self.idle_samples.saturating_add(1) } else { 0 };
        if added > 0 || self.idle_samples >= IDLE_SAMPLES {
            self.mean = took.checked_div(added as u32).unwrap_or_default();
            self.slow_samples = if self.mean >= SLOW_FSYNC { self.slow_samples + 1 } else { 0 };
        }
    }

    /// Discards the slow samples, because the load explains them.
    pub(super) fn forget(&mut self) {
        self.mean = Duration::ZERO;
        self.slow_samples = 0;
    }

    /// Returns the mean fsync time if the disk is slow.
    pub(super) fn slow_mean(&self) -> Option<Duration> {
        (self.slow_samples >= SLOW_SAMPLES).then_some(self.mean)
    }

    /// Returns true if the disk is clearly faster than a slow disk. A load that slows all members
    /// therefore moves no leadership.
    pub(super) fn is_fast(&self) -> bool {
        self.mean < SLOW_FSYNC / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pending_work_without_progress_is_stalled() {
        for (step, is_pending, is_stalled) in [(0, true, true), (0, false, false), (1, true, false)]
        {
            let mut progress = Progress::default();
            (0..20).for_each(|second| progress.sample(second * step, is_pending));
            assert_eq!(progress.is_stalled(), is_stalled);
        }
    }

    #[test]
    fn one_long_fsync_is_no_slow_disk_and_one_fast_sample_ends_it() {
        let mut speed = Speed::default();
        (0..20).for_each(|_| speed.sample(1, Duration::from_secs(20)));
        assert_eq!(speed.slow_mean(), None);
        (2..10).for_each(|count| speed.sample(count, Duration::from_secs(19 + count)));
        assert_eq!(speed.slow_mean(), Some(Duration::from_secs(1)));
        speed.sample(100, Duration::from_secs(29));
        assert!(speed.slow_mean().is_none() && speed.is_fast());
    }
}

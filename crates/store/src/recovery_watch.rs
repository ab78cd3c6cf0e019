//! Exposes the progress of recovery, for example to a progress bar.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A handle through which another task can observe the progress of the recovery scan. The default
/// handle is unobserved, and a long recovery then logs its progress instead.
#[derive(Clone, Debug, Default)]
pub struct RecoveryWatch(Arc<Walk>);

#[derive(Debug, Default)]
struct Walk {
    is_watched: bool,
    read: AtomicU64,
    total: AtomicU64,
}

impl RecoveryWatch {
    /// Creates a handle whose owner displays the progress. This suppresses the progress log
    /// messages.
    pub fn watched() -> Self {
        Self(Arc::new(Walk { is_watched: true, ..Walk::default() }))
    }

    /// Returns the number of CommitLog bytes read so far and an upper bound on the total. Returns
    /// `None` before the scan starts, or if the handle is unobserved.
    pub fn seen(&self) -> Option<(u64, u64)> {
        let walk = self.is_watched().then_some(&self.0)?;
        let total = walk.total.load(Ordering::Acquire);
        (total > 0).then(|| (walk.read.load(Ordering::Relaxed).min(total), total))
    }

    /// Returns the bytes of the CommitLog that the latest recovery has read, watched or not.
    pub fn bytes_read(&self) -> u64 {
        self.0.read.load(Ordering::Relaxed)
    }

    /// Returns true if the handle was created with [`RecoveryWatch::watched`].
    pub(crate) fn is_watched(&self) -> bool {
        self.0.is_watched
    }

    /// Records that `read` of `total` bytes have been read.
    pub(crate) fn report(&self, read: u64, total: u64) {
        self.0.read.store(read, Ordering::Relaxed);
        self.0.total.store(total, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_absent_before_the_scan_and_capped_at_the_total() {
        let watch = RecoveryWatch::watched();
        let shown = watch.clone();
        assert_eq!(shown.seen(), None);
        watch.report(0, 10);
        assert_eq!(shown.seen(), Some((0, 10)));
        watch.report(11, 10);
        assert_eq!(shown.seen(), Some((10, 10)));
        let nobody = RecoveryWatch::default();
        nobody.report(1, 2);
        assert_eq!((nobody.seen(), nobody.is_watched()), (None, false));
        assert_eq!(nobody.bytes_read(), 1);
    }
}

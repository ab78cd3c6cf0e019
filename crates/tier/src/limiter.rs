//! Limits the rate of transfers.

use std::time::Duration;

use runtime::sync::Mutex;
use runtime::{Clock, Monotonic};

/// The time for which unused bandwidth is saved.
const BURST: Duration = Duration::from_millis(100);

/// A limit on the average number of bytes per second.
pub(crate) struct RateLimiter {
    /// 0 means unlimited.
    bytes_per_s: u64,
    /// The time at which the admitted transfers have used up their share.
    free_at: Mutex<Monotonic>,
}

impl RateLimiter {
    pub(crate) fn new(bytes_per_s: u64) -> Self {
        Self { bytes_per_s, free_at: Mutex::default() }
    }

    /// Waits until a transfer of `len` bytes may start. A cancelled wait uses no bandwidth.
    pub(crate) async fn admit(&self, clock: &Clock, len: u64) {
        if self.bytes_per_s == 0 {
            return;
        }
        let cost = Duration::from_secs_f64(len as f64 / self.bytes_per_s as f64);
        loop {
            let deadline = {
                let (mut free_at, now) = (self.free_at.lock(), clock.monotonic());
                if *free_at <= now {
                    *free_at = (*free_at).max(Monotonic(now.0.saturating_sub(BURST))) + cost;
                    return;
                }
                *free_at
            };
            clock.sleep_until(deadline).await;
        }
    }
}

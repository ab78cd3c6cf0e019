//! Limits the number of in-flight requests across all connections of a server or client.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Counts the in-flight requests of all connections of a server or client.
pub(crate) struct RequestLimiter {
    in_flight: AtomicUsize,
    in_flight_max: usize,
    /// The number of suspended requests, which do not count as in flight.
    suspended: AtomicUsize,
    suspended_max: usize,
    /// The total number of rejected requests.
    refused: AtomicUsize,
}

impl RequestLimiter {
    pub(crate) fn new(in_flight_max: usize, suspended_max: usize) -> Self {
        let (in_flight, suspended) = (AtomicUsize::new(0), AtomicUsize::new(0));
        let refused = AtomicUsize::new(0);
        Self { in_flight, in_flight_max, suspended, suspended_max, refused }
    }

    /// Moves a request from in flight to suspended. Returns false, leaving it in flight, if too
    /// many requests are suspended.
    pub(crate) fn suspend(&self) -> bool {
        if self.suspended.fetch_add(1, Ordering::Relaxed) >= self.suspended_max {
            self.suspended.fetch_sub(1, Ordering::Relaxed);
            return false;
        }
        self.leave();
        true
    }

    /// Moves a suspended request back to in flight, even if that exceeds the limit.
    pub(crate) fn resume(&self) {
        self.suspended.fetch_sub(1, Ordering::Relaxed);
        self.in_flight.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn enter(&self) -> Result<(), usize> {
        let taken = self.in_flight.fetch_add(1, Ordering::Relaxed);
        if taken >= self.in_flight_max {
            self.leave();
            return Err(taken);
        }
        Ok(())
    }

    /// Counts a rejection and returns true if it should be logged. Only the 1st, 2nd, 4th, 8th and
    /// so on are logged, so that a flood of requests cannot flood the log.
    pub(crate) fn refuse(&self) -> bool {
        (self.refused.fetch_add(1, Ordering::Relaxed) + 1).is_power_of_two()
    }

    /// Returns the number of requests that are in flight or suspended.
    pub(crate) fn used(&self) -> usize {
        self.in_flight.load(Ordering::Relaxed) + self.suspended.load(Ordering::Relaxed)
    }

    pub(crate) fn leave(&self) {
        self.in_flight.fetch_sub(1, Ordering::Relaxed);
    }
}

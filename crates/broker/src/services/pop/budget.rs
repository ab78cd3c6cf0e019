//! The byte budget of one pop response. It applies before any lease is taken, because a response
//! that exceeds the frame limit cannot be sent.

/// The space that a response has used.
pub(super) struct Budget {
    max: u64,
    used: u64,
    is_exhausted: bool,
}

impl Budget {
    /// Creates a budget of `max` bytes.
    pub(super) fn new(max: u64) -> Self {
        Self { max, used: 0, is_exhausted: false }
    }

    /// Returns the number of bytes that still fit.
    pub(super) fn left(&self) -> u64 {
        self.max.saturating_sub(self.used)
    }

    /// Returns true once a record has not fit.
    pub(super) fn is_exhausted(&self) -> bool {
        self.is_exhausted
    }

    /// Reserves `len` bytes, or returns false if they do not fit. The first record always fits.
    pub(super) fn reserve(&mut self, len: u64) -> bool {
        self.is_exhausted |= self.used > 0 && len > self.left();
        if !self.is_exhausted {
            self.used += len;
        }
        !self.is_exhausted
    }
}

//! Distinct types for physical offsets and queue offsets, so that they cannot be confused.

use std::fmt;

/// A byte offset in the commit log, counted from the first byte ever written. Use `Option` rather
/// than a sentinel value for an unknown offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PhysicalOffset(pub u64);

/// A message's index in its queue, counted from the first message ever written. Use `Option` rather
/// than a sentinel value for an unknown offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QueueOffset(pub u64);

impl fmt::Display for PhysicalOffset {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(to)
    }
}

impl fmt::Display for QueueOffset {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(to)
    }
}

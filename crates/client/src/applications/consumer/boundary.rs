//! The boundary type for offset lookups by timestamp.

/// Selects which offset a lookup by timestamp returns if no message, or more than one message, was
/// stored at exactly that time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Boundary {
    /// The first message stored at or after the timestamp, or the end of the queue if there is
    /// none.
    Lower,
    /// The last message stored at or before the timestamp, or the start of the queue if there is
    /// none.
    Upper,
}

impl Boundary {
    /// Returns the name used in request headers.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Lower => "LOWER",
            Self::Upper => "UPPER",
        }
    }
}

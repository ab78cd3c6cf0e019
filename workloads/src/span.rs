//! A range from which a seed draws a number.

use serde::{Deserialize, Serialize};

/// An inclusive range to draw from, written `[LOW, HIGH]` or as one number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Written")]
pub struct Span {
    /// The inclusive lower bound.
    pub low: u64,
    /// The inclusive upper bound.
    pub high: u64,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Written {
    One(u64),
    Two([u64; 2]),
}

impl From<Written> for Span {
    fn from(written: Written) -> Self {
        match written {
            Written::One(value) => Span { low: value, high: value },
            Written::Two([low, high]) => Span { low, high: high.max(low) },
        }
    }
}

impl Span {
    /// Draws a number from the range.
    pub fn draw(self, rng: &runtime::Rng) -> u64 {
        self.low + rng.below(self.high - self.low + 1)
    }
}

//! The error for an invalid filter expression.

/// The maximum number of input characters quoted in an error message.
const SHOWN_MAX: usize = 20;

/// A syntax error in a filter expression, with its position.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("at character {at}{}: {what}", near(.rest))]
pub struct ParseError {
    /// The position of the first invalid character, starting at 1.
    pub at: usize,
    /// A description of the error, often with a suggested fix.
    pub what: String,
    /// An excerpt of the input, starting at the error position.
    rest: String,
}

impl ParseError {
    /// Creates an error at byte offset `at` of `text`.
    pub(crate) fn new(text: &str, at: usize, what: impl Into<String>) -> Self {
        let (before, rest) = text.split_at(at.min(text.len()));
        Self {
            at: before.chars().count() + 1,
            what: what.into(),
            rest: rest.chars().take(SHOWN_MAX).collect(),
        }
    }
}

fn near(rest: &str) -> String {
    if rest.is_empty() { ", the end".to_owned() } else { format!(", \"{rest}\"") }
}

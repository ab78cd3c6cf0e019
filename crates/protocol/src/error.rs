//! The error for a malformed command header.

use crate::ext_fields::ExtFields;

/// An error from decoding a command header. It is not recoverable, so the connection must be
/// closed.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// The header is not valid JSON or does not have the expected structure.
    #[error("malformed JSON header: {0}")]
    Json(#[source] serde_json::Error),
    /// A field extends past the end of a binary header.
    #[error("malformed binary header: truncated {0}")]
    Short(&'static str),
    /// A length in a binary header is negative.
    #[error("malformed binary header: negative length for {0}")]
    Negative(&'static str),
    /// The header has more than [`ExtFields::COUNT_MAX`] fields.
    #[error("the header has more than {} fields", ExtFields::COUNT_MAX)]
    TooManyFields,
}

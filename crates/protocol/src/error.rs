//! The error for a malformed command header.

use crate::ext_fields::ExtFields;

/// An error from decoding a command header. It is not recoverable, so the connection must be
/// closed.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// The header is not valid JSON or does not have the expected structure.
    #[error("the JSON header is malformed: {0}; close the connection")]
    Json(#[source] serde_json::Error),
    /// A field extends past the end of a binary header.
    #[error("the binary header ends inside its {0}; close the connection")]
    Short(&'static str),
    /// A length in a binary header is negative.
    #[error("the binary header has a negative length of {0}; close the connection")]
    Negative(&'static str),
    /// The header has more than [`ExtFields::COUNT_MAX`] fields.
    #[error("the header has more than {} fields; close the connection", ExtFields::COUNT_MAX)]
    TooManyFields,
}

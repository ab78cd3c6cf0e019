//! The error for an invalid body.

/// An error from decoding a body. Servers should respond with `SYSTEM_ERROR` and use this error as
/// the remark.
#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    /// The body is not valid JSON, even with lenient parsing, or does not match the expected type.
    #[error("failed to decode the body as {kind}: {source}")]
    Json {
        /// The name of the expected type.
        kind: &'static str,
        /// The underlying JSON error.
        #[source]
        source: serde_json::Error,
    },
    /// A compressed broker registration is truncated, malformed or too large.
    #[error("failed to decode the compressed registration: invalid {0}; register again")]
    Compressed(&'static str),
}

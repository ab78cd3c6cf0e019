//! The errors for invalid keys and certificates.

/// The reason why the given keys and certificates cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The PEM input does not contain the expected item.
    #[error("the file contains no {what}; {remedy}")]
    Missing {
        /// The kind of item that is missing.
        what: &'static str,
        /// A hint on how to fix the input.
        remedy: &'static str,
    },
    /// An item cannot be parsed.
    #[error("failed to parse {what}: {why}")]
    Unreadable {
        /// The item that cannot be parsed.
        what: &'static str,
        /// The parse error.
        why: String,
    },
    /// A private key was given without its certificate, or a certificate without its key.
    #[error("a private key and its certificate must be given together")]
    Half,
    /// The private key is encrypted, and the password is missing or wrong.
    #[error(
        "failed to decrypt the private key: {0}; supply the correct password, or convert the key \
         to an unencrypted file: openssl pkcs8 -topk8 -nocrypt -in KEY -out NEW"
    )]
    Locked(String),
    /// rustls rejected the keys or certificates.
    #[error("{0}")]
    Refused(#[from] rustls::Error),
}

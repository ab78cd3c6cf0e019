//! TLS that shares its ports with plaintext connections.
//!
//! [`Tls::over`] wraps a [`runtime::Net`]. Its listeners accept both TLS and plaintext,
//! distinguished by the first byte, and its outgoing connections use TLS if so configured. Higher
//! layers are unaware of TLS.
//!
//! *Invariant:* this crate reads no files. The caller supplies keys and certificates as PEM strings
//! and can replace them at any time. New connections then use the new ones.

mod authority;
mod completions;
mod decrypt;
mod error;
mod inspect;
mod material;
mod names;
mod net;
mod shared_names;
mod stream;
mod trust;
mod version1;

pub use authority::{Authority, IssueError};
pub use error::TlsError;
pub use inspect::presents_trusted_certificate;
pub use material::{ClientAuth, ClientTls, Identity, Mode, ServerTls, TlsOptions};
pub use names::CertificateNames;
pub use net::Tls;

//! Authentication between the servers of a cluster, based on a shared secret (`clusterSecret`).
//!
//! ```text
//! client ── nonce ──► server
//!        ◄─ nonce ──
//!        ── proof ──►           HMAC-SHA256 of the service, the sender's side and both nonces
//!        ◄─ proof ──            sent only after the client's proof has been verified
//! ```
//!
//! The nonces prevent replay. The side prevents reflection, and the service prevents the use of a
//! proof on another kind of port. The client proves first, so a peer that merely connects receives
//! nothing that it could use to guess the secret offline.
//!
//! This crate performs no I/O. Replication and the name server each carry the four messages in
//! their own protocol.

mod challenge;
mod failure;
mod monitor;
mod secret;
mod throttle;

pub use challenge::{Challenge, Nonce, Service, Side, new_nonce};
pub use failure::{AuthFailure, FailureLog};
pub use secret::{AuthMode, ClusterSecret, SECRET_LEN_MIN, SecretTooShort};
pub use throttle::LogThrottle;

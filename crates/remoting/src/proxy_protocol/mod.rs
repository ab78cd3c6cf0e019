//! HAProxy's PROXY protocol, with which a TCP load balancer passes on the address of its client.
//!
//! The header precedes all other data, including a TLS handshake, so [`accepting`] must wrap the
//! network before TLS does. Higher layers see the client's address as the peer address.

mod header;
mod net;
mod stream;

pub use header::starts_like_header;
pub use net::{accepting, sending};

/// The explanation for a header that has reached a higher layer.
pub const UNEXPECTED_HEADER: &str = "unexpected PROXY protocol header; if the peer is a load \
                                     balancer, add its address to proxyProtocolTrustedAddresses";

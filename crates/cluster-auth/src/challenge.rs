//! Computes and verifies the proofs of one handshake.

use hmac::{Hmac, KeyInit, Mac};
use runtime::Rng;
use sha2::Sha256;

use crate::secret::ClusterSecret;

/// A random value that makes a handshake unique.
pub type Nonce = [u8; 32];

/// Draws a nonce. `rng` must be the process's root stream, because a named stream repeats its
/// numbers each time that it is derived, for example after a role change.
pub fn new_nonce(rng: &Rng) -> Nonce {
    let mut nonce = Nonce::default();
    rng.fill(&mut nonce);
    nonce
}

/// The kind of port on which a handshake takes place. The values are part of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// A broker's port for replication and elections.
    Replication = 1,
    /// A name server's port.
    NameServer = 2,
    /// A broker's client port, for forwarded requests.
    Forwarding = 3,
}

/// The sender of a proof. The values are part of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The peer that opened the connection.
    Client = 1,
    /// The peer that accepted the connection.
    Server = 2,
}

/// The inputs of both proofs of one handshake.
#[derive(Clone, Copy, Debug)]
pub struct Challenge {
    /// The kind of port.
    pub service: Service,
    /// The client's nonce.
    pub client_nonce: Nonce,
    /// The server's nonce.
    pub server_nonce: Nonce,
}

impl Challenge {
    /// Returns the proof that `side` knows `secret`.
    pub fn proof(&self, secret: &ClusterSecret, side: Side) -> Vec<u8> {
        self.mac(&secret.key, side).finalize().into_bytes().to_vec()
    }

    /// Returns true if `side` computed `proof` with `secret` or its alternate. Each comparison
    /// takes constant time.
    pub fn verify(&self, secret: &ClusterSecret, side: Side, proof: &[u8]) -> bool {
        let matches = |key: &[u8]| self.mac(key, side).verify_slice(proof).is_ok();
        matches(&secret.key) || secret.alternate.as_deref().is_some_and(matches)
    }

    fn mac(&self, key: &[u8], side: Side) -> Hmac<Sha256> {
        let mac = Hmac::<Sha256>::new_from_slice(key);
        let mut mac = mac.expect("HMAC accepts keys of any length");
        mac.update(b"hotfire-cluster-auth-1");
        mac.update(&[self.service as u8, side as u8]);
        mac.update(&self.client_nonce);
        mac.update(&self.server_nonce);
        mac
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::secret::AuthMode;

    const CHALLENGE: Challenge =
        Challenge { service: Service::Replication, client_nonce: [1; 32], server_nonce: [2; 32] };

    fn secret(text: &str) -> ClusterSecret {
        ClusterSecret::new(text, AuthMode::Enforcing).unwrap()
    }

    /// The expected value was computed with Python's `hmac` module.
    #[test]
    fn proof_format_is_stable() {
        let proof = CHALLENGE.proof(&secret("0123456789abcdef"), Side::Client);
        let hex: String = proof.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, "94836d50f05afd4ed51ca6367f3177af213836a59a2ad25d06949687b4016297");
    }

    #[test]
    fn proof_is_valid_only_for_its_secret_side_service_and_nonces() {
        let key = secret("0123456789abcdef");
        let proof = CHALLENGE.proof(&key, Side::Client);
        assert!(CHALLENGE.verify(&key, Side::Client, &proof));
        assert!(!CHALLENGE.verify(&secret("0123456789abcdeF"), Side::Client, &proof));
        assert!(!CHALLENGE.verify(&key, Side::Server, &proof));
        assert!(!CHALLENGE.verify(&key, Side::Client, &proof[..16]));
        assert!(!CHALLENGE.verify(&key, Side::Client, &[]));
        for other in [
            Challenge { service: Service::NameServer, ..CHALLENGE },
            Challenge { client_nonce: [3; 32], ..CHALLENGE },
            Challenge { server_nonce: [3; 32], ..CHALLENGE },
        ] {
            assert!(!other.verify(&key, Side::Client, &proof), "{other:?}");
        }
    }
}

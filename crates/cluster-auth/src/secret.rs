//! The shared secret, and the mode that determines whether peers without it are rejected.

use std::fmt;
use std::sync::Arc;

/// The minimum length of a secret in bytes. An eavesdropper can test guesses against a recorded
/// handshake, so a short secret offers no protection.
pub const SECRET_LEN_MIN: usize = 16;

/// How a server treats a peer that fails to authenticate (`clusterAuthMode`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AuthMode {
    /// The server rejects the peer.
    #[default]
    Enforcing,
    /// The server logs a warning and accepts the peer. This mode is meant for rolling restarts that
    /// introduce or replace the secret.
    Permissive,
}

/// The secret that all servers of a cluster share. Its `Debug` output omits the secret.
#[derive(Clone)]
pub struct ClusterSecret {
    pub(crate) key: Arc<[u8]>,
    /// The secret that peers can use instead during a rotation.
    pub(crate) alternate: Option<Arc<[u8]>>,
    mode: AuthMode,
}

/// A secret is shorter than [`SECRET_LEN_MIN`].
#[derive(Debug, thiserror::Error)]
#[error("expected at least {SECRET_LEN_MIN} bytes; generate a secret with `openssl rand -hex 32`")]
pub struct SecretTooShort;

impl ClusterSecret {
    /// Creates a secret.
    ///
    /// # Errors
    /// Returns an error if `secret` is shorter than [`SECRET_LEN_MIN`].
    pub fn new(secret: &str, mode: AuthMode) -> Result<Self, SecretTooShort> {
        if secret.len() < SECRET_LEN_MIN {
            return Err(SecretTooShort);
        }
        Ok(Self { key: secret.as_bytes().into(), alternate: None, mode })
    }

    /// Also accepts the proofs of peers that use `secret`. This server's own proofs do not change.
    ///
    /// # Errors
    /// Returns an error if `secret` is shorter than [`SECRET_LEN_MIN`].
    pub fn also_accepting(self, secret: &str) -> Result<Self, SecretTooShort> {
        let alternate = Some(Self::new(secret, self.mode)?.key);
        Ok(Self { alternate, ..self })
    }

    /// Returns true if peers that fail to authenticate are rejected.
    pub fn is_enforced(&self) -> bool {
        self.mode == AuthMode::Enforcing
    }
}

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.debug_struct("ClusterSecret").field("mode", &self.mode).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_secret_is_rejected_and_debug_output_omits_the_secret() {
        assert!(ClusterSecret::new("0123456789abcde", AuthMode::Enforcing).is_err());
        let secret = ClusterSecret::new("0123456789abcdef", AuthMode::Enforcing).unwrap();
        assert_eq!(format!("{secret:?}"), "ClusterSecret { mode: Enforcing, .. }");
    }
}

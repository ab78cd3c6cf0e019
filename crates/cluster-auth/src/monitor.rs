//! Derives the key of the built-in account with which a node monitors its cluster.

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

use crate::secret::ClusterSecret;

impl ClusterSecret {
    /// Returns the key with which this server signs as the monitoring account.
    pub fn monitor_key(&self) -> String {
        derive(&self.key)
    }

    /// Returns the valid keys of the monitoring account. It has two during a rotation.
    pub fn accepted_monitor_keys(&self) -> Vec<String> {
        [&self.key].into_iter().chain(&self.alternate).map(|key| derive(key)).collect()
    }
}

fn derive(secret: &[u8]) -> String {
    let mut mac = Hmac::<Sha256>::new_from_slice(secret).expect("HMAC accepts keys of any length");
    mac.update(b"hotfire-monitor-1");
    mac.finalize().into_bytes().iter().map(|byte| format!("{byte:02x}")).collect()
}

//! The host names that refer to several servers.
//!
//! A client contacts each such server by its IP address, which the certificate need not contain. The
//! client has requested the shared name, so a certificate for that name is valid too.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use runtime::sync::Mutex;
use rustls::pki_types::ServerName;

/// The maximum number of names. They come from the configured list of name servers.
const NAMES_MAX: usize = 256;

/// The latest addresses of each shared name. Clones share the table.
#[derive(Clone, Default)]
pub(crate) struct SharedNames(Arc<Mutex<BTreeMap<String, Vec<SocketAddr>>>>);

impl SharedNames {
    /// Records the result of a lookup of `HOST:PORT`.
    pub(crate) fn record(&self, address: &str, resolved: &[SocketAddr]) {
        let Some((host, _)) = address.rsplit_once(':') else { return };
        let mut names = self.0.lock();
        names.remove(host);
        if resolved.len() > 1 && names.len() < NAMES_MAX {
            names.insert(host.to_owned(), resolved.to_vec());
        }
    }

    /// Returns the shared names that resolved to `server`, if it is an IP address.
    pub(crate) fn of(&self, server: &ServerName<'_>) -> Vec<ServerName<'static>> {
        let is_server =
            |address: &SocketAddr| ServerName::IpAddress(address.ip().into()) == *server;
        let names = self.0.lock();
        let matching = names.iter().filter(|(_, resolved)| resolved.iter().any(is_server));
        matching.filter_map(|(name, _)| ServerName::try_from(name.clone()).ok()).collect()
    }
}

//! Tracks the connected brokers that claim to be masters, because the routes list only one of them.

use std::collections::BTreeMap;

use protocol::body::KvTable;
use remoting::Connection;

/// The connection of each master, by broker name and address.
#[derive(Default)]
pub(crate) struct Masters(BTreeMap<String, BTreeMap<String, Connection>>);

impl Masters {
    /// Records that the broker at `address` has registered as a master on `connection`, or with
    /// `None` that it is no longer a master.
    pub(crate) fn set(&mut self, name: &str, address: &str, connection: Option<&Connection>) {
        let mut claims = self.0.remove(name).unwrap_or_default();
        claims.retain(|other, connection| other != address && !connection.is_closed());
        claims.extend(connection.map(|connection| (address.to_owned(), connection.clone())));
        if !claims.is_empty() {
            self.0.insert(name.to_owned(), claims);
        }
    }

    /// Returns the contents of [`protocol::known_brokers::MASTERS`].
    pub(crate) fn conflicts(&mut self) -> KvTable {
        self.0.retain(|_, claims| {
            claims.retain(|_, connection| !connection.is_closed());
            !claims.is_empty()
        });
        let conflicts = self.0.iter().filter(|(_, claims)| claims.len() > 1);
        let entries = conflicts.map(|(name, claims)| {
            (name.clone(), claims.keys().cloned().collect::<Vec<_>>().join(","))
        });
        KvTable { table: entries.collect() }
    }
}

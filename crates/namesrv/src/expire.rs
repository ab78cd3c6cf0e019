//! Removes brokers from the route table when they expire or their connection closes (internals.md
//! §12.3).

use std::time::Duration;

use runtime::Monotonic;

use crate::table::RouteTable;

/// A broker whose registration has expired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expired {
    /// The broker's address.
    pub broker_addr: String,
    /// The id of the connection on which the broker registered. The connection may be half-open.
    pub connection: u64,
}

impl RouteTable {
    /// Returns the brokers that have not been seen for longer than `silence_max`, ordered by
    /// address.
    pub fn expired(&self, now: Monotonic, silence_max: Duration) -> Vec<Expired> {
        let silent = self.live.iter().filter(|(_, live)| now.since(live.last_seen) > silence_max);
        silent
            .map(|(address, live)| Expired {
                broker_addr: address.clone(),
                connection: live.connection,
            })
            .collect()
    }

    /// Returns the oldest last-seen time of any broker, which determines the next possible expiry.
    /// Returns `None` if there are no brokers.
    pub fn heard_first(&self) -> Option<Monotonic> {
        self.live.values().map(|live| live.last_seen).min()
    }

    /// Removes the brokers returned by [`expired`](Self::expired).
    pub fn remove_expired(&mut self, expired: &[Expired]) {
        for gone in expired {
            self.remove_address(&gone.broker_addr);
        }
    }

    /// Removes the brokers whose latest registration arrived on the closed connection, and returns
    /// their addresses.
    pub fn connection_lost(&mut self, connection: u64) -> Vec<String> {
        let lost = self.live.iter().filter(|(_, live)| live.connection == connection);
        let lost: Vec<String> = lost.map(|(address, _)| address.clone()).collect();
        for address in &lost {
            self.remove_address(address);
        }
        lost
    }
}

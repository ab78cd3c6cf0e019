//! Orders the name servers for route queries, so that a partitioned one does not hide a new leader.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use protocol::leader::{self, Listing};
use runtime::Monotonic;
use runtime::sync::Mutex;

use crate::host::Host;

/// The timeout of a query to one name server.
pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// The minimum interval between the starts of two comparisons.
const COMPARISON_INTERVAL: Duration = Duration::from_secs(1);

/// The name servers of the host.
pub(crate) struct NameServers {
    host: Arc<dyn Host>,
    /// The server that listed the most leaders in the last comparison.
    preferred: Mutex<Option<String>>,
    compared_at: Mutex<Option<Monotonic>>,
}

impl NameServers {
    pub(crate) fn new(host: Arc<dyn Host>) -> Self {
        Self { host, preferred: Mutex::default(), compared_at: Mutex::default() }
    }

    /// Returns the addresses, starting with the preferred server.
    pub(crate) fn addresses(&self) -> Vec<String> {
        let mut addresses = self.host.name_servers();
        let preferred = self.preferred.lock();
        addresses.sort_by_key(|address| Some(address) != preferred.as_ref());
        addresses
    }

    /// Prefers the first server that lists the most leaders. Returns true if the order has changed.
    pub(crate) async fn compare(&self, client: &remoting::Client, now: Monotonic) -> bool {
        let addresses = self.addresses();
        if addresses.len() < 2 || !self.start_comparison(now) {
            return false;
        }
        let mut queries = Vec::new();
        for address in &addresses {
            queries.push(client.request(address, Listing::request(), QUERY_TIMEOUT));
        }
        let results = addresses.iter().zip(join_all(queries).await);
        let responses = results.filter_map(|(address, result)| Some((address, result.ok()?)));
        let Some(best) = leader::best_namesrv(responses) else { return false };
        *self.preferred.lock() = Some(best.clone());
        best != addresses[0]
    }

    fn start_comparison(&self, now: Monotonic) -> bool {
        let mut compared_at = self.compared_at.lock();
        let is_due = compared_at.is_none_or(|last| now >= last + COMPARISON_INTERVAL);
        if is_due {
            *compared_at = Some(now);
        }
        is_due
    }
}

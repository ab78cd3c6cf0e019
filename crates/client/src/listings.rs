//! Queries several name servers concurrently, and applies [`protocol::leader`] to their listings.

use std::time::Duration;

use futures_util::future::join_all;
use protocol::leader::{self, Listing};
use runtime::Clock;
use runtime::sync::{Either, Stop, race};

/// The maximum wait for the other name servers after one has responded.
const OTHER_NAMESRVS_WAIT: Duration = Duration::from_secs(1);

/// Runs the query of one name server. Returns `None` if another server has `responded` much earlier.
pub(crate) async fn unless_late<T, E>(
    clock: &Clock,
    responded: &Stop,
    query: impl Future<Output = Result<T, E>>,
) -> Option<Result<T, E>> {
    let too_late = async {
        responded.stopped().await;
        clock.sleep(OTHER_NAMESRVS_WAIT).await;
    };
    let Either::Left(result) = race(query, too_late).await else { return None };
    Some(result.inspect(|_| responded.stop()))
}

/// Returns the address of the leader of the broker `name`.
pub(crate) async fn find_leader(
    remoting: &remoting::Client,
    listings: &[&Listing],
    name: &str,
) -> Option<String> {
    let candidates = leader::select(listings, name);
    if let [only] = &candidates[..] {
        return Some(only.address.clone());
    }
    let mut queries = Vec::new();
    for candidate in &candidates {
        let request = leader::status_request();
        queries.push(remoting.request(&candidate.address, request, leader::STATUS_TIMEOUT));
    }
    let statuses = join_all(queries).await;
    Some(leader::break_tie(&candidates, &statuses)?.address.clone())
}

/// Returns the first of the `servers` that list the most leaders.
pub(crate) async fn best_namesrv(
    remoting: &remoting::Client,
    clock: &Clock,
    servers: &[String],
    timeout: Duration,
) -> Option<String> {
    let responded = Stop::new();
    let mut queries = Vec::new();
    for server in servers {
        let query = remoting.request(server, Listing::request(), timeout);
        queries.push(unless_late(clock, &responded, query));
    }
    let results = servers.iter().zip(join_all(queries).await);
    leader::best_namesrv(results.filter_map(|(server, result)| Some((server, result?.ok()?))))
}

//! The task that renews the leases of live push consumers.
//!
//! A proxy can send each call of a consumer on a new connection to any node. If this node has no
//! evidence that a consumer is alive, it queries the brokers, at which the node with the consumer's
//! Telemetry stream registers the consumer.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, select_ok};
use protocol::body::GetConsumerListByGroupResponseBody;
use protocol::header::GetConsumerListByGroupRequestHeader;
use protocol::{Language, RemotingCommand, RequestCode};
use runtime::Monotonic;
use runtime::sync::race;

use super::renew;
use crate::call::{Call, Repeat, Target};
use crate::link::{Endpoint, Link};
use crate::renewals::{ConnectionState, Due, Holder, Lease};

/// The interval at which the node looks for leases to renew.
const INTERVAL: Duration = Duration::from_secs(5);
/// The time limit for a request to a broker.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// The time limit for all renewals of a round, so that a slow broker expires no other leases.
const ROUND_TIMEOUT: Duration = Duration::from_secs(8);
/// The time after which an unused link is closed.
const LINK_IDLE_MAX: Duration = Duration::from_secs(30);

/// Starts renewing the leases that `call` has popped.
pub(super) fn hold(call: &Call<'_>, leases: &[Lease]) {
    let (peer, connection) = (call.link.peer.ip(), call.link.state.clone());
    call.update_session(|_| ());
    let holder = Holder { login: call.login.clone(), peer, connection, received_at: call.now() };
    call.link.endpoint.renewals.insert(call.key(), leases, holder);
}

/// Renews leases and expires sessions until the endpoint shuts down.
pub(crate) async fn run(endpoint: Arc<Endpoint>) {
    // The ACL's address rules apply to renewals, so each client address has its own link.
    let mut links: BTreeMap<IpAddr, (Link, Monotonic)> = BTreeMap::new();
    let renewing = async {
        let mut previous = endpoint.clock.monotonic();
        loop {
            endpoint.clock.sleep(INTERVAL).await;
            let now = endpoint.clock.monotonic();
            endpoint.sessions.expire(now);
            let due = endpoint.renewals.due(now);
            for Due { holder, .. } in &due {
                let open = || (Link::detached(&endpoint, SocketAddr::new(holder.peer, 0)), now);
                links.entry(holder.peer).or_insert_with(open).1 = now;
            }
            let mut renewals = Vec::new();
            for due in due {
                renewals.push(renew_client(&links[&due.holder.peer].0, due, previous));
            }
            let _ = endpoint.clock.timeout(ROUND_TIMEOUT, join_all(renewals)).await;
            let idle: Vec<_> = links
                .extract_if(.., |_, (_, used_at)| now.since(*used_at) > LINK_IDLE_MAX)
                .collect();
            for (_, (link, _)) in idle {
                link.shutdown().await;
            }
            previous = now;
        }
    };
    race(endpoint.stop.stopped(), renewing).await;
    for (link, _) in links.into_values() {
        link.shutdown().await;
    }
}

/// Renews the leases of one client if the client is alive. The previous round began at `previous`.
async fn renew_client(link: &Link, Due { client, holder, leases }: Due, previous: Monotonic) {
    let (endpoint, connection) = (&link.endpoint, *holder.connection.lock());
    let is_present = endpoint.sessions.with(&client, |session| {
        connection == ConnectionState::Open
            || !session.streams.is_empty()
            || session.seen_at > previous
    });
    let login = holder.login.clone();
    let deadline = endpoint.clock.monotonic() + REQUEST_TIMEOUT;
    let call =
        Call { link, client: &client.id, language: Language::OTHER, version: "", login, deadline };
    if call.check(RequestCode::RENEW_LEASES, |_| Ok(())).is_err() {
        // The leases expire, so that the group's other consumers receive the messages.
        return leases.iter().for_each(|lease| _ = endpoint.renewals.remove(&client, lease));
    }
    if is_present == Some(true) || is_registered(&call, &leases).await {
        renew::renew(&call.with_timeout(REQUEST_TIMEOUT), leases).await;
    } else {
        endpoint.renewals.remove_expired(&client, call.now());
    }
}

/// Returns true if a broker of `leases` lists the client as a consumer.
async fn is_registered(call: &Call<'_>, leases: &[Lease]) -> bool {
    let (mut brokers, mut queries) = (BTreeSet::new(), Vec::new());
    for lease in leases {
        if brokers.insert(&lease.handle.broker_name) {
            queries.push(Box::pin(find_consumer(call, lease)));
        }
    }
    !queries.is_empty() && select_ok(queries).await.is_ok()
}

/// Succeeds if the lease's broker lists the client in the lease's group.
async fn find_consumer(call: &Call<'_>, lease: &Lease) -> Result<(), ()> {
    let header = GetConsumerListByGroupRequestHeader {
        consumer_group: lease.group.to_string(),
        ..Default::default()
    };
    let request = RemotingCommand::request(RequestCode::GET_CONSUMER_LIST_BY_GROUP, &header);
    let target = Target { topic: &lease.topic, broker: &lease.handle.broker_name };
    let response = call.request(target, request, Repeat::IfNoEffect).await.map_err(drop)?;
    let listed = GetConsumerListByGroupResponseBody::decode(&response.body).map_err(drop)?;
    listed.consumer_id_list.iter().any(|id| id == call.client).then_some(()).ok_or(())
}

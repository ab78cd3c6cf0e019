//! Forwarding of requests from a follower of a DLedger group to the leader.
//!
//! The ordinary path forwards each request in its own task with [`forward_request`], which reorders
//! pipelined requests. The `forwarder` module therefore handles sends.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use protocol::{Cause, RemotingCommand, RequestCode, ResponseCode};
use remoting::{Client, Connection, Reply};
use runtime::Monotonic;
use runtime::sync::{Either, race};

use crate::base::{Limiter, Refusal};
use crate::log::{Replica, deref_to_replica};
use crate::services::cluster::forward_auth::add_client;
use crate::services::cluster::registration::advertised_address;

/// Maximum time from the arrival of a request to its response. Clients time out after 3 s.
pub(super) const FORWARD_TIMEOUT: Duration = Duration::from_millis(2_700);
/// Precedes the follower's log position in the remark of a forwarded commit. A header field would
/// invalidate the request's signature.
const FORWARDED_AT: &str = "forwarded at ";
/// Backoff between attempts to reach a leader.
const RETRY_BACKOFF: Duration = Duration::from_millis(20);

/// The path from a follower of a replica group to its leader.
pub(crate) struct Upstream {
    pub(crate) replica: Replica,
    /// This broker's latest role, because a request can outlast the role in which it arrived.
    pub(crate) latest: Arc<ArcSwap<Replica>>,
    pub(crate) send_limiter: Limiter,
    /// The connections that start with the forwarding handshake.
    pub(crate) pool: Client,
}

deref_to_replica!(Upstream.replica);

/// A connection to the leader.
#[derive(Clone)]
pub(super) struct Leader {
    pub(super) address: String,
    pub(super) connection: Connection,
}

/// Returns the leader's address for clients. It is this broker's own address if the broker has
/// become the leader while a request was waiting.
pub(crate) fn leader_address(upstream: &Upstream) -> Option<String> {
    let replica = upstream.latest.load();
    if replica.is_leader() {
        return Some(own_address(&replica));
    }
    replica.ha.as_ref()?.master_for_clients()
}

/// Returns the address at which a broker reaches itself. It has the advertised host name, if any,
/// because the broker's certificate need not contain an IP address.
pub(crate) fn own_address(replica: &Replica) -> String {
    advertised_address(&replica.config(), &replica.advertised)
}

/// Connects to the leader, waiting for an election if necessary. Returns `None` at the deadline, or
/// if the broker is shutting down and no leader is available.
pub(super) async fn connect(
    upstream: &Upstream,
    deadline: Monotonic,
    mut backs_off: bool,
) -> Option<Leader> {
    let clock = &upstream.clock;
    loop {
        if backs_off {
            if upstream.stopping.is_stopped() || clock.monotonic() + RETRY_BACKOFF >= deadline {
                return None;
            }
            clock.sleep(RETRY_BACKOFF).await;
        }
        backs_off = true;
        let Some(address) = leader_address(upstream) else { continue };
        let connecting = clock.timeout_at(deadline, upstream.pool.connection(&address));
        let connected = race(connecting, leader_replaced(upstream)).await;
        if let Either::Left(Ok(Ok(connection))) = connected {
            return Some(Leader { address, connection });
        }
    }
}

/// Returns true if a request had no effect, and the next leader may accept it.
pub(super) fn needs_another_leader(upstream: &Upstream, response: &RemotingCommand) -> bool {
    // A full leader yields only to a follower with free space. Any other wait would use up the
    // client's timeout, and turn the rejection into an unknown outcome.
    let stays_full = || {
        Cause::DiskFull.is_in(response)
            && (upstream.store.disk_full().is_some() || upstream.latest.load().is_leader())
    };
    response.response_code() == ResponseCode::SERVICE_NOT_AVAILABLE
        && !Cause::Decommissioned.is_in(response)
        && !stays_full()
}

/// Returns when a different replica becomes the leader.
async fn leader_replaced(upstream: &Upstream) {
    match upstream.ha.as_ref().and_then(|ha| ha.election()) {
        Some(election) => election.leader_changed().await,
        None => std::future::pending().await,
    }
}

/// Returns when the current leader is no longer expected to respond. After a transfer, the former
/// leader still forwards the requests that it has held.
pub(super) async fn leader_lost(upstream: &Upstream) {
    leader_replaced(upstream).await;
    if upstream.ha.as_ref().and_then(|ha| ha.election()).is_some_and(|it| it.is_planned_term()) {
        upstream.clock.sleep(FORWARD_TIMEOUT).await;
    }
}

/// Returns the log position at which a follower received this commit, if a follower forwarded it.
pub(crate) fn forwarded_at(request: &RemotingCommand) -> Option<u64> {
    request.remark.as_ref()?.strip_prefix(FORWARDED_AT)?.parse().ok()
}

/// Forwards a request to the leader and returns its response, waiting for an election if necessary.
///
/// When a leader fails, producers keep its address until their next route refresh, up to 30 s
/// later. They immediately retry on another broker name, which belongs to a follower, and the
/// request waits here until a new leader is elected.
pub(crate) async fn forward_request(
    upstream: &Upstream,
    client: SocketAddr,
    request: RemotingCommand,
) -> Option<Reply> {
    forward_with_hold(upstream, client, request, Duration::ZERO).await
}

/// Forwards a request that the leader may hold for up to `hold`. A shutdown ends the wait.
pub(crate) async fn forward_long_poll(
    upstream: &Upstream,
    client: SocketAddr,
    request: RemotingCommand,
    hold: Duration,
) -> Option<Reply> {
    let remark =
        "the outcome is unknown, because the broker that forwarded the request is stopping";
    match race(
        forward_with_hold(upstream, client, request.clone(), hold),
        upstream.stopping.stopped(),
    )
    .await
    {
        Either::Left(reply) => reply,
        Either::Right(()) => Some(Refusal::system(remark).reply_to(&request).into()),
    }
}

async fn forward_with_hold(
    upstream: &Upstream,
    client: SocketAddr,
    mut request: RemotingCommand,
    hold: Duration,
) -> Option<Reply> {
    if request.request_code() == RequestCode::UPDATE_CONSUMER_OFFSET
        && forwarded_at(&request).is_none()
    {
        // The next leader may overwrite the tail of a disconnected follower's log.
        let position = match leader_address(upstream) {
            Some(_) => upstream.store.appended().reached(),
            None => upstream.machine.commit_position(),
        };
        request.remark = Some(format!("{FORWARDED_AT}{position}"));
    }

    let opaque = request.opaque;
    let until = upstream.clock.monotonic() + FORWARD_TIMEOUT;
    let mut refusal = Refusal::unavailable("no leader is currently elected");
    let mut is_retry = false;
    while let Some(Leader { connection, .. }) = connect(upstream, until, is_retry).await {
        is_retry = true;
        let mut forwarded = request.clone();
        add_client(&connection, &mut forwarded, client);
        if request.is_oneway() {
            // A oneway request has no response in which to report a failure.
            let _ = connection.oneway(forwarded);
            return None;
        }
        let left = until.since(upstream.clock.monotonic());
        let sending = connection.request_or_close(forwarded, left + hold);
        let unknown = |cause: &str| {
            let prefix = "the request was forwarded to the leader and its outcome is unknown";
            Some(Refusal::system(format!("{prefix}: {cause}")).reply_to(&request).into())
        };
        let Either::Left(response) = race(sending, leader_lost(upstream)).await else {
            // The client retries immediately, and the retry waits for the new leader.
            return unknown("the leader was replaced");
        };
        match response {
            Ok(response) if !needs_another_leader(upstream, &response) => {
                runtime::sometimes!("broker: a follower passed a request on");
                return Some(RemotingCommand { opaque, ..response }.into());
            }
            // That broker is no longer the leader.
            Ok(response) => refusal.remark = response.remark.unwrap_or_default(),
            Err(error) if error.is_unknown() => return unknown(&error.to_string()),
            Err(_) => {}
        }
    }
    Some(refusal.reply_to(&request).into())
}

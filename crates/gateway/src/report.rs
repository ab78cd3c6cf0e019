//! Reports the gateway's state to the name servers, where the health check reads it.
//!
//! The report covers followers too, because a follower that rejects the gateway would otherwise be
//! noticed only after a failover.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use protocol::body::GatewayReport;
use protocol::header::GetKvListByNamespaceRequestHeader;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use runtime::Monotonic;
use tls::Tls;
use web::monitoring::Monitored;

use crate::dial::{CONNECT_TIMEOUT, QueryError};
use crate::leader::probe_request;
use crate::shared::Shared;

/// The interval between two reports, and between two probes of a failing replica.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);
/// The interval between two probes of a working replica.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// The time by which the last report can delay a shutdown.
const LAST_REPORT_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Failure {
    Unreachable,
    Rejecting,
}

/// The last probe of a replica.
#[derive(Clone, Copy)]
struct Probe {
    at: Monotonic,
    failure: Option<Failure>,
    /// True if the previous probe has failed. A restart of the replica explains a single failure.
    follows_failure: bool,
}

/// The probes by replica address.
type Probes = BTreeMap<String, Probe>;

/// Reports periodically. This function never returns.
pub(crate) async fn keep_reporting(shared: &Shared) {
    let mut probes = Probes::new();
    let mut was_rejected = false;
    let mut not_ready_since: Option<Monotonic> = None;
    // Wait for the first query of a name server. This watermark is never closed.
    let _ = shared.directory.changes.wait(1).await;
    loop {
        let mut report = describe(shared, &probes);
        let now = shared.clock.monotonic();
        not_ready_since = (!report.is_ready).then_some(not_ready_since.unwrap_or(now));
        report.not_ready_ms = not_ready_since.map(|since| now.since(since).as_millis() as u64);
        let responses = send(shared, report).await;
        let with_code =
            |code: ResponseCode| responses.iter().find(|response| response.response_code() == code);
        let rejection = with_code(ResponseCode::SYSTEM_ERROR);
        if let Some(response) = rejection.filter(|_| !was_rejected) {
            let cause = response.remark.as_deref().unwrap_or_default();
            tracing::warn!(
                "failed to report to a name server: {cause}; the cluster check may omit this gateway"
            );
        }
        was_rejected = rejection.is_some();
        let is_kept = with_code(ResponseCode::SUCCESS).is_some();
        shared.clock.sleep(REPORT_INTERVAL).await;
        probes = if is_kept { probe_all(shared, &probes).await } else { Probes::new() };
    }
}

/// Reports a graceful shutdown, so that the gateway does not become silent.
pub(crate) async fn report_shutdown(shared: &Shared) {
    let mut report = describe(shared, &Probes::new());
    report.has_stopped = true;
    // One name server that receives the report is sufficient.
    let _ = shared.clock.timeout(LAST_REPORT_TIMEOUT, send(shared, report)).await;
}

fn served_names(shared: &Shared) -> Vec<String> {
    let names = (0..shared.ports.len()).filter_map(|index| shared.broker_name(index));
    names.map(str::to_owned).collect()
}

fn describe(shared: &Shared, probes: &Probes) -> GatewayReport {
    let failing = |failure: Failure| -> Vec<String> {
        probes
            .iter()
            .filter(|(_, probe)| probe.follows_failure && probe.failure == Some(failure))
            .map(|(address, _)| address.clone())
            .collect()
    };
    let expiry_ms = shared.config.tls.as_ref().and_then(Tls::expires_at_ms);
    let mut report = GatewayReport::default();
    report.listen = Some(shared.local_addr);
    report.version = protocol::build::describe();
    report.is_ready = shared.not_ready_reason().is_none();
    report.connections = shared.connections.used() as u64;
    report.certificate_left_ms = expiry_ms.map(|at_ms| at_ms.saturating_sub(shared.clock.now_ms()));
    report.brokers = served_names(shared);
    report.unserved = shared.unserved_names();
    report.unreachable = failing(Failure::Unreachable);
    report.rejecting = failing(Failure::Rejecting);
    let rejections = shared.rejections.reports(shared.clock.monotonic(), |_, _| true);
    report.has_failing_handshakes = !rejections.is_empty();
    report
}

/// Sends `report` to the reachable name servers, and returns their responses.
async fn send(shared: &Shared, mut report: GatewayReport) -> Vec<RemotingCommand> {
    report.truncate();
    let header = GetKvListByNamespaceRequestHeader { namespace: GatewayReport::NAMESPACE.into() };
    let request = RemotingCommand::request(RequestCode::GET_KVLIST_BY_NAMESPACE, &header)
        .with_body(report.encode());
    let servers = shared.directory.reachable();
    let mut requests = Vec::new();
    for server in &servers {
        requests.push(shared.directory.request(server, request.clone()));
    }
    join_all(requests).await.into_iter().flatten().collect()
}

/// Returns the current probe of each registered replica that may serve a port.
async fn probe_all(shared: &Shared, previous: &Probes) -> Probes {
    let mut addresses = BTreeSet::<String>::new();
    for name in served_names(shared) {
        addresses.extend(shared.directory.replicas(&name).into_iter().map(|(_, address)| address));
    }
    let mut probes = Vec::new();
    for address in &addresses {
        probes.push(probe_if_due(shared, address, previous.get(address).copied()));
    }
    let results = join_all(probes).await;
    addresses.iter().cloned().zip(results).collect()
}

async fn probe_if_due(shared: &Shared, address: &str, previous: Option<Probe>) -> Probe {
    let at = shared.clock.monotonic();
    let follows_failure = previous.is_some_and(|probe| probe.failure.is_some());
    if let Some(probe) = previous
        && !follows_failure
        && at.since(probe.at) < PROBE_INTERVAL
    {
        return probe;
    }
    let failure = match shared.dialer.query(address, probe_request(), CONNECT_TIMEOUT).await {
        Ok(_) => None,
        Err(QueryError::Unreachable(_)) => Some(Failure::Unreachable),
        Err(QueryError::Closed(_)) => Some(Failure::Rejecting),
    };
    Probe { at, failure, follows_failure }
}

//! Reads the gateways' reports from the name servers, and finds their problems.
//!
//! *Invariant:* reports are not authenticated, so their findings are warnings and quote no string of
//! a report. A finding names only the gateway's parsed address and the brokers of the survey.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use protocol::body::{GatewayRecord, GatewayReport};
use protocol::certificate;

use super::finding::{Finding, Kind};
use super::known::{KnownBrokers, namespace_entries, namespace_request};
use super::survey::Survey;
use crate::error::ClientError;
use crate::operators::admin::Admin;

/// The time for which a gateway may be not ready without a finding, as it is during startup.
const NOT_READY_MS_MAX: u64 = 10_000;

/// The gateways that the name servers know.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Gateways {
    /// The gateways that have not shut down, sorted by address.
    pub list: Vec<Gateway>,
    /// The name servers that returned their brokers, but failed to return their gateways.
    pub failed_namesrvs: Vec<String>,
}

/// A gateway with its newest report.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Gateway {
    /// The gateway's IP address and first port.
    pub address: SocketAddr,
    /// The age of the report.
    pub age: Duration,
    /// The report, whose strings any client could have chosen.
    pub report: GatewayReport,
}

impl Gateway {
    /// Returns true if the gateway has stopped reporting, so that its state is unknown.
    pub fn is_silent(&self) -> bool {
        self.age > GatewayReport::SILENCE_MAX
    }

    /// Returns `ready`, `not-ready` or `silent`.
    pub fn state(&self) -> &'static str {
        if self.is_silent() {
            "silent"
        } else if self.report.is_ready {
            "ready"
        } else {
            "not-ready"
        }
    }

    /// Returns the number of client connections, unless the gateway is silent.
    pub fn connections(&self) -> Option<u64> {
        (!self.is_silent()).then_some(self.report.connections)
    }

    fn finding(&self, kind: Kind, broker: &str, detail: String) -> Finding {
        Finding::new(kind, broker, &self.address.to_string(), detail)
    }

    fn silence(&self) -> Finding {
        let age = text::format_duration(Duration::from_secs(self.age.as_secs()));
        let detail =
            format!("the gateway has not reported for {age}, so it is down or partitioned");
        let address = self.address;
        // A shell would expand the brackets of an IPv6 address.
        let quote = if address.is_ipv6() { "'" } else { "" };
        let fix = format!(
            "start or reconnect the gateway, or run `hotfire cluster forget-gateway \
             {quote}{address}{quote}` if it is retired"
        );
        Finding { fix, ..self.finding(Kind::GatewaySilent, "", detail) }
    }

    fn expiring_certificate(&self) -> Option<Finding> {
        let left_ms = self.report.certificate_left_ms?.saturating_sub(self.age.as_millis() as u64);
        let detail = format!("on the gateway, {}", certificate::expiry_warning(left_ms)?);
        let fix = format!("{}; then copy the files to the gateway", certificate::RENEWAL);
        Some(Finding { fix, ..self.finding(Kind::CertificateExpiring, "", detail) })
    }

    fn failing_handshakes(&self) -> Option<Finding> {
        let detail = "the TLS handshakes of a client keep failing at the gateway".to_owned();
        let fix = "find the client in the gateway's log, give it TLS settings with the cluster's \
                   current CA, and restart the client"
            .to_owned();
        let finding = Finding { fix, ..self.finding(Kind::HandshakesFailing, "", detail) };
        self.report.has_failing_handshakes.then_some(finding)
    }

    /// Returns a finding if the gateway stays not ready although one of its brokers has a leader.
    fn lasting_unreadiness(&self, survey: &Survey) -> Option<Finding> {
        let served = &self.report.brokers;
        let has_leader = survey.replicas.iter().any(|replica| {
            let is_served = served.is_empty() || served.contains(&replica.broker);
            is_served && replica.is_leader() && !replica.is_down()
        });
        let detail = "the gateway is not ready, although a leader is running";
        (has_leader && self.report.not_ready_ms? > NOT_READY_MS_MAX)
            .then(|| self.finding(Kind::GatewayNotReady, "", detail.to_owned()))
    }

    /// Returns the failed connections to the replicas of `broker`. A replica that is down has its own
    /// finding.
    fn failed_connections(&self, survey: &Survey, broker: &str) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (kind, addresses, problem) in [
            (Kind::GatewayPartitioned, &self.report.unreachable, "cannot reach"),
            (Kind::GatewayRejected, &self.report.rejecting, "is rejected by"),
        ] {
            let mut replicas = survey.replicas_of(broker);
            replicas.retain(|replica| !replica.is_down() && addresses.contains(&replica.address));
            replicas.retain(|replica| !survey.is_lagging_standby(replica));
            let names: Vec<String> = replicas
                .iter()
                .map(|replica| format!("the {} {}", replica.role(), replica.address))
                .collect();
            if !names.is_empty() {
                let detail = format!("the gateway {problem} {}", names.join(", "));
                findings.push(self.finding(kind, broker, detail));
            }
        }
        findings
    }

    /// Returns the broker names without a port. A gateway may omit the other clusters that share its
    /// name servers.
    fn missing_ports(&self, known: &KnownBrokers) -> Vec<Finding> {
        let served = self.report.brokers.iter().filter_map(|name| known.brokers.get(name));
        let clusters: Vec<&String> = served.map(|broker| &broker.cluster).collect();
        let detail = "the gateway has no port for this broker name";
        known
            .brokers
            .values()
            .filter(|broker| self.report.unserved.contains(&broker.name))
            .filter(|broker| clusters.is_empty() || clusters.contains(&&broker.cluster))
            .map(|broker| self.finding(Kind::GatewayLacksBroker, &broker.name, detail.to_owned()))
            .collect()
    }
}

impl Gateways {
    pub(super) fn findings(&self, survey: &Survey) -> Vec<Finding> {
        let mut findings = Vec::new();
        for address in &self.failed_namesrvs {
            let detail = "the name server failed to list the gateways";
            findings.push(Finding::new(Kind::NamesrvUnreachable, "", address, detail));
        }
        for gateway in &self.list {
            findings.extend(gateway.expiring_certificate());
            if gateway.is_silent() {
                findings.push(gateway.silence());
                continue;
            }
            findings.extend(gateway.failing_handshakes());
            let mut causes = gateway.missing_ports(&survey.known);
            for broker in survey.known.brokers.keys() {
                causes.extend(gateway.failed_connections(survey, broker));
            }
            if causes.is_empty() {
                findings.extend(gateway.lasting_unreadiness(survey));
            }
            findings.extend(causes);
        }
        findings
    }
}

impl Admin {
    /// Returns the gateways that have reported to the name servers that responded for `known`.
    /// RocketMQ's name servers keep no reports.
    pub async fn gateways(&self, known: &KnownBrokers) -> Gateways {
        let transport = &self.0.0.transport;
        let mut servers = transport.all_namesrvs().await;
        servers.retain(|server| !known.unreachable_namesrvs.contains(server));
        let mut requests = Vec::new();
        for server in &servers {
            requests.push(transport.request(server, namespace_request(GatewayReport::NAMESPACE)));
        }
        let responses = join_all(requests).await;
        let mut gateways = Gateways::default();
        for (server, response) in servers.iter().zip(responses) {
            match namespace_entries(response).ok().and_then(decode) {
                Some(list) => gateways.list.extend(list),
                None => gateways.failed_namesrvs.push(server.clone()),
            }
        }
        gateways.list.sort_by_key(|gateway| (gateway.address, gateway.age));
        gateways.list.dedup_by_key(|gateway| gateway.address);
        gateways.list.retain(|gateway| !gateway.report.has_stopped);
        gateways
    }

    /// Removes a retired gateway from every name server. A running gateway returns with its next report.
    ///
    /// # Errors
    /// Returns an error if a name server is unreachable. The call is safe to retry.
    pub async fn forget_gateway(&self, address: SocketAddr) -> Result<(), ClientError> {
        self.delete_key(GatewayReport::NAMESPACE, &address.to_string()).await
    }
}

/// Returns the gateways of one name server, or `None` if an entry is malformed.
fn decode(entries: BTreeMap<String, String>) -> Option<Vec<Gateway>> {
    let gateways = entries.into_iter().map(|(address, value)| {
        let record = GatewayRecord::decode(value.as_bytes()).ok()?;
        let age = Duration::from_millis(record.age_ms);
        Some(Gateway { address: address.parse().ok()?, age, report: record.report })
    });
    gateways.collect()
}

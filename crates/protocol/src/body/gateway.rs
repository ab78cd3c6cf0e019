//! The reports that gateways send to the name servers.
//!
//! A report is the body of a `GET_KVLIST_BY_NAMESPACE` request for [`GatewayReport::NAMESPACE`]. A
//! name server without this feature responds with `QUERY_NOT_FOUND`, whereas it would log a new
//! request code as a denial. The same request without a body lists a [`GatewayRecord`] per address.

use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::body::json::json_body;

/// A gateway's description of itself. It is not authenticated.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct GatewayReport {
    /// The listen address of the first port.
    pub listen: Option<SocketAddr>,
    /// The version and the commit.
    pub version: String,
    /// True if `/readyz` succeeds.
    pub is_ready: bool,
    /// The time for which `/readyz` has been failing, in ms.
    pub not_ready_ms: Option<u64>,
    /// True in the last report of a graceful shutdown.
    pub has_stopped: bool,
    /// The number of client connections.
    pub connections: u64,
    /// The time until the first configured certificate expires, in ms.
    pub certificate_left_ms: Option<u64>,
    /// The broker names that have a port.
    pub brokers: Vec<String>,
    /// The registered broker names that get no port, or whose port has failed to open.
    pub unserved: Vec<String>,
    /// The addresses of the replicas that do not respond to the gateway.
    pub unreachable: Vec<String>,
    /// The addresses of the replicas that close the gateway's connections.
    pub rejecting: Vec<String>,
    /// True if the TLS handshakes of a client keep failing.
    pub has_failing_handshakes: bool,
}

/// The last report that a name server has received from a gateway.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct GatewayRecord {
    /// The age of the report by the name server's monotonic clock, in ms.
    pub age_ms: u64,
    /// The report.
    pub report: GatewayReport,
}

json_body!(GatewayReport, GatewayRecord);

impl GatewayReport {
    /// The key-value namespace of the reports.
    pub const NAMESPACE: &str = "HOTFIRE_GATEWAYS";
    /// The maximum length of an encoded report, in bytes.
    pub const LEN_MAX: usize = 4 << 10;
    /// The time without a report after which a gateway is silent.
    pub const SILENCE_MAX: Duration = Duration::from_secs(30);

    /// Shortens the longest lists until the report fits in [`Self::LEN_MAX`].
    pub fn truncate(&mut self) {
        while self.encode().len() > Self::LEN_MAX {
            let lists =
                [&mut self.unserved, &mut self.unreachable, &mut self.rejecting, &mut self.brokers];
            if lists.into_iter().max_by_key(|list| list.len()).and_then(Vec::pop).is_none() {
                return;
            }
        }
    }
}

impl GatewayRecord {
    /// Creates the record of a report that arrived `age` ago.
    pub fn new(age: Duration, report: GatewayReport) -> Self {
        Self { age_ms: age.as_millis() as u64, report }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncated_report_keeps_each_kind_of_problem() {
        let mut report = GatewayReport {
            unreachable: vec!["x".repeat(100); 50],
            rejecting: vec!["mq1:10911".to_owned()],
            ..GatewayReport::default()
        };
        report.truncate();
        assert!(report.encode().len() <= GatewayReport::LEN_MAX);
        assert!(!report.unreachable.is_empty() && !report.rejecting.is_empty());
    }
}

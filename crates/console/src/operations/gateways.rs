//! The list of gateways.

use serde::Serialize;

use crate::cluster::Brokers;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct GatewaySummary {
    pub(crate) address: String,
    /// `ready`, `not-ready` or `silent`, or `unknown` if no name server responds.
    pub(crate) state: &'static str,
    pub(crate) version: String,
    pub(crate) brokers: Vec<String>,
    pub(crate) connections: Option<u64>,
    pub(crate) report_age_ms: Option<u64>,
}

pub(super) fn summaries(brokers: &Brokers) -> Vec<GatewaySummary> {
    let is_current = brokers.warning.is_none();
    let summaries = brokers.status.gateways.iter().map(|gateway| GatewaySummary {
        address: gateway.address.to_string(),
        state: if is_current { gateway.state() } else { "unknown" },
        version: gateway.report.version.clone(),
        brokers: gateway.report.brokers.clone(),
        connections: gateway.connections().filter(|_| is_current),
        report_age_ms: is_current.then_some(gateway.age.as_millis() as u64),
    });
    summaries.collect()
}

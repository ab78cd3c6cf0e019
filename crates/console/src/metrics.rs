//! Serves the result of the health check at `/metrics`, so that every finding can raise an alert.
//!
//! The page needs no login. It contains only the number of findings of each kind, and the caches
//! limit the requests that it causes.

use std::sync::Arc;

use hotfire_client::health::format_metrics;

use crate::cluster::{Broker, Cluster};
use crate::response::{HttpResponse, file};

/// Returns the metrics of `cluster`, which is `None` if the console lacks the required account.
pub(crate) async fn respond(cluster: Option<&Arc<Cluster>>) -> HttpResponse {
    let page = match cluster {
        Some(cluster) => check(cluster).await,
        None => format_metrics(&[], false),
    };
    file("text/plain; version=0.0.4; charset=utf-8", page)
}

async fn check(cluster: &Arc<Cluster>) -> String {
    let (brokers, differences) = tokio::join!(cluster.brokers(), cluster.differences());
    if brokers.warning.is_some() {
        // No name server responds, so the cached findings are outdated.
        return format_metrics(&[], false);
    }
    let mut findings = Vec::new();
    let mut is_complete = differences.is_some()
        && !brokers.survey.known.brokers.is_empty()
        && !brokers.list.iter().any(Broker::is_denied);
    for report in [&brokers.status].into_iter().chain(differences.as_deref()) {
        findings.extend_from_slice(&report.findings);
        is_complete &= report.missed.is_empty() && !report.has_timed_out;
    }
    format_metrics(&findings, is_complete)
}

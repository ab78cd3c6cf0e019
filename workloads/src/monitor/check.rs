//! Runs `cluster check` with a new client, as the CLI does, and records the response.

use std::time::Duration;

use hotfire_client::health::{self, Kind};
use invariants::history::{CHECK_MS_MAX, ClusterOp, Finding, HealthReport, What};
use runtime::sometimes;

use super::canary::Canary;
use crate::stage::Stage;

pub(crate) async fn run(stage: &Stage, canary: Option<&Canary>) {
    let started_ms = stage.recorder.now_ms();
    let client = stage.client(format!("check.{started_ms}"));
    let mut report = HealthReport::default();
    let limit = Duration::from_millis(CHECK_MS_MAX);
    match stage.runtime.clock.timeout(limit, client.admin().check_cluster()).await {
        Ok(Ok(checked)) => report.findings = checked.findings.into_iter().map(to_event).collect(),
        Ok(Err(error)) => report.error = Some(error.to_string()),
        Err(_) => report.error = Some("the check did not complete".to_owned()),
    }
    report.canary = canary.map(Canary::progress);
    stage.recorder.record(What::Cluster { started_ms, op: ClusterOp::Reported(report) });
    client.shutdown().await;
}

/// Runs the last check after the cluster has converged.
pub(crate) async fn run_at_end(stage: &Stage) {
    stage.leave.stopped().await;
    run(stage, None).await;
}

fn to_event(finding: health::Finding) -> Finding {
    let kind = finding.kind;
    sometimes!("cluster: a check found a missing broker", kind == Kind::BrokerMissing);
    sometimes!("cluster: a check found a replica out of sync", kind == Kind::ReplicaOutOfSync);
    let mut event = Finding::default();
    event.kind = kind.name();
    event.is_error = kind.is_error();
    event.broker = finding.broker;
    event.name = finding.name;
    event.detail = finding.detail;
    event
}

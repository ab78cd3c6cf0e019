//! Tests that the overview reports the findings of `hotfire cluster check`.

use std::collections::BTreeSet;

use serde_json::json;

use crate::fixture::{Fixture, SECOND, TOPIC, run};

/// Asserts that the check and the overview have the same kinds of finding, including `expected`.
async fn assert_agreement(fixture: &Fixture, expected: &str) {
    // The cached parts expire, so the overview waits for new results.
    fixture.control.sleep(100 * SECOND).await;
    let admin = fixture.client.admin();
    let check =
        fixture.control.on(&fixture.console_node, async move { admin.check_cluster().await });
    let report = check.await.expect("the node is running").expect("the name server responds");
    let checked = BTreeSet::from_iter(report.findings.iter().map(|finding| finding.kind.name()));
    assert!(checked.contains(expected), "{report:?}");
    let overview = fixture.query("/overview").await;
    let alerts = overview["alerts"].as_array().expect("a list");
    let shown = alerts.iter().filter_map(|alert| alert["finding"]["kind"].as_str());
    assert_eq!(BTreeSet::from_iter(shown), checked);
}

#[test]
fn the_overview_has_every_kind_of_finding_of_the_check() {
    run(33, "127.0.0.1:8082", None, async |fixture| {
        let _rival = fixture.start_second_broker_as("broker-a").await;
        assert_agreement(&fixture, "several-masters").await;
    });
    run(34, "127.0.0.1:8082", None, async |fixture| {
        let _second = fixture.start_second_broker().await;
        fixture.action("/topic/create", json!({ "name": TOPIC, "brokers": ["broker-a"] })).await;
        assert_agreement(&fixture, "broker-not-joined").await;
        fixture.control.kill(&fixture.second);
        assert_agreement(&fixture, "broker-missing").await;
    });
}

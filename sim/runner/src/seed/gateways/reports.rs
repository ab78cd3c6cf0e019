//! Checks that the name servers know every gateway after the faults have ended.

use std::time::Duration;

use hotfire_client::health::Gateway;
use hotfire_client::{Client, ClientConfig};
use workloads::Stage;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
const ATTEMPTS: usize = 30;

/// Waits until exactly the gateways at `addresses` report, without a problem of their configuration.
/// Returns the last reports if that does not happen.
pub(crate) async fn find_wrong_reports(stage: Stage, addresses: Vec<String>) -> Option<String> {
    let client = Client::start(&stage.runtime, ClientConfig::new(stage.namesrv.clone()));
    let admin = client.admin();
    let mut problem = None;
    for _ in 0..ATTEMPTS {
        let known = admin.known_brokers().await.unwrap_or_default();
        let gateways = admin.gateways(&known).await;
        let is_correct = gateways.list.len() == addresses.len()
            && gateways.list.iter().all(|gateway| is_expected(gateway, &addresses));
        problem = (!is_correct).then(|| format!("the gateways' reports are wrong\n{gateways:?}"));
        if is_correct {
            break;
        }
        stage.runtime.clock.sleep(POLL_INTERVAL).await;
    }
    client.shutdown().await;
    problem
}

fn is_expected(gateway: &Gateway, addresses: &[String]) -> bool {
    addresses.contains(&gateway.address.to_string())
        && !gateway.is_silent()
        && gateway.report.rejecting.is_empty()
        && gateway.report.unserved.is_empty()
}

//! Detects a leader that replicates but is unreachable for clients. Its followers probe its client port.

use std::time::Duration;

use ha::Ha;
use runtime::Net;

use crate::log::Replica;

const PROBE_INTERVAL: Duration = Duration::from_secs(5);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The number of consecutive failed probes of a blocked port.
const BLOCKED_PROBES: u32 = 3;

/// The age from which a follower's report is ignored.
const REPORT_AGE_MAX: Duration = Duration::from_secs(7);

/// Probes the leader for as long as this member follows. The periodic report carries the result.
pub(super) async fn keep_probing(replica: &Replica, ha: &Ha, net: &Net) {
    let mut failures = 0;
    let mut previous = None;
    while replica.sleep(PROBE_INTERVAL).await {
        let is_connected = ha.status().master.is_some_and(|(_, is_connected)| is_connected);
        let leader = ha.master_for_clients().filter(|_| is_connected);
        failures = match &leader {
            Some(address)
                if leader == previous && net.connect(address, PROBE_TIMEOUT).await.is_err() =>
            {
                failures + 1
            }
            _ => 0,
        };
        replica.machine.retention_inputs.lock().blocked_leader =
            leader.clone().filter(|_| failures >= BLOCKED_PROBES);
        previous = leader;
    }
}

/// Completes once no voter reaches this leader's client port, but this leader reaches that of a voter.
/// If no member reaches another, the addresses may work only for clients, and a transfer would not help.
pub(super) async fn wait_until_blocked(replica: &Replica, ha: &Ha, net: &Net) {
    loop {
        replica.clock.sleep(PROBE_INTERVAL).await;
        let now = replica.clock.monotonic();
        let mut reports = replica.machine.retention_inputs.lock().reports.clone();
        reports.retain(|_, (_, at)| now.since(*at) < REPORT_AGE_MAX);
        if !reports.values().all(|(report, _)| report.is_leader_blocked) {
            continue;
        }
        for follower in ha.status().replicas {
            if reports.contains_key(&(follower.id as u64))
                && net.connect(&follower.address, PROBE_TIMEOUT).await.is_ok()
            {
                return;
            }
        }
    }
}

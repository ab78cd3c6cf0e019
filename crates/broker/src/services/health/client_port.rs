//! Detects a member that replicates but is unreachable for clients. The members probe each other's client ports.

use std::collections::BTreeMap;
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
pub(super) async fn keep_probing_leader(replica: &Replica, ha: &Ha, net: &Net) {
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

/// Probes the followers of this leader, so that an unreachable follower gets no write name, and does
/// not take over as the preferred leader.
///
/// Calls `on_blocked` while no voter reaches this leader, but this leader reaches a voter. If no member
/// reaches another, the addresses may work only for clients, and a transfer would not help.
pub(super) async fn keep_probing_followers(
    replica: &Replica,
    ha: &Ha,
    net: &Net,
    on_blocked: impl Fn(),
) {
    let mut failures = BTreeMap::new();
    while replica.sleep(PROBE_INTERVAL).await {
        let earlier = std::mem::take(&mut failures);
        let mut blocked = BTreeMap::new();
        for follower in ha.status().replicas {
            let is_open = net.connect(&follower.address, PROBE_TIMEOUT).await.is_ok();
            let count =
                if is_open { 0 } else { earlier.get(&follower.id).map_or(1, |count| count + 1) };
            failures.insert(follower.id, count);
            blocked.extend((count >= BLOCKED_PROBES).then_some((follower.id, follower.address)));
        }
        if let Some(election) = ha.election() {
            let preferred = replica.config().peers.as_ref().and_then(|peers| peers.preferred);
            let is_blocked = preferred.is_some_and(|id| blocked.contains_key(&id.cast_signed()));
            let reaches_another = failures.values().any(|count| *count == 0);
            election.set_preferred_blocked(is_blocked && reaches_another);
        }
        *replica.machine.blocked_followers.lock() = blocked;
        let now = replica.clock.monotonic();
        let mut reports = replica.machine.retention_inputs.lock().reports.clone();
        reports.retain(|_, (_, at)| now.since(*at) < REPORT_AGE_MAX);
        if reports.values().all(|(report, _)| report.is_leader_blocked)
            && reports.keys().any(|id| failures.get(&(*id as i64)) == Some(&0))
        {
            on_blocked();
        }
    }
}

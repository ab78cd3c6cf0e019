//! Compares `cluster check` with the progress of an application while devices hang or are slow.
//!
//! The phase follows all other checks, and has its own cluster. The cluster of the run can have dead
//! name servers, quarantined data or abandoned groups, so its correct findings are not known.

mod application;
mod cluster;
mod faults;
mod monitor;

use runtime::Rng;

use self::cluster::Cluster;
use self::faults::Fault;
use self::monitor::{Monitor, Step};
use super::director::Director;
use super::notes;
use crate::outcome::BrokenInvariant;

pub(super) const CLAIM: (&str, &str) = (
    "HEALTH",
    "The cluster check reports every lasting outage and nothing in a healthy cluster, and one \
     failing device does not stop a replica group.",
);

/// The number of consecutive faults in one seed.
const FAULTS: usize = 2;
/// The event limit of the phase, which ends a loop that never sleeps.
const EVENTS_MAX: u64 = 20_000_000;

/// Stops all nodes of the run, runs the phase, and returns its first violation.
pub(super) async fn check(director: &mut Director) -> Option<BrokenInvariant> {
    let control = director.control.clone();
    notes::phase(&control, "health");
    control.trace().allow(EVENTS_MAX);
    control.nodes().iter().for_each(|node| control.kill(node));
    let rng = control.stream("health");
    let cluster = Cluster::start(&control, &rng.stream("cluster"));
    let problem = run(director, &cluster, &rng).await.err()?;
    Some(violation(format!("{problem}\n{:?} with {:?} flush", cluster.replication, cluster.flush)))
}

/// Returns a violation of `HEALTH`.
pub(super) fn violation(details: String) -> BrokenInvariant {
    BrokenInvariant {
        id: CLAIM.0.to_owned(),
        sentence: CLAIM.1.to_owned(),
        details,
        events: Vec::new(),
    }
}

async fn run(director: &mut Director, cluster: &Cluster, rng: &Rng) -> Step {
    let mut monitor = Monitor::start(director, cluster, rng.stream("losses")).await;
    monitor.await_health("the startup").await?;
    monitor.check_busy_period().await?;
    for _ in 0..FAULTS {
        let (leader, _) =
            monitor.leader().await.ok_or("a cluster without findings has no leader")?;
        monitor.check_fault(&Fault::draw(cluster, &leader, rng)).await?;
    }
    monitor.check_loss(&cluster.brokers).await
}

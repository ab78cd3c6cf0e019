//! The bucket of a run, the cluster that writes to it, and the restores from it.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use broker::BrokerConfig;
use hotfire_client::{Client, ClientConfig};
use invariants::disk::Record;
use protocol::body::TierReport;
use runtime::Runtime;
use runtime::sync::Mutex;
use sim::{Bucket, Control, Node};
use sim_capsule::TierPlan;

use crate::seed::director::Director;
use crate::seed::servers::Role;

pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The bucket of a run.
#[derive(Clone)]
pub(crate) struct Tier {
    pub(super) control: Control,
    pub(super) plan: TierPlan,
    pub(crate) bucket: Bucket,
    /// The completed restores beside the running cluster.
    pub(super) drills: Arc<Mutex<Vec<Drill>>>,
}

/// A restore on an empty node.
#[derive(Clone)]
pub(super) struct Drill {
    pub(super) node: Node,
    /// The backup that the leader had reported before the restore.
    pub(super) reported: u64,
    /// The restored part of the log and its records, or the error of an incomplete backup.
    pub(super) result: Result<(Range<u64>, Vec<Record>), String>,
    /// The id of the new store.
    pub(super) store_id: Option<String>,
}

/// The cluster that writes to the bucket. It has one broker name.
#[derive(Clone)]
pub(super) struct Site {
    /// The addresses of the replicas.
    pub(super) replicas: Vec<String>,
    pub(super) config: BrokerConfig,
}

impl Site {
    pub(super) fn of(director: &Director) -> Self {
        let configs = Vec::from_iter(director.servers().filter_map(|server| match &server.role {
            Role::Broker(config) => Some(&**config),
            Role::Namesrv(_) => None,
        }));
        let replicas = configs.iter().map(|config| config.listen.clone()).collect();
        Self { replicas, config: configs[0].clone() }
    }
}

/// Returns the status of the leader that reports the longest backup.
pub(super) async fn status(runtime: &Runtime, site: &Site) -> Option<TierReport> {
    let client = Client::start(runtime, ClientConfig::new(site.config.namesrv.clone()));
    let mut reports = Vec::new();
    // A name server can stay partitioned from the brokers, so query every replica.
    for address in &site.replicas {
        reports.extend(client.admin().tier_status(address, false).await);
    }
    client.shutdown().await;
    reports.into_iter().max_by_key(|report| report.backed_up_to)
}

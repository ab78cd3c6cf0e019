//! Finds the leader of one broker name. It queries the replicas, because the name servers can list
//! a former leader for minutes.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use hotfire_client::Client;

use super::Plan;
use crate::admin::session::{ReplicaStatus, Session};
use crate::stage::Stage;

/// The time limit of each query.
pub(super) const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// The replicas of the audited broker.
#[derive(Default)]
pub(super) struct Replicas {
    broker_name: Option<String>,
    /// Every address that has been listed, with the last time and epoch at which it was a slave.
    addresses: BTreeMap<String, Option<(u64, u64)>>,
}

/// A connection to a replica that reported that it leads.
pub(super) struct Leader {
    pub(super) session: Session,
    /// For a promoted slave, a true time before its promotion.
    pub(super) promoted_after_ms: Option<u64>,
    /// In a replica group, the address of a follower that lags.
    pub(super) lagging: Option<String>,
}

impl Replicas {
    /// Connects to the leader with the highest epoch.
    pub(super) async fn find_leader(
        &mut self,
        (stage, client): (&Stage, &Client),
        plan: &Plan,
    ) -> Option<Leader> {
        let clock = &stage.runtime.clock;
        // The known addresses are sufficient while no name server responds.
        let _ = clock.timeout(QUERY_TIMEOUT, self.discover(client, plan)).await;
        let (broker_name, started_ms) = (self.broker_name.as_ref()?, stage.recorder.now_ms());
        let name = format!("State-{}", plan.number);
        // A broker without replicas has no replication status.
        if self.addresses.len() == 1 {
            let address = self.addresses.keys().next()?.clone();
            let session = Session::connect(stage, broker_name, address, name).await?;
            return Some(Leader { session, promoted_after_ms: None, lagging: None });
        }
        let query = |address: String| async move {
            let body = clock.timeout(QUERY_TIMEOUT, client.copies(&address)).await.ok()?.ok()?;
            Some((address, ReplicaStatus::parse(&body)?))
        };
        let addresses: Vec<String> = self.addresses.keys().cloned().collect();
        let statuses = join_all(addresses.into_iter().map(query)).await;
        let leaders = statuses.iter().flatten().filter(|(_, status)| status.leads);
        let leader = leaders.max_by_key(|(_, status)| status.epoch);
        for (address, status) in statuses.iter().flatten() {
            // A master that is starting does not lead either, but then no newer master exists.
            if !status.leads
                && !status.is_elected()
                && let Some((_, master)) = leader.filter(|(_, it)| it.epoch >= status.epoch)
            {
                self.addresses.insert(address.clone(), Some((started_ms, master.epoch)));
            }
        }
        let (address, status) = leader?;
        let as_slave =
            self.addresses[address].filter(|it| it.1 < status.epoch && !status.is_elected());
        let session = Session::connect(stage, broker_name, address.clone(), name).await?;
        let lagging = statuses.iter().flatten().find(|(_, it)| {
            it.is_elected() && !it.leads && (it.epoch, it.end) < (status.epoch, status.end)
        });
        let lagging = lagging.map(|(address, _)| address.clone());
        Some(Leader { session, lagging, promoted_after_ms: as_slave.map(|(at_ms, _)| at_ms) })
    }

    /// Adds the addresses that a name server lists.
    async fn discover(&mut self, client: &Client, plan: &Plan) -> Option<()> {
        let brokers = client.admin().clusters().await.ok()?.broker_addr_table;
        if self.broker_name.is_none() {
            // A name with `#` is a write name, which is an alias of a replica group.
            let names: Vec<&String> = brokers.keys().filter(|name| !name.contains('#')).collect();
            let index = (plan.broker as usize).checked_rem(names.len())?;
            self.broker_name = Some(names[index].clone());
        }
        for address in brokers.get(self.broker_name.as_ref()?)?.broker_addrs.values() {
            self.addresses.entry(address.clone()).or_default();
        }
        Some(())
    }
}

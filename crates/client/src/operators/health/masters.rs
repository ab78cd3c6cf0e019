//! Finds the broker names that have more than one working master.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use protocol::known_brokers::MASTERS;
use protocol::replication::FullStatus;

use super::finding::{Finding, Kind};
use super::known::{namespace_entries, namespace_request};
use super::survey::Survey;
use crate::error::ClientError;
use crate::operators::admin::Admin;

impl Admin {
    /// Queries the brokers that have registered as masters of the same name. A master that has hung
    /// or was deposed can still be connected to a name server.
    pub(super) async fn several_masters(&self, survey: &Survey) -> Vec<Finding> {
        let transport = &self.0.0.transport;
        let mut claims: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for namesrv in transport.all_namesrvs().await {
            if survey.known.unreachable_namesrvs.contains(&namesrv) {
                continue;
            }
            let response = transport.request(&namesrv, namespace_request(MASTERS)).await;
            for (name, addresses) in namespace_entries(response).unwrap_or_default() {
                claims.entry(name).or_default().extend(addresses.split(',').map(str::to_owned));
            }
        }
        // In a partition, each name server may know only one of the masters.
        for leader in
            survey.replicas.iter().filter(|replica| replica.is_leader() && replica.stats.is_ok())
        {
            let Some(broker) = survey.known.brokers.get(&leader.broker) else { continue };
            for rival in &broker.rivals {
                claims
                    .entry(broker.name.clone())
                    .or_default()
                    .extend([leader.address.clone(), rival.clone()]);
            }
        }
        claims.retain(|name, _| survey.known.brokers.contains_key(name));
        let mut findings = Vec::new();
        for (name, addresses) in claims {
            let masters = join_all(addresses.into_iter().map(|address| self.if_master(address)));
            let masters: Vec<String> = masters.await.into_iter().flatten().collect();
            if masters.len() > 1 {
                let detail =
                    format!("each of {} accepts messages as the master", masters.join(", "));
                findings.push(Finding::new(Kind::SeveralMasters, &name, &name, detail));
            }
        }
        findings
    }

    /// Returns `address` if the broker there accepts messages.
    async fn if_master(&self, address: String) -> Option<String> {
        let is_master = match self.0.copies(&address).await.map(|body| FullStatus::read(&body)) {
            Ok(Ok(status)) => status.leads && (status.number.is_none() || status.trouble.is_none()),
            // The broker has no replication, or is RocketMQ.
            Ok(Err(_)) | Err(ClientError::Refused { .. }) => true,
            Err(_) => false,
        };
        is_master.then_some(address)
    }
}

//! The broker list, and the status and configuration of one broker.

use std::collections::BTreeMap;

use serde::Serialize;

use super::common::timestamp;
use crate::cluster::{Broker, Brokers};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::locale::Text;

#[derive(Serialize)]
pub(crate) struct BrokerList {
    pub(crate) warnings: Vec<Text>,
    pub(crate) items: Vec<BrokerSummary>,
}

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Role {
    Master,
    Slave,
    Leader,
    Follower,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct BrokerSummary {
    pub(crate) cluster: String,
    pub(crate) name: String,
    pub(crate) id: i64,
    pub(crate) address: String,
    pub(crate) role: Role,
    /// The reason why the broker's statistics are unavailable.
    pub(crate) error: Option<Text>,
    pub(crate) version: Option<String>,
    pub(crate) produce_rate: Option<f64>,
    pub(crate) consume_rate: Option<f64>,
    /// The used fraction of the disk.
    pub(crate) disk_usage: Option<f64>,
    /// The replica's lag, as reported by its master.
    pub(crate) replica_lag_bytes: Option<u64>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct BrokerDetails {
    pub(crate) warnings: Vec<Text>,
    #[serde(flatten)]
    pub(crate) summary: BrokerSummary,
    pub(crate) started_ms: Option<u64>,
    pub(crate) oldest_message_ms: Option<u64>,
    pub(crate) log_bytes: Option<u64>,
    pub(crate) unflushed_bytes: Option<u64>,
    pub(crate) undispatched_bytes: Option<u64>,
    pub(crate) connections: Option<i64>,
    pub(crate) pending_transactions: Option<i64>,
    pub(crate) replication: Option<Replication>,
    pub(crate) statistics: BTreeMap<String, String>,
    pub(crate) settings: BTreeMap<String, String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Replication {
    pub(crate) epoch: u64,
    pub(crate) end_offset: u64,
    /// The address from which this broker replicates.
    pub(crate) source: Option<String>,
    pub(crate) connected: Option<bool>,
    pub(crate) error: Option<String>,
    pub(crate) replicas: Vec<Replica>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Replica {
    pub(crate) id: i64,
    pub(crate) address: String,
    pub(crate) lag_bytes: u64,
    pub(crate) lag_ms: u64,
    pub(crate) silent_ms: u64,
    pub(crate) in_sync: bool,
}

pub(crate) async fn list(cx: &Context) -> Result<BrokerList> {
    let brokers = cx.cluster.brokers().await;
    Ok(BrokerList {
        warnings: brokers.warning.iter().cloned().collect(),
        items: summaries(&brokers),
    })
}

pub(super) fn summaries(brokers: &Brokers) -> Vec<BrokerSummary> {
    brokers.list.iter().map(|broker| summary(brokers, broker)).collect()
}

fn summary(brokers: &Brokers, broker: &Broker) -> BrokerSummary {
    let peers = brokers.list.iter().filter(|it| it.name == broker.name);
    let mut replicas = peers.filter_map(|it| it.replication.as_ref()).flat_map(|it| &it.replicas);
    let role = match &broker.replication {
        Some(status) if status.leads && !status.members.is_empty() => Role::Leader,
        Some(status) if status.leads => Role::Master,
        Some(status) if !status.members.is_empty() => Role::Follower,
        None if broker.is_master() => Role::Master,
        _ => Role::Slave,
    };
    BrokerSummary {
        cluster: broker.cluster.clone(),
        name: broker.name.clone(),
        id: broker.id,
        address: broker.address.clone(),
        role,
        error: broker.stats.as_ref().err().map(|error| error.message.clone()),
        version: broker.stat("brokerVersionDesc").map(str::to_owned),
        produce_rate: broker.produce_rate(),
        consume_rate: broker.consume_rate(),
        disk_usage: broker.number("commitLogDiskRatio"),
        replica_lag_bytes: replicas
            .find(|it| it.address == broker.address)
            .map(|it| it.behind_bytes),
    }
}

pub(crate) async fn show(cx: &Context) -> Result<BrokerDetails> {
    let (name, id) = (cx.fields.required("name")?, cx.fields.get("id").unwrap_or("0"));
    let brokers = cx.cluster.brokers().await;
    // Query only brokers that are registered with the name servers, never an address from the
    // request.
    let found = brokers.list.iter().find(|it| it.name == name && it.id.to_string() == id);
    let broker = found.ok_or_else(|| match &brokers.warning {
        Some(warning) => Error::bad_gateway(warning.clone()),
        None => Error::not_found(t!(
            "broker {name} with ID {id} is not registered",
            "ID 为 {id} 的 Broker {name} 未注册"
        )),
    })?;
    let settings = match &broker.stats {
        Ok(_) => cx.cluster.request(cx.cluster.client.admin().settings_at(&broker.address)).await,
        Err(error) => Err(error.clone()),
    };
    let before_end = |name| {
        Some(broker.number::<u64>("commitLogMaxOffset")?.saturating_sub(broker.number(name)?))
    };
    Ok(BrokerDetails {
        warnings: settings.as_ref().err().map(|error| error.message.clone()).into_iter().collect(),
        summary: summary(&brokers, broker),
        started_ms: broker.number("bootTimestamp").and_then(timestamp),
        oldest_message_ms: broker.number("earliestMessageTimeStamp").and_then(timestamp),
        log_bytes: before_end("commitLogMinOffset"),
        unflushed_bytes: before_end("commitLogFlushedOffset"),
        undispatched_bytes: broker.number("dispatchBehindBytes"),
        connections: broker.number("connections"),
        pending_transactions: broker.number("transactionsUndecided"),
        replication: broker.replication.as_ref().map(replication),
        statistics: broker.stats.clone().unwrap_or_default(),
        settings: settings.unwrap_or_default(),
    })
}

fn replication(status: &protocol::replication::FullStatus) -> Replication {
    let replicas = status.replicas.iter().map(|it| Replica {
        id: it.id,
        address: it.address.clone(),
        lag_bytes: it.behind_bytes,
        lag_ms: it.behind_ms,
        silent_ms: it.silent_ms,
        in_sync: it.in_sync,
    });
    let (source, connected) = status.master.clone().unzip();
    Replication {
        epoch: status.epoch,
        end_offset: status.end,
        source,
        connected,
        error: status.trouble.clone().or_else(|| status.defect.clone()),
        replicas: replicas.collect(),
    }
}

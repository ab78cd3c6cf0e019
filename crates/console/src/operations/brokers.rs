//! The broker list, the status and configuration of one replica, and leader transfer.

use std::collections::BTreeMap;
use std::time::Duration;

use hotfire_client::{choose_successor, health};
use protocol::replication::Standing;
use serde::Serialize;

use super::alerts::{Alert, cluster_alerts};
use super::common::{Outcome, timestamp};
use super::gateways::{self, GatewaySummary};
use crate::cluster::{Broker, Brokers};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::fields::link;
use crate::locale::Text;

/// The maximum wait for a new leader to accept messages.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Serialize)]
pub(crate) struct BrokerList {
    pub(crate) warnings: Vec<Text>,
    pub(crate) alerts: Vec<Alert>,
    pub(crate) items: Vec<BrokerSummary>,
    pub(crate) gateways: Vec<GatewaySummary>,
    pub(crate) standbys: Vec<StandbySummary>,
}

/// The standby of one broker name. Its lag is what a takeover would lose.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct StandbySummary {
    pub(crate) broker: String,
    pub(crate) site: Option<String>,
    pub(crate) lag_ms: Option<u64>,
    pub(crate) lag_bytes: Option<u64>,
    /// The members that are down, lag or are not whole.
    pub(crate) out_of_sync: Vec<String>,
    pub(crate) is_lagging: bool,
}

impl From<health::Standby> for StandbySummary {
    fn from(standby: health::Standby) -> Self {
        let is_lagging = standby.is_lagging();
        let health::Standby { broker, site, lag_ms, lag_bytes, out_of_sync, .. } = standby;
        Self { broker, site, lag_ms, lag_bytes, out_of_sync, is_lagging }
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Role {
    Master,
    Slave,
    Leader,
    Follower,
    /// The replica is expected, but is not registered.
    #[default]
    Down,
}

#[derive(Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct BrokerSummary {
    pub(crate) cluster: String,
    pub(crate) name: String,
    pub(crate) id: Option<i64>,
    /// The name in the replica group, such as `n1`.
    pub(crate) member: Option<String>,
    /// `voter`, `joining` or `learner`.
    pub(crate) membership: Option<&'static str>,
    /// Empty if no replica of the broker is known.
    pub(crate) address: String,
    pub(crate) role: Role,
    /// Whether an elected leader has a quorum.
    pub(crate) has_quorum: Option<bool>,
    /// The reason why the broker's statistics are unavailable.
    pub(crate) error: Option<Text>,
    pub(crate) version: Option<String>,
    pub(crate) commit: Option<String>,
    pub(crate) zone: Option<String>,
    /// The replica's `siteName`, if its cluster has a standby.
    pub(crate) site: Option<String>,
    /// True for a learner at the standby site.
    pub(crate) is_standby: bool,
    /// True if no name server responds, so that the replica's current state is unknown.
    #[serde(skip)]
    pub(crate) is_stale: bool,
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
    pub(crate) alerts: Vec<Alert>,
    /// All replicas with this broker name.
    pub(crate) members: Vec<BrokerSummary>,
    pub(crate) started_ms: Option<u64>,
    pub(crate) oldest_message_ms: Option<u64>,
    pub(crate) log_bytes: Option<u64>,
    pub(crate) unflushed_bytes: Option<u64>,
    pub(crate) undispatched_bytes: Option<u64>,
    pub(crate) connections: Option<i64>,
    pub(crate) pending_transactions: Option<i64>,
    pub(crate) replication: Option<Replication>,
    /// The backup and tiered storage, if this replica leads and has a bucket.
    pub(crate) tier: Option<Tier>,
    pub(crate) statistics: BTreeMap<String, String>,
    pub(crate) settings: BTreeMap<String, String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Tier {
    pub(crate) url: String,
    pub(crate) store_id: Option<String>,
    pub(crate) backed_up_to: Option<u64>,
    pub(crate) backup_lag_bytes: Option<u64>,
    pub(crate) packed_to: Option<u64>,
    pub(crate) bytes: Option<u64>,
    pub(crate) fenced: bool,
    pub(crate) error: Option<String>,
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
        alerts: cluster_alerts(cx, &brokers, None).await,
        items: summaries(&brokers),
        gateways: gateways::summaries(&brokers),
        standbys: brokers.survey.standbys().into_iter().map(StandbySummary::from).collect(),
    })
}

impl BrokerSummary {
    /// Returns the member name, or the address of a replica that is not in a replica group.
    pub(crate) fn label(&self) -> &str {
        self.member.as_deref().unwrap_or(&self.address)
    }
}

/// Describes every expected replica. A broker whose replicas are all unknown has one entry.
pub(super) fn summaries(brokers: &Brokers) -> Vec<BrokerSummary> {
    let mut all = Vec::new();
    for known in brokers.survey.known.brokers.values() {
        let replicas = brokers.survey.replicas_of(&known.name);
        all.extend(replicas.iter().map(|replica| summary(brokers, replica)));
        if replicas.is_empty() {
            all.push(BrokerSummary {
                cluster: known.cluster.clone(),
                name: known.name.clone(),
                error: Some(t!("no replica is registered", "没有已注册的副本")),
                ..BrokerSummary::default()
            });
        }
    }
    all
}

fn registered<'a>(brokers: &'a Brokers, name: &str, id: Option<i64>) -> Option<&'a Broker> {
    brokers.list.iter().find(|it| it.name == name && Some(it.id) == id)
}

fn summary(brokers: &Brokers, replica: &health::Replica) -> BrokerSummary {
    let peers = brokers.survey.replicas_of(&replica.broker).into_iter();
    let mut followers = peers.filter_map(|it| it.status.as_ref()).flat_map(|it| &it.replicas);
    let broker = registered(brokers, &replica.broker, replica.id);
    let leads = replica.status.as_ref().map_or(replica.is_leader(), |status| status.leads);
    BrokerSummary {
        cluster: replica.cluster.clone(),
        name: replica.broker.clone(),
        id: replica.id,
        member: replica.member.clone(),
        membership: replica.standing.map(|standing| match standing {
            Standing::Member => "voter",
            Standing::Joining => "joining",
            Standing::Learner => "learner",
        }),
        address: replica.address.clone(),
        role: match (replica.member.is_some(), leads) {
            _ if broker.is_none() => Role::Down,
            (true, true) => Role::Leader,
            (true, false) => Role::Follower,
            (false, true) => Role::Master,
            (false, false) => Role::Slave,
        },
        has_quorum: replica.has_quorum(),
        error: match broker {
            Some(broker) => {
                broker.stats.as_ref().err().map(|it| it.message.clone()).or(brokers.warning.clone())
            }
            None => Some(t!("the replica is not registered", "该副本未注册")),
        },
        is_stale: brokers.warning.is_some(),
        version: replica.version().map(str::to_owned),
        commit: replica.commit().map(str::to_owned),
        zone: replica.zone().map(str::to_owned),
        site: replica.site().map(str::to_owned),
        is_standby: brokers.survey.is_standby(replica),
        produce_rate: broker.and_then(Broker::produce_rate),
        consume_rate: broker.and_then(Broker::consume_rate),
        disk_usage: broker.and_then(|it| it.number("commitLogDiskRatio")),
        replica_lag_bytes: followers
            .find(|it| it.address == replica.address)
            .map(|it| it.behind_bytes),
    }
}

pub(crate) async fn show(cx: &Context) -> Result<BrokerDetails> {
    let (name, id, member) =
        (cx.fields.required("name")?, cx.fields.get("id"), cx.fields.get("member"));
    let brokers = cx.cluster.brokers().await;
    let mut members = summaries(&brokers);
    members.retain(|it| it.name == name);
    let found = members.iter().find(|it| {
        member.is_none_or(|member| it.label() == member)
            && id.is_none_or(|id| it.id.is_some_and(|it| it.to_string() == id))
    });
    let summary = found.cloned().ok_or_else(|| match (&brokers.warning, member.or(id)) {
        (Some(warning), _) => Error::bad_gateway(warning.clone()),
        (None, Some(replica)) => Error::not_found(t!(
            "replica {replica} of {name} is not registered",
            "{name} 的副本 {replica} 未注册"
        )),
        (None, None) => not_found(name),
    })?;
    // Query only brokers that are registered with the name servers, never an address from the
    // request.
    let broker = registered(&brokers, name, summary.id);
    let alerts = cluster_alerts(cx, &brokers, Some(name)).await;
    let settings = match &summary.error {
        None if cx.is_team_view => Ok(BTreeMap::new()),
        None => cx.cluster.request(cx.cluster.client.admin().settings_at(&summary.address)).await,
        Some(cause) => Err(Error::bad_gateway(cause.clone())),
    };
    let (signed, unsigned) =
        (|name| broker?.number::<i64>(name), |name| broker?.number::<u64>(name));
    let before_end = |name| Some(unsigned("commitLogMaxOffset")?.saturating_sub(unsigned(name)?));
    let replica =
        brokers.survey.replicas.iter().find(|it| it.broker == name && it.id == summary.id);
    Ok(BrokerDetails {
        warnings: settings.as_ref().err().map(|error| error.message.clone()).into_iter().collect(),
        summary,
        alerts,
        members,
        started_ms: signed("bootTimestamp").and_then(timestamp),
        oldest_message_ms: signed("earliestMessageTimeStamp").and_then(timestamp),
        log_bytes: before_end("commitLogMinOffset"),
        unflushed_bytes: before_end("commitLogFlushedOffset"),
        undispatched_bytes: unsigned("dispatchBehindBytes"),
        connections: signed("connections"),
        pending_transactions: signed("transactionsUndecided"),
        replication: replica.and_then(|it| it.status.as_ref()).map(replication),
        tier: broker.and_then(tier),
        statistics: broker.and_then(|it| it.stats.clone().ok()).unwrap_or_default(),
        settings: settings.unwrap_or_default(),
    })
}

fn tier(broker: &Broker) -> Option<Tier> {
    let text = |name| broker.stat(name).map(str::to_owned);
    Some(Tier {
        url: text("tierUrl")?,
        store_id: text("tierStoreId"),
        backed_up_to: broker.number("tierBackedUpTo"),
        backup_lag_bytes: broker.number("tierBackupLagBytes"),
        packed_to: broker.number("tierPackedTo"),
        bytes: broker.number("tierStoredBytes"),
        fenced: broker.stat("tierFenced") == Some("true"),
        error: text("tierError"),
    })
}

fn not_found(name: &str) -> Error {
    Error::not_found(t!("broker {name} not found", "Broker {name} 不存在"))
}

/// Transfers the leadership of a replica group to `member`, or else to the best follower.
pub(crate) async fn transfer(cx: &Context) -> Result<Outcome> {
    let (name, client) = (cx.fields.required("name")?, &cx.cluster.client);
    let survey = cx.cluster.survey().await?;
    if !survey.known.brokers.contains_key(name) {
        return Err(not_found(name));
    }
    let replicas = survey.replicas_of(name);
    let successor = successor(&replicas, cx.fields.get("member")).ok_or_else(|| {
        Error::conflict(t!(
            "the new leader of {name} must be a reachable voting follower; no changes were made",
            "{name} 的新领导者必须是可连接且有投票权的跟随者；未做任何更改"
        ))
    })?;
    let (member, address) = (successor.label(), &successor.address);
    let failed = t!("failed to transfer leadership to {member}", "向 {member} 转移领导权失败");
    client.promote(address).await.map_err(|error| Error::from(error).context(&failed))?;
    let leader = client.wait_for_master(name, |it| it == address, TRANSFER_TIMEOUT).await;
    cx.cluster.invalidate_brokers();
    if leader.is_none() {
        return Err(Error::timeout().context(failed).hint(t!(
            "A replica cannot lead until it has caught up with the leader.",
            "副本追上领导者之后才能成为领导者。"
        )));
    }
    let message = t!("{member} is now the leader of {name}.", "{member} 已成为 {name} 的领导者。");
    Ok(Outcome::new(message, link("/broker", &[("name", name)])).with("member", member))
}

fn successor<'a>(
    replicas: &[&'a health::Replica],
    member: Option<&str>,
) -> Option<&'a health::Replica> {
    let number = |replica: &health::Replica| replica.status.as_ref()?.number;
    let wanted = match member {
        Some(member) => Some(number(replicas.iter().find(|it| it.label() == member)?)?),
        None => None,
    };
    let statuses: Vec<_> = replicas.iter().filter_map(|it| it.status.clone()).collect();
    let chosen = choose_successor(&statuses, wanted)?.number;
    replicas.iter().copied().find(|it| number(it) == chosen)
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

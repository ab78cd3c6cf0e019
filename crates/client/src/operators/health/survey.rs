//! Lists the expected replicas of every known broker, with the status of those that respond.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::{join, join_all};
use protocol::ResponseCode;
use protocol::replication::{FullStatus, SITE_NAME, Standing};
use protocol::route::GATEWAY_REJECTION;
use remoting::RemotingError;

use super::known::{KnownBroker, KnownBrokers, Missed, NotRegistered};
use crate::error::ClientError;
use crate::operators::admin::Admin;
use crate::route::MASTER_ID;
use crate::software;

/// The known brokers and their replicas.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Survey {
    /// The known brokers.
    pub known: KnownBrokers,
    /// The replicas, sorted by broker name. The registered replicas of a name come first, by id.
    pub replicas: Vec<Replica>,
}

/// A replica that is registered or expected.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Replica {
    /// The cluster name.
    pub cluster: String,
    /// The broker name.
    pub broker: String,
    /// The name in the replica group, such as `n1`.
    pub member: Option<String>,
    /// The broker id, or `None` if the replica is not registered.
    pub id: Option<i64>,
    /// The address for clients, or the address in `dLegerPeers` of a member that is not registered.
    pub address: String,
    /// Whether a member votes.
    pub standing: Option<Standing>,
    /// The runtime statistics, or the reason why the replica's state is unknown.
    pub stats: Result<BTreeMap<String, String>, Arc<ClientError>>,
    /// The replication status, if the replica is a hotfire broker with replication.
    pub status: Option<FullStatus>,
}

impl Replica {
    /// Returns true if the replica is registered as the master or leader.
    pub fn is_leader(&self) -> bool {
        self.id == Some(MASTER_ID)
    }

    /// Returns true if the replica is not registered or failed to respond.
    pub fn is_down(&self) -> bool {
        self.stats.as_ref().is_err_and(|error| !error.is_denied())
    }

    /// Returns `leader` or `follower` in a replica group, `master` or `slave` otherwise, or `down`.
    pub fn role(&self) -> &'static str {
        match (self.member.is_some(), self.is_leader()) {
            _ if self.is_down() => "down",
            (true, true) => "leader",
            (true, false) => "follower",
            (false, true) => "master",
            (false, false) => "slave",
        }
    }

    /// Returns whether an elected leader has a quorum, or `None` if unknown or not applicable.
    pub fn has_quorum(&self) -> Option<bool> {
        self.status.as_ref()?.has_quorum()
    }

    /// Returns the [role](Self::role) for a table, or `no-quorum` for a leader without a quorum. Such
    /// a leader stays registered, because it still serves committed messages.
    pub fn role_label(&self) -> &'static str {
        if self.has_quorum() == Some(false) { "no-quorum" } else { self.role() }
    }

    /// Returns the member name, or the address of a replica that is not in a replica group.
    pub fn label(&self) -> &str {
        self.member.as_deref().unwrap_or(&self.address)
    }

    /// Returns a runtime statistic, unless it is missing or empty.
    pub fn stat(&self, name: &str) -> Option<&str> {
        self.stats.as_ref().ok()?.get(name).map(String::as_str).filter(|it| !it.is_empty())
    }

    /// Returns the version, such as `hotfire 0.2.0` or `V4_9_8`.
    pub fn version(&self) -> Option<&str> {
        self.stat("brokerVersionDesc")
    }

    /// Returns true if the replica is known to run RocketMQ.
    pub(super) fn runs_rocketmq(&self) -> bool {
        self.version().is_some_and(|version| !software::is_hotfire(version))
    }

    /// Returns true if this replica is known to be RocketMQ, and `leader` to be hotfire. Such a slave
    /// receives nothing.
    pub(super) fn is_stranded_under(&self, leader: &Self) -> bool {
        self.runs_rocketmq() && leader.version().is_some_and(software::is_hotfire)
    }

    /// Returns the commit from which the broker was built.
    pub fn commit(&self) -> Option<&str> {
        self.stat("buildCommit")
    }

    /// Returns the random id of a leader's log, which distinguishes clusters with the same name.
    pub fn log_id(&self) -> Option<&str> {
        self.stat("logId")
    }

    /// Returns the replica's `zoneName`.
    pub fn zone(&self) -> Option<&str> {
        self.stat("zoneName")
    }

    /// Returns the replica's `siteName`, if its cluster has a standby.
    pub fn site(&self) -> Option<&str> {
        self.stat(SITE_NAME)
    }

    pub(crate) fn missed(&self, error: impl Into<Arc<ClientError>>) -> Missed {
        Missed {
            broker: self.broker.clone(),
            replica: Some(self.label().into()),
            error: error.into(),
        }
    }

    pub(super) fn unregistered(broker: &KnownBroker, address: &str) -> Self {
        let source = Arc::new(std::io::Error::other(NotRegistered));
        let error = RemotingError::Connect { address: address.to_owned(), source };
        Self {
            cluster: broker.cluster.clone(),
            broker: broker.name.clone(),
            member: None,
            id: None,
            address: address.to_owned(),
            standing: None,
            stats: Err(Arc::new(error.into())),
            status: None,
        }
    }
}

impl Survey {
    /// Removes all brokers except the broker called `name`.
    pub fn retain(&mut self, name: &str) {
        self.known.brokers.retain(|it, _| it == name);
        self.replicas.retain(|it| it.broker == name);
    }

    /// Returns the replicas of the broker called `name`.
    pub fn replicas_of(&self, name: &str) -> Vec<&Replica> {
        self.replicas.iter().filter(|it| it.broker == name).collect()
    }

    /// Returns true if the leader of the broker called `name` responds, and logs accounts and settings.
    pub(super) fn replicates_changes(&self, name: &str) -> bool {
        let leader =
            self.replicas.iter().find(|replica| replica.broker == name && replica.is_leader());
        let stats = leader.and_then(|leader| leader.stats.as_ref().ok());
        // RocketMQ and older versions lack this key, and replicate less.
        stats.is_some_and(|stats| stats.contains_key("buildCommit"))
    }

    /// Removes and returns the stopped followers of replica groups, which a change of an account does
    /// not need. Unlike a slave, a restarted member serves no client before it has caught up. A standby
    /// that does not replicate counts as stopped.
    pub fn remove_stopped_followers(&mut self) -> Vec<Replica> {
        let is_stopped_follower = |replica: &Replica| {
            (replica.is_down() || self.is_lagging_standby(replica))
                && replica.member.is_some()
                && self.replicates_changes(&replica.broker)
        };
        let (stopped, others) = self.replicas.iter().cloned().partition(is_stopped_follower);
        self.replicas = others;
        stopped
    }

    /// Returns the brokers without a master, and the replicas whose state is unknown.
    pub fn missed(&self) -> Vec<Missed> {
        let replicas =
            self.replicas.iter().filter_map(|it| Some(it.missed(it.stats.as_ref().err()?.clone())));
        self.known.missing().into_iter().chain(replicas).collect()
    }
}

impl Admin {
    /// Queries every replica of every known broker concurrently. Any account may do this.
    ///
    /// # Errors
    /// Returns an error if no name server responds, or if a gateway hides replicas.
    pub async fn survey(&self) -> Result<Survey, ClientError> {
        let known = self.known_brokers().await?;
        let replicas = join_all(known.brokers.values().map(|it| self.survey_broker(it))).await;
        // A gateway lists only the leader, so healthy followers would be reported as down.
        if let Some(address) = known.gateway.clone()
            && replicas.iter().flatten().any(|replica| replica.id.is_none())
        {
            return Err(ClientError::Refused {
                address,
                code: ResponseCode::REQUEST_CODE_NOT_SUPPORTED,
                remark: GATEWAY_REJECTION.to_owned(),
            });
        }
        Ok(Survey { known, replicas: replicas.into_iter().flatten().collect() })
    }

    async fn survey_broker(&self, broker: &KnownBroker) -> Vec<Replica> {
        let mut replicas =
            join_all(broker.addresses.keys().map(|id| self.survey_replica(broker, *id))).await;
        // The leader is first, and has the newest membership.
        match replicas.iter().find(|it| it.member.is_some()).and_then(|it| it.status.clone()) {
            Some(status) => add_members(broker, &status, &mut replicas),
            None => replicas
                .extend(broker.missing_slaves.iter().map(|it| Replica::unregistered(broker, it))),
        }
        replicas
    }

    async fn survey_replica(&self, broker: &KnownBroker, id: i64) -> Replica {
        let address = &broker.addresses[&id];
        let (stats, status) = join(self.figures_at(address), self.0.copies(address)).await;
        let (stats, status) = match status {
            Ok(body) => (stats, FullStatus::read(&body).ok()),
            // The broker has no replication, or is RocketMQ.
            Err(ClientError::Refused {
                code: ResponseCode::SYSTEM_ERROR | ResponseCode::REQUEST_CODE_NOT_SUPPORTED,
                ..
            }) => (stats, None),
            Err(error) => (Err(error), None),
        };
        let member = status.as_ref().and_then(|it| it.number).map(member_name);
        let standing = (member.is_some() && id == MASTER_ID).then_some(Standing::Member);
        let standing = standing.or_else(|| status.as_ref()?.standing);
        let (id, stats) = (Some(id), stats.map_err(Arc::new));
        Replica { member, id, standing, stats, status, ..Replica::unregistered(broker, address) }
    }
}

/// Completes the registered `replicas` with the membership in one member's `status`.
fn add_members(broker: &KnownBroker, status: &FullStatus, replicas: &mut Vec<Replica>) {
    let mut absent = Vec::new();
    for peer in &status.members {
        let (member, standing) = (Some(member_name(peer.id)), peer.standing);
        let has_id = |it: &Replica| it.member.is_none() && it.id == Some(peer.id.cast_signed());
        match replicas.iter_mut().find(|it| it.member == member || has_id(it)) {
            Some(replica) => (replica.member, replica.standing) = (member, standing),
            None => absent.push(Replica {
                member,
                standing,
                ..Replica::unregistered(broker, &peer.address)
            }),
        }
    }
    // The id of an unresponsive leader does not identify the member.
    match (replicas.iter_mut().find(|it| it.is_leader() && it.member.is_none()), &absent[..]) {
        (Some(leader), [only]) => {
            (leader.member, leader.standing) = (only.member.clone(), only.standing)
        }
        _ => replicas.extend(absent),
    }
}

pub(super) fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

fn member_name(number: u64) -> String {
    format!("n{}", number.saturating_sub(1))
}

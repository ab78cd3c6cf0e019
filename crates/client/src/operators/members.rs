//! Administrative operations on brokers: listing, replication status, promotion and replica group
//! membership.

use bytes::Bytes;
use protocol::body::ClusterInfo;
use protocol::header::ChangeMembersRequestHeader;
use protocol::replication::ACCEPT_LOSS_FIELD;
use protocol::{RemotingCommand, RequestCode};

use crate::client::Client;
use crate::error::ClientError;

/// A broker registered with the name servers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Member {
    /// The broker name, shared by a master and its slaves.
    pub name: String,
    /// The broker ID. The master has ID 0.
    pub id: i64,
    /// The broker's address, as `HOST:PORT`.
    pub address: String,
}

/// A membership change for a replica group (a set of brokers that elect a leader).
///
/// Replicas are numbered as in `dLegerPeers`, but starting at 1.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// Adds a replica, or updates the address of an existing replica.
    Add {
        /// The replica's number.
        number: u64,
        /// The address on which the replica accepts connections from its peers.
        address: String,
        /// Whether the replica is a learner, which replicates all messages but is not part of the
        /// quorum.
        learner: bool,
    },
    /// Removes a replica.
    Remove {
        /// The replica's number.
        number: u64,
    },
    /// Forces the broker that receives the request to continue alone, after a majority of the
    /// replicas is permanently lost. Messages stored only on the other replicas are lost.
    AcceptLoss,
}

impl Client {
    /// Returns all brokers registered with the name server, sorted by name and ID.
    ///
    /// # Errors
    /// Returns an error if no name server responds or the response is malformed.
    pub async fn brokers(&self) -> Result<Vec<Member>, ClientError> {
        let command = RemotingCommand::request_without_header(RequestCode::GET_BROKER_CLUSTER_INFO);
        let response = self.0.transport.request_namesrv(&command).await?;
        let clusters = ClusterInfo::decode(&response.body).map_err(|error| {
            ClientError::Answer { address: "a name server".into(), reason: error.to_string() }
        })?;
        let brokers = clusters.broker_addr_table.into_iter();
        let members = brokers.flat_map(|(name, broker)| {
            let member = move |(id, address)| Member { name: name.clone(), id, address };
            broker.broker_addrs.into_iter().map(member)
        });
        let mut members: Vec<Member> = members.collect();
        members.sort();
        Ok(members)
    }

    /// Returns a broker's replication status, as the raw body of the `GET_BROKER_HA_STATUS`
    /// response.
    ///
    /// # Errors
    /// Returns an error if the broker rejects the request or does not respond.
    pub async fn copies(&self, address: &str) -> Result<Bytes, ClientError> {
        let command = RemotingCommand::request_without_header(RequestCode::GET_BROKER_HA_STATUS);
        Ok(self.0.transport.request(address, command).await?.body)
    }

    /// Promotes the slave at `address` to master.
    ///
    /// # Errors
    /// Returns an error if the broker rejects the request or does not respond. Without a response,
    /// the promotion may still have taken effect.
    pub async fn promote(&self, address: &str) -> Result<(), ClientError> {
        let command = RemotingCommand::request_without_header(RequestCode::PROMOTE_BROKER);
        self.0.transport.request(address, command).await.map(drop)
    }

    /// Promotes the slave at `address` even if it lacks metadata or older messages, which are then
    /// lost. A replica group requires [`MemberChange::AcceptLoss`] instead.
    ///
    /// # Errors
    /// See [`Client::promote`].
    pub async fn promote_accepting_loss(&self, address: &str) -> Result<(), ClientError> {
        let mut command = RemotingCommand::request_without_header(RequestCode::PROMOTE_BROKER);
        command.ext_fields.insert(ACCEPT_LOSS_FIELD, "true");
        self.0.transport.request(address, command).await.map(drop)
    }

    /// Lets the leader at `address` release the oldest segments that are missing from its disk, so
    /// that all replicas and the backup give up their messages. Returns false if none is missing.
    ///
    /// # Errors
    /// Returns an error if the broker is not the leader or does not respond.
    pub async fn release_missing_segments(&self, address: &str) -> Result<bool, ClientError> {
        let code = RequestCode::DELETE_EXPIRED_COMMITLOG;
        let mut command = RemotingCommand::request_without_header(code);
        command.ext_fields.insert(ACCEPT_LOSS_FIELD, "true");
        let response = self.0.transport.request(address, command).await?;
        // Older versions omit the field, and have released such segments at startup.
        Ok(response.ext_fields.get(ACCEPT_LOSS_FIELD) == Some("true"))
    }

    /// Requests a membership change in a replica group. `broker` is the address of any replica in
    /// the group.
    ///
    /// The change is applied asynchronously. Use [`Client::copies`] to check whether it has taken
    /// effect.
    ///
    /// # Errors
    /// Returns an error if the broker rejects the request or does not respond.
    pub async fn change_members(
        &self,
        broker: &str,
        change: &MemberChange,
    ) -> Result<(), ClientError> {
        let (word, number, address) = match change {
            MemberChange::Add { number, address, learner: false } => {
                ("add", *number, Some(address))
            }
            MemberChange::Add { number, address, learner: true } => {
                ("learn", *number, Some(address))
            }
            MemberChange::Remove { number } => ("remove", *number, None),
            MemberChange::AcceptLoss => ("acceptLoss", 0, None),
        };
        let header = ChangeMembersRequestHeader {
            change: word.to_owned(),
            member: i64::try_from(number).unwrap_or_default(),
            address: address.cloned(),
        };
        let command = RemotingCommand::request(RequestCode::CHANGE_MEMBERS, &header);
        self.0.transport.request(broker, command).await.map(drop)
    }
}

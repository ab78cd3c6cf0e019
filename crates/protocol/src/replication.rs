//! The replication status in a hotfire broker's response to GET_BROKER_HA_STATUS.

use std::ops::Deref;

use serde::{Deserialize, Serialize};

/// The field of a PROMOTE_BROKER request that, if `true`, promotes a slave despite its defect.
pub const ACCEPT_LOSS_FIELD: &str = "acceptLoss";

/// The field of an END_LOST_TAIL response with the number of committed offsets that were lowered. It is
/// absent if the broker had no lost tail.
pub const LOWERED_OFFSETS_FIELD: &str = "loweredOffsets";

/// The field of the CHANGE_MEMBERS request `takeOver` with the comma-separated numbers of a site's members.
pub const SITE_MEMBERS_FIELD: &str = "siteMembers";

/// The setting and the runtime statistic with the name of a replica's site.
pub const SITE_NAME: &str = "siteName";

/// A leader's runtime statistic with the committed bytes that its standby lacks. It is absent if unknown.
pub const STANDBY_LAG_BYTES: &str = "standbyLagBytes";

/// A leader's runtime statistic with the age in ms of the oldest committed record that its standby lacks.
/// It is absent if unknown.
pub const STANDBY_LAG_MS: &str = "standbyLagMillis";

/// The prefix of [`Status::trouble`] on an elected leader that has no quorum.
pub const NO_QUORUM: &str = "no quorum";

/// A promotion advances a pair's epoch number to the next multiple of this value.
pub const PROMOTION: u64 = 1_000_000;

/// Formats an epoch number for operators: `term 2` in a replica group, and otherwise the number of
/// promotions and the number of restarts since the last promotion, such as `1.4`.
pub fn format_epoch(epoch: u64) -> String {
    const FIRST_TERM: u64 = 1 << 40;
    match epoch.checked_sub(FIRST_TERM) {
        Some(term) => format!("term {term}"),
        None => format!("{}.{}", epoch / PROMOTION, epoch % PROMOTION),
    }
}

/// The replication status of a broker and its followers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    /// The broker id.
    pub id: i64,
    /// The broker's address for clients.
    pub address: String,
    /// True if the broker is the master or leader.
    pub leads: bool,
    /// True if the broker waits for a slave before it acknowledges a message.
    pub sync: bool,
    /// The number of the newest epoch that the log reaches, or 0 if the log was never replicated.
    pub epoch: u64,
    /// The start offset of that epoch, or 0 if the broker does not report it.
    #[serde(default)]
    pub epoch_start: u64,
    /// The log end offset.
    pub end: u64,
    /// On a slave, the master's replication address and whether the slave is connected.
    pub master: Option<(String, bool)>,
    /// The reason why replication is not working, if any.
    pub trouble: Option<String>,
    /// On a master, the connected slaves.
    pub replicas: Vec<Replica>,
    /// In a replica group, the other members.
    #[serde(default)]
    pub members: Vec<Member>,
    /// In a replica group, this member's id, counted from 1.
    #[serde(default)]
    pub number: Option<u64>,
}

impl Status {
    /// Parses the status from the body of a GET_BROKER_HA_STATUS response.
    ///
    /// # Errors
    /// Returns an error if the body is malformed or comes from RocketMQ, which uses another format.
    pub fn read(body: &[u8]) -> Result<Self, String> {
        FullStatus::read(body).map(|full| full.status)
    }

    /// Returns whether an elected leader has a quorum. Returns `None` for other replicas, and if the
    /// leader reports a different problem.
    pub fn has_quorum(&self) -> Option<bool> {
        if !self.leads || self.number.is_none() {
            return None;
        }
        match &self.trouble {
            None => Some(true),
            Some(cause) => cause.starts_with(NO_QUORUM).then_some(false),
        }
    }

    /// Returns true if the follower with this broker id is connected to this leader and in sync.
    pub fn is_in_sync(&self, id: i64) -> bool {
        self.replicas.iter().any(|replica| replica.id == id && replica.in_sync)
    }
}

/// A [`Status`] with the fields that later versions have added to the same JSON object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FullStatus {
    /// The fields that every version reports.
    #[serde(flatten)]
    pub status: Status,
    /// The cause and the remedy if the replica lacks data that a leader must have.
    pub defect: Option<String>,
    /// The replica's `zoneName`, if it has one.
    pub zone: Option<String>,
    /// The replica's `siteName`, if its cluster has a standby.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<String>,
    /// In a replica group, this member's role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standing: Option<Standing>,
    /// In a cluster with a standby, the store time of a recent committed record, in ms since the Unix
    /// epoch. The replica has every record that was stored earlier.
    #[serde(default, rename = "lastRecordMs", skip_serializing_if = "Option::is_none")]
    pub last_record_ms: Option<u64>,
}

impl Deref for FullStatus {
    type Target = Status;

    fn deref(&self) -> &Status {
        &self.status
    }
}

impl From<Status> for FullStatus {
    fn from(status: Status) -> Self {
        Self { status, defect: None, zone: None, site: None, standing: None, last_record_ms: None }
    }
}

impl FullStatus {
    /// Parses the status from the body of a GET_BROKER_HA_STATUS response.
    ///
    /// # Errors
    /// See [`Status::read`].
    pub fn read(body: &[u8]) -> Result<Self, String> {
        let body: serde_json::Value =
            serde_json::from_slice(body).map_err(|error| error.to_string())?;
        let status =
            body.get("hotfire").cloned().ok_or("the response is not from a hotfire broker")?;
        serde_json::from_value(status).map_err(|error| error.to_string())
    }
}

/// The replication status of one slave.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Replica {
    /// The slave's broker id.
    pub id: i64,
    /// The slave's address for clients.
    pub address: String,
    /// The offset up to which the slave has appended the log.
    pub appended: u64,
    /// The offset up to which the slave's log is durable according to its flush mode.
    pub held: u64,
    /// The replication lag in bytes.
    pub behind_bytes: u64,
    /// How long the slave has been lagging, in milliseconds.
    pub behind_ms: u64,
    /// The time since the slave's last acknowledgement, in milliseconds.
    pub silent_ms: u64,
    /// True if the slave is in sync, so that synchronous replication waits for it.
    pub in_sync: bool,
}

/// This member's view of a peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    /// The peer's number in `dLegerPeers`, counted from 1.
    pub id: u64,
    /// The address on which the peer accepts connections from other members.
    pub address: String,
    /// The time since the peer's last report, in milliseconds, or `None` if it has not reported
    /// since this member started.
    pub silent_ms: Option<u64>,
    /// The peer's role in the replica group, or `None` if the responding broker does not report it.
    #[serde(default)]
    pub standing: Option<Standing>,
}

/// A member's role in its replica group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Standing {
    /// A voter. It counts towards the quorum, votes, and can be elected.
    Member,
    /// A member that replicates the log and becomes a voter once it has every acknowledged message.
    Joining,
    /// A member that replicates the log and never votes.
    Learner,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn epochs_are_formatted_without_their_base() {
        assert_eq!([3, 1_000_004, 1_099_511_627_778].map(format_epoch), ["0.3", "1.4", "term 2"]);
    }

    #[test]
    fn a_status_without_an_epoch_start_is_parsed() {
        let older = r#"{"id":0,"address":"10.0.0.1:10911","leads":true,"sync":true,"epoch":3,
            "end":4096,"master":null,"trouble":null,"replicas":[]}"#;
        let status: Status = serde_json::from_str(older).expect("the status is valid");
        assert_eq!((status.epoch, status.epoch_start, status.end), (3, 0, 4096));
    }
}

//! The problems that a health check reports.

/// One problem of a cluster. Findings sort with the errors first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Finding {
    /// The type of the problem.
    pub kind: Kind,
    /// The broker name.
    pub broker: String,
    /// The affected broker, replica, account, topic, group, setting, zone or host.
    pub name: String,
    /// A description of the problem. It never contains a secret key.
    pub detail: String,
    /// The suggested fix.
    pub fix: String,
}

/// The type of a [`Finding`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Kind {
    /// A known broker name has no leader that can serve requests.
    BrokerMissing,
    /// A member or a slave is down, lags or lacks data.
    ReplicaOutOfSync,
    /// A replica's disk is too full to store new messages.
    DiskFull,
    /// A broker has no user topic, although other brokers have.
    BrokerNotJoined,
    /// An account or the white list differs from that of most brokers.
    AccountDiffers,
    /// A decommission has started but not finished, so producers avoid the broker.
    DecommissionPending,
    /// A topic's attributes or permission differ from those on most brokers that have the topic.
    TopicDiffers,
    /// A consumer group differs from that of most brokers.
    GroupDiffers,
    /// A replicated setting differs from that of most brokers.
    SettingDiffers,
    /// A quorum of a replica group shares a zone or a host.
    QuorumInOneZone,
    /// One host has at least two more leaders than another.
    LeadersUneven,
    /// A quota differs from that of most brokers.
    QuotaDiffers,
    /// A leader fails to upload to its bucket or to delete from it, or is fenced.
    TierFailing,
}

impl Kind {
    /// All kinds.
    pub const ALL: &[Self] = &[
        Self::BrokerMissing,
        Self::ReplicaOutOfSync,
        Self::DiskFull,
        Self::BrokerNotJoined,
        Self::AccountDiffers,
        Self::DecommissionPending,
        Self::TopicDiffers,
        Self::GroupDiffers,
        Self::SettingDiffers,
        Self::QuorumInOneZone,
        Self::LeadersUneven,
        Self::QuotaDiffers,
        Self::TierFailing,
    ];

    /// Returns the stable name, such as `broker-missing`.
    pub fn name(self) -> &'static str {
        match self {
            Self::BrokerMissing => "broker-missing",
            Self::ReplicaOutOfSync => "replica-out-of-sync",
            Self::DiskFull => "disk-full",
            Self::BrokerNotJoined => "broker-not-joined",
            Self::AccountDiffers => "account-differs",
            Self::DecommissionPending => "decommission-pending",
            Self::TopicDiffers => "topic-differs",
            Self::GroupDiffers => "group-differs",
            Self::SettingDiffers => "setting-differs",
            Self::QuorumInOneZone => "quorum-in-one-zone",
            Self::LeadersUneven => "leaders-uneven",
            Self::QuotaDiffers => "quota-differs",
            Self::TierFailing => "tier-failing",
        }
    }

    /// Returns true for an error, and false for a warning.
    pub fn is_error(self) -> bool {
        self <= Self::AccountDiffers
    }

    /// Returns `error` or `warning`.
    pub fn severity(self) -> &'static str {
        if self.is_error() { "error" } else { "warning" }
    }
}

impl Finding {
    pub(super) fn new(kind: Kind, broker: &str, name: &str, detail: impl Into<String>) -> Self {
        let fix = match kind {
            Kind::BrokerMissing | Kind::ReplicaOutOfSync => {
                format!("start stopped replicas, and see `hotfire replica status {broker}`")
            }
            Kind::DiskFull => {
                "free space without deleting store files, or enlarge the disk".to_owned()
            }
            Kind::BrokerNotJoined => format!("run `hotfire broker join {broker}`"),
            Kind::AccountDiffers => {
                "repeat the last `hotfire account` command, or correct plain_acl.yml".to_owned()
            }
            Kind::DecommissionPending => {
                format!("resume with `hotfire broker decommission {broker}`, or add `--cancel`")
            }
            Kind::TopicDiffers => format!("repeat `hotfire topic update {name}`"),
            Kind::GroupDiffers => format!("repeat the last `hotfire group` command for {name}"),
            Kind::SettingDiffers => format!("run `hotfire broker config {name}=VALUE`"),
            Kind::QuotaDiffers => format!("repeat the last `hotfire quota` command for {name}"),
            Kind::TierFailing => {
                format!("check the bucket, and see `hotfire tier status {broker}`")
            }
            Kind::QuorumInOneZone => "move voters to other zones, and set zoneName".to_owned(),
            Kind::LeadersUneven => "spread the leaders with preferredLeaderId".to_owned(),
        };
        Self { kind, broker: broker.to_owned(), name: name.to_owned(), detail: detail.into(), fix }
    }
}

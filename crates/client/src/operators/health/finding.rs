//! The problems that a health check reports.

use std::cmp::Ordering;

/// One problem of a cluster. Findings sort with the errors first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Finding {
    /// The type of the problem.
    pub kind: Kind,
    /// The broker name. It is empty if the problem concerns only a name server, a gateway or a site.
    pub broker: String,
    /// The affected broker, replica, gateway, account, topic, group, setting, zone or host.
    pub name: String,
    /// A description of the problem. It never contains a secret key.
    pub detail: String,
    /// The suggested fix.
    pub fix: String,
}

/// The type of a [`Finding`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
    /// A setting differs from that of most brokers.
    SettingDiffers,
    /// A quorum of a replica group shares a zone or a host.
    QuorumInOneZone,
    /// One host has at least two more leaders than another.
    LeadersUneven,
    /// A quota differs from that of most brokers.
    QuotaDiffers,
    /// A leader fails to upload to its bucket or to delete from it, or is fenced.
    TierFailing,
    /// A replica or a bucket keeps data that is no longer part of the log.
    DataSetAside,
    /// More than one broker claims to be the master of a broker name.
    SeveralMasters,
    /// The bucket has a history or a writer that conflicts with the leader's log.
    TierConflict,
    /// A shorter retention waits for its confirmation or its deadline.
    RetentionPending,
    /// The replicas of one broker name differ in a setting that they must share.
    MembersDiffer,
    /// A replica's disk has stopped completing writes.
    DiskStalled,
    /// A replica's fsyncs have been slow for a while.
    DiskSlow,
    /// A running member cannot reach the replication port or the client port of another, or their link is slow.
    PeerUnreachable,
    /// A name server does not respond, or a replica cannot register with it.
    NamesrvUnreachable,
    /// A replica's log has a corrupt range.
    DataQuarantined,
    /// A slave without a master has messages that it cannot serve safely.
    MessagesWithheld,
    /// An ordered queue waits for a message that its consumer does not complete.
    QueueBlockedByMessage,
    /// A concurrent consumer has received a message, but has neither completed nor failed it.
    ListenerHung,
    /// No consumer reads a queue that has messages for a group.
    QueueWithoutOwner,
    /// A group with consumers is paused, or its topic is not readable.
    GroupPaused,
    /// A quota delays a group's reads.
    GroupThrottled,
    /// Access control rejects a group's requests.
    GroupDenied,
    /// The consumers of a group have different filters or topics.
    SubscriptionsDiffer,
    /// Two consumers of a group have one client ID.
    DuplicateClientId,
    /// A queue waits for a consumer with another filter.
    QueueBlockedByFilter,
    /// Messages that waited for a filter were dropped, because the filter no longer has a consumer.
    MessagesDropped,
    /// A consumer has skipped messages that another consumer of its group subscribes to.
    MessagesSkipped,
    /// A replica's or a gateway's TLS certificate expires within 30 days, or has expired.
    CertificateExpiring,
    /// A log may have lost its newest messages, so its leader moves consumers back.
    LostTail,
    /// A gateway has stopped reporting without a graceful shutdown.
    GatewaySilent,
    /// A gateway cannot reach a running replica.
    GatewayPartitioned,
    /// A gateway cannot serve clients, and no other finding explains why.
    GatewayNotReady,
    /// A replica closes a gateway's connections.
    GatewayRejected,
    /// A gateway has no port for a broker name.
    GatewayLacksBroker,
    /// Most of a group's recent deliveries have failed.
    GroupFailing,
    /// Access control keeps denying an application, or has denied a starting gRPC client.
    ClientDenied,
    /// A replica's disk will soon reject sends or force the deletion of unexpired messages.
    DiskFilling,
    /// Retention has recently deleted messages that a group had not consumed.
    UnconsumedDeleted,
    /// A client uses a RocketMQ 5 namespace, which separates neither topics nor groups.
    NamespaceIgnored,
    /// The gRPC consumers of an unordered group receive a FIFO topic.
    GroupUnordered,
    /// An application's requests keep failing, because its topic does not exist.
    TopicMissing,
    /// A topic's sends keep being rejected, because they are invalid or exceed a quota.
    SendsRejected,
    /// A topic's sends keep failing, because the broker is overloaded or cannot store them.
    SendsFailing,
    /// The TLS handshakes of a client keep failing.
    HandshakesFailing,
    /// One queue has most of a group's lag in its topic, and that lag is growing.
    QueueOverloaded,
    /// The standby site lags or is unreachable, so a takeover would lose more.
    StandbyLagging,
    /// Both sites have voters, because a switch is running or was interrupted.
    SwitchIncomplete,
}

impl Kind {
    pub(super) fn is_mistake_of_client(self) -> bool {
        matches!(
            self,
            Self::ClientDenied | Self::TopicMissing | Self::SendsRejected | Self::HandshakesFailing
        )
    }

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
        Self::DataSetAside,
        Self::SeveralMasters,
        Self::TierConflict,
        Self::RetentionPending,
        Self::MembersDiffer,
        Self::DiskStalled,
        Self::DiskSlow,
        Self::PeerUnreachable,
        Self::NamesrvUnreachable,
        Self::DataQuarantined,
        Self::MessagesWithheld,
        Self::QueueBlockedByMessage,
        Self::ListenerHung,
        Self::QueueWithoutOwner,
        Self::GroupPaused,
        Self::GroupThrottled,
        Self::GroupDenied,
        Self::SubscriptionsDiffer,
        Self::DuplicateClientId,
        Self::QueueBlockedByFilter,
        Self::MessagesDropped,
        Self::MessagesSkipped,
        Self::CertificateExpiring,
        Self::LostTail,
        Self::GatewaySilent,
        Self::GatewayPartitioned,
        Self::GatewayNotReady,
        Self::GatewayRejected,
        Self::GatewayLacksBroker,
        Self::GroupFailing,
        Self::ClientDenied,
        Self::DiskFilling,
        Self::UnconsumedDeleted,
        Self::NamespaceIgnored,
        Self::GroupUnordered,
        Self::TopicMissing,
        Self::SendsRejected,
        Self::SendsFailing,
        Self::HandshakesFailing,
        Self::QueueOverloaded,
        Self::StandbyLagging,
        Self::SwitchIncomplete,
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
            Self::DataSetAside => "data-set-aside",
            Self::SeveralMasters => "several-masters",
            Self::TierConflict => "tier-conflict",
            Self::RetentionPending => "retention-pending",
            Self::MembersDiffer => "members-differ",
            Self::DiskStalled => "disk-stalled",
            Self::DiskSlow => "disk-slow",
            Self::PeerUnreachable => "peer-unreachable",
            Self::NamesrvUnreachable => "namesrv-unreachable",
            Self::DataQuarantined => "data-quarantined",
            Self::MessagesWithheld => "messages-withheld",
            Self::QueueBlockedByMessage => "queue-blocked-by-message",
            Self::ListenerHung => "listener-hung",
            Self::QueueWithoutOwner => "queue-without-owner",
            Self::GroupPaused => "group-paused",
            Self::GroupThrottled => "group-throttled",
            Self::GroupDenied => "group-denied",
            Self::SubscriptionsDiffer => "subscriptions-differ",
            Self::DuplicateClientId => "duplicate-client-id",
            Self::QueueBlockedByFilter => "queue-blocked-by-filter",
            Self::MessagesDropped => "messages-dropped",
            Self::MessagesSkipped => "messages-skipped",
            Self::CertificateExpiring => "certificate-expiring",
            Self::LostTail => "lost-tail",
            Self::GatewaySilent => "gateway-silent",
            Self::GatewayPartitioned => "gateway-partitioned",
            Self::GatewayNotReady => "gateway-not-ready",
            Self::GatewayRejected => "gateway-rejected",
            Self::GatewayLacksBroker => "gateway-lacks-broker",
            Self::GroupFailing => "group-failing",
            Self::ClientDenied => "client-denied",
            Self::NamespaceIgnored => "namespace-ignored",
            Self::GroupUnordered => "group-unordered",
            Self::DiskFilling => "disk-filling",
            Self::UnconsumedDeleted => "unconsumed-deleted",
            Self::TopicMissing => "topic-missing",
            Self::SendsRejected => "sends-rejected",
            Self::SendsFailing => "sends-failing",
            Self::HandshakesFailing => "handshakes-failing",
            Self::QueueOverloaded => "queue-overloaded",
            Self::StandbyLagging => "standby-lagging",
            Self::SwitchIncomplete => "switch-incomplete",
        }
    }

    /// Returns the kind with this [name](Self::name). A newer broker can report other kinds.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.name() == name)
    }

    /// Returns true if [`Finding::name`] is a consumer group whose consumers have the problem.
    pub fn is_about_consumers(self) -> bool {
        (Self::QueueBlockedByMessage as u8..=Self::MessagesSkipped as u8).contains(&(self as u8))
            || matches!(
                self,
                Self::GroupFailing
                    | Self::UnconsumedDeleted
                    | Self::GroupUnordered
                    | Self::QueueOverloaded
            )
    }

    /// Returns true for an error, and false for a warning.
    pub fn is_error(self) -> bool {
        self as u8 <= Self::AccountDiffers as u8
            || matches!(
                self,
                Self::SeveralMasters
                    | Self::TierConflict
                    | Self::DiskStalled
                    | Self::MessagesSkipped
            )
    }

    /// Returns `error` or `warning`.
    pub fn severity(self) -> &'static str {
        if self.is_error() { "error" } else { "warning" }
    }
}

impl Ord for Kind {
    fn cmp(&self, other: &Self) -> Ordering {
        let key = |kind: Self| (!kind.is_error(), kind as u8);
        key(*self).cmp(&key(*other))
    }
}

impl PartialOrd for Kind {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Finding {
    /// Returns true if the broker rejects all sends until its store is restored from the bucket.
    pub fn needs_restore(&self) -> bool {
        matches!(self.kind, Kind::TierConflict | Kind::BrokerNotJoined)
            && self.fix.contains("hotfire store restore")
    }

    /// Returns the address of the name server that the caller or a replica fails to reach. A replica's
    /// finding ends with that address.
    pub(super) fn namesrv(&self) -> Option<&str> {
        match self.kind {
            Kind::NamesrvUnreachable if self.broker.is_empty() => Some(&self.name),
            Kind::NamesrvUnreachable => self.detail.rsplit(' ').next(),
            _ => None,
        }
    }

    /// Returns true if both findings report one mistake of an application.
    pub(super) fn is_of_same_client(&self, other: &Self) -> bool {
        self.kind.is_mistake_of_client()
            && (self.kind, &self.name, &self.fix) == (other.kind, &other.name, &other.fix)
    }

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
            Kind::TopicDiffers => format!("repeat the last `hotfire topic` command for {name}"),
            Kind::GroupDiffers => format!("repeat the last `hotfire group` command for {name}"),
            Kind::SettingDiffers => format!("run `hotfire broker config {name}=VALUE`"),
            Kind::QuotaDiffers => format!("repeat the last `hotfire quota` command for {name}"),
            Kind::TierFailing | Kind::TierConflict => {
                format!("check the bucket, and see `hotfire tier status {broker}`")
            }
            Kind::SeveralMasters => {
                "stop all masters but one, and correct their brokerName or brokerId; if consumers have \
                 used several, run `hotfire group reset` to return them to the time of the mistake".to_owned()
            }
            Kind::MembersDiffer => format!("set the same {name} on every replica of {broker}"),
            Kind::QuorumInOneZone => "move voters to other zones, and set zoneName".to_owned(),
            Kind::LeadersUneven => "spread the leaders with preferredLeaderId".to_owned(),
            Kind::NamesrvUnreachable => "start the name server, or remove it from the address list".to_owned(),
            Kind::PeerUnreachable => "open the ports in dLegerPeers between all members".to_owned(),
            Kind::GatewayPartitioned => "open the listenPort of every replica to the gateway".to_owned(),
            Kind::GatewayNotReady => {
                "read the cause at the gateway's /readyz, and check that the gateway reaches every \
                 name server".to_owned()
            }
            Kind::GatewayRejected => {
                "add the gateway's IP address to proxyProtocolTrustedAddresses on every replica, and \
                 check that the TLS settings match".to_owned()
            }
            Kind::GatewayLacksBroker => {
                format!("list the gateway's current names and then {broker} in gatewayBrokerNames or --brokers, \
                     and restart the gateway")
            }
            Kind::StandbyLagging => {
                "restore the link to the standby or start its nodes, and see `hotfire replica status`; \
                 the active site is not affected".to_owned()
            }
            Kind::SwitchIncomplete => {
                "run `hotfire cluster switch DIR SITE` with the site that should be active".to_owned()
            }
            // Brokers report the other kinds together with their fix.
            _ => format!("see the log of {broker}"),
        };
        Self { kind, broker: broker.to_owned(), name: name.to_owned(), detail: detail.into(), fix }
    }
}

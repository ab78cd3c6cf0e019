//! The responses of `cluster check`, as the history records them.

/// The start of the name of the client that monitors the cluster.
pub const MONITOR: &str = "admin-monitor";
/// The consumer group of the monitor's canary, which is a correct application.
pub const CANARY_GROUP: &str = "canary";
/// The topic of the canary.
pub const CANARY_TOPIC: &str = "Canary";
/// The start of the name of each account that the operator adds to the ACL file of one broker.
pub const EDITED_ACCOUNT: &str = "edited";
/// The time after which the monitor abandons a check, in ms. Each request times out after 3 s.
pub const CHECK_MS_MAX: u64 = 60_000;

const SERVER_KINDS: &[&str] = &[
    "broker-missing",
    "replica-out-of-sync",
    "disk-slow",
    "disk-stalled",
    "peer-unreachable",
    "namesrv-unreachable",
];

/// The result of one `cluster check`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct HealthReport {
    /// The error, if the command failed.
    pub error: Option<String>,
    /// The findings.
    pub findings: Vec<Finding>,
    /// The progress of the canary when the command ended.
    pub canary: Option<CanaryProgress>,
}

impl HealthReport {
    /// Returns true if the command succeeded, and reported no problem of a server, a disk or a link.
    pub fn has_healthy_servers(&self) -> bool {
        let is_about_servers = |finding: &Finding| SERVER_KINDS.contains(&finding.kind);
        self.error.is_none() && !self.findings.iter().any(is_about_servers)
    }
}

/// One reported problem.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// The stable name of the kind, such as `broker-missing`.
    pub kind: &'static str,
    /// Whether the finding is an error instead of a warning.
    pub is_error: bool,
    /// The broker name, which is empty for a name server or a gateway.
    pub broker: String,
    /// The affected object.
    pub name: String,
    /// The description.
    pub detail: String,
}

/// The latest successes of an application that sends every second, in ms of true time. Each begins
/// as the application's start time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CanaryProgress {
    /// The broker name that receives the messages.
    pub broker: String,
    /// When a send returned `SEND_OK`.
    pub acknowledged_ms: u64,
    /// When a send returned `SEND_OK`, or only its flush or replication was late.
    pub stored_ms: u64,
    /// When the consumer received a message that was newer than all earlier messages.
    pub delivered_ms: u64,
}

impl CanaryProgress {
    /// Returns the progress of an application that starts at `now_ms`.
    pub fn new(broker: String, now_ms: u64) -> Self {
        Self { broker, acknowledged_ms: now_ms, stored_ms: now_ms, delivered_ms: now_ms }
    }
}

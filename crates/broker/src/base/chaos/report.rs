//! The injected faults of a run, and the application's mistakes that the broker has observed.

use std::fmt;
use std::time::Duration;

use serde::Serialize;

use crate::base::chaos::plan::FaultKind;

/// The number of characters that are displayed of a key, and of a finding.
const KEY_LEN_MAX: usize = 80;
const FINDING_LEN_MAX: usize = 1_000;

/// The result of a run.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Report {
    /// The faults, in order of injection.
    pub faults: Vec<InjectedFault>,
    /// The first finding of each kind for each subject.
    pub findings: Vec<Finding>,
    /// The topics whose delayed messages were due early because of the speed.
    pub shortened_delays: Vec<ShortenedDelay>,
    /// Whether a producer or a consumer has sent a request.
    pub has_clients: bool,
    /// Whether injection stopped after a million messages.
    pub reached_limit: bool,
    /// Whether a leader has made the checks at the end of the run.
    pub is_complete: bool,
}

impl Report {
    /// Returns one line of JSON for each fault and each finding.
    pub fn to_json_lines(&self) -> String {
        let faults = self.faults.iter().map(serde_json::to_string);
        let lines = faults.chain(self.findings.iter().map(serde_json::to_string));
        lines.map(|line| line.expect("strings and integers are serializable") + "\n").collect()
    }
}

/// The longest delay in one topic that the speed has shortened.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ShortenedDelay {
    /// The topic.
    pub topic: String,
    /// The delay that the producer requested, in ms.
    pub requested_ms: u64,
    /// The delay that the broker applied, in ms.
    pub applied_ms: u64,
}

impl fmt::Display for ShortenedDelay {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let requested = text::format_duration(Duration::from_millis(self.requested_ms));
        let applied = text::format_duration(Duration::from_millis(self.applied_ms));
        write!(out, "the delays in {}, the longest from {requested} to {applied}", self.topic)
    }
}

/// A fault that the broker has injected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct InjectedFault {
    /// The kind of fault.
    pub fault: FaultKind,
    /// The message's topic.
    pub topic: String,
    /// The message's number, which counts the distinct IDs in the topic from 0.
    pub number: u64,
    /// The message ID, which is empty if a rejected message has none.
    pub id: String,
    /// The message's keys.
    pub key: Option<String>,
    /// The affected consumer groups that were connected at the time.
    pub groups: Vec<String>,
}

impl fmt::Display for InjectedFault {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} #{} ", self.topic, self.number)?;
        if let Some(key) = &self.key {
            write!(out, "(key {}) ", text::preview(key.as_bytes(), KEY_LEN_MAX))?;
        }
        out.write_str(match self.fault {
            FaultKind::Duplicate => "was stored twice",
            FaultKind::UnknownOutcome => "was stored, but its send failed",
            FaultKind::LostResponse => "was stored, but its send got no response",
            FaultKind::WeakAck => "was stored, but its flush was not confirmed",
            FaultKind::LostCommit => "lost its first commit or rollback",
            FaultKind::EarlyCheck => "was checked before its send returned",
            FaultKind::LostAck => "lost its first acknowledgement",
            FaultKind::Rebalance => "started a rebalance",
            FaultKind::Failover => "started a failover",
            FaultKind::RejectedSend => "was rejected and not stored",
        })?;
        let names_groups =
            matches!(self.fault, FaultKind::Duplicate | FaultKind::LostAck | FaultKind::Rebalance);
        if names_groups && !self.groups.is_empty() {
            let groups = self.groups.join(", ");
            write!(out, " for {}", text::preview(groups.as_bytes(), FINDING_LEN_MAX))?;
        }
        Ok(())
    }
}

/// A kind of mistake in an application.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum FindingKind {
    /// The consumers of a group have different subscriptions.
    DifferentSubscriptions,
    /// Consumers of a group share a client ID.
    DuplicateClientId,
    /// A transaction checker contradicted the producer's commit or rollback.
    CheckerContradiction,
    /// Repeated transaction checks got no response.
    CheckerSilent,
    /// A lease expired without an injected fault.
    LeaseExpired,
    /// A group has dead letters at the end.
    DeadLetters,
    /// Transactions are unresolved at the end.
    PendingTransactions,
    /// A subscribed topic has no message, but a topic with a similar name has.
    SimilarTopic,
}

impl FindingKind {
    /// Returns the name in the report.
    pub fn name(self) -> &'static str {
        match self {
            Self::DifferentSubscriptions => "different-subscriptions",
            Self::DuplicateClientId => "duplicate-client-id",
            Self::CheckerContradiction => "checker-contradiction",
            Self::CheckerSilent => "checker-silent",
            Self::LeaseExpired => "lease-expired",
            Self::DeadLetters => "dead-letters",
            Self::PendingTransactions => "pending-transactions",
            Self::SimilarTopic => "similar-topic",
        }
    }
}

impl fmt::Display for FindingKind {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.pad(self.name())
    }
}

/// A mistake of the application.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Finding {
    /// The kind of mistake.
    pub finding: FindingKind,
    /// The group or the topic.
    pub subject: String,
    /// The description and the fix.
    pub message: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&text::preview(self.message.as_bytes(), FINDING_LEN_MAX))
    }
}

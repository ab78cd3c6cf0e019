//! The description of a message's life. Its serialized form is part of the console's JSON API and of
//! the output of `hotfire message query --json`. All times are in milliseconds since the Unix epoch.

use serde::{Serialize, Serializer};

use crate::error::ClientError;

/// The maximum number of consumer groups in a report.
pub(super) const GROUPS_MAX: usize = 32;

/// The state of one message, its status in each group, and its timeline.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Report {
    /// Whether consumers can receive the message.
    #[serde(flatten)]
    pub state: State,
    /// The groups that consume the topic. The list is empty unless the message is available.
    pub groups: Vec<GroupStatus>,
    /// The steps, oldest first.
    pub events: Vec<Event>,
    /// Whether clients recorded traces, or `None` if the trace topic was not read.
    pub traced: Option<bool>,
    /// The parts that are missing from this report.
    #[serde(skip)]
    pub gaps: Vec<Gap>,
}

/// A part that is missing from a report.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Gap {
    /// The staging topics were denied. The denial is omitted, because hotfire 0.3 recommends a grant
    /// that exposes the messages of all topics.
    #[error(
        "delays, transactions and scheduled retries are not shown: this broker requires an administrator"
    )]
    StagedDenied,
    /// The query of the staging topics failed.
    #[error("delays, transactions and scheduled retries are not shown: {0}")]
    Staged(ClientError),
    /// The state is unknown.
    #[error("failed to read the message's state: {0}")]
    State(ClientError),
    /// The topic's groups are unknown.
    #[error("failed to list the consumer groups: {0}")]
    Groups(ClientError),
    /// The topic has this many groups, which exceeds the limit of a report.
    #[error("the topic has {0} consumer groups, and only some are shown")]
    TooManyGroups(usize),
}

/// Whether consumers can receive the message.
#[derive(Debug, Serialize)]
#[serde(tag = "state", rename_all = "camelCase", rename_all_fields = "camelCase")]
#[non_exhaustive]
pub enum State {
    /// The message is in its topic.
    Available,
    /// The message waits for its delivery time.
    Delayed {
        /// The delivery time.
        due_ms: u64,
        /// The handle that cancels the message.
        recall_handle: String,
    },
    /// The delayed message is neither pending nor in its topic.
    Cancelled,
    /// The message's transaction is pending.
    Uncommitted {
        /// The group that receives the transaction checks.
        producer_group: String,
        /// The number of transaction checks so far.
        checks: u32,
    },
    /// The half message is neither pending nor in its topic.
    RolledBack,
    /// The broker has stopped sending transaction checks.
    Abandoned {
        /// The ID that restarts the checks.
        resume_id: String,
    },
    /// The original record has expired, or its state could not be read.
    Unknown,
}

/// A consumer group, and the message's status in that group.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct GroupStatus {
    /// The group's name.
    pub group: String,
    /// The message's status.
    #[serde(flatten)]
    pub status: Status,
    /// True if the group pops the message's queue.
    #[serde(skip)]
    pub is_pop: bool,
}

/// The status of a message in one consumer group.
#[derive(Debug, Serialize)]
#[serde(tag = "status", rename_all = "camelCase", rename_all_fields = "camelCase")]
#[non_exhaustive]
pub enum Status {
    /// The group's offset has passed the message, and no failure is recorded.
    Consumed,
    /// The group has not reached the message.
    Pending {
        /// The number of unconsumed messages before this message.
        ahead: i64,
    },
    /// A POP consumer has received the message, and its acknowledgement is missing or not final.
    InFlight {
        /// The number of the delivery, starting at 1.
        attempt: u32,
        /// The consumer's client ID.
        client: Option<String>,
        /// The remaining invisible time, or `None` if only an earlier ordered message is unacknowledged.
        visible_in_ms: Option<u64>,
    },
    /// The message does not match the subscription of the connected consumers.
    Filtered {
        /// The tags or the SQL92 filter.
        subscription: String,
    },
    /// A retry is scheduled or queued.
    Retrying {
        /// The number of failed attempts, which is 0 for a manual redelivery or a transfer.
        failures: u32,
        /// The remaining invisible time of a popped message.
        #[serde(skip_serializing_if = "Option::is_none")]
        visible_in_ms: Option<u64>,
        /// The time from which a consumer can receive the retry, or `None` if that time is unknown.
        next_retry_ms: Option<u64>,
    },
    /// The group's offset has passed the last retry.
    Retried {
        /// The number of failed attempts.
        failures: u32,
    },
    /// The message has moved to the group's dead-letter topic.
    DeadLettered {
        /// The number of failed attempts.
        failures: u32,
    },
    /// The status could not be determined.
    Unknown {
        /// The cause.
        reason: Reason,
    },
    /// An offset reset has moved the group past the message before the group committed the message.
    Skipped {
        /// The time of the reset.
        reset_ms: u64,
    },
}

/// The cause of an unknown status. It is serialized as its message.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Reason {
    /// Access control denied a query. Other teams can consume the topic, so this needs no fix.
    #[error("your account cannot read this group's progress or retries")]
    Denied,
    /// The group's offset has passed the message, but a retry may be scheduled.
    #[error("failed to read the scheduled retries")]
    RetriesUnknown,
    /// The group has no progress on the broker, like a broadcast group.
    #[error("the broker has no offset for this queue")]
    NoOffset,
    /// The group has passed the message, and only some of its current or recent filters accept it.
    #[error("the group's filters differ or have changed, so it may have skipped the message")]
    FiltersDiffer,
    /// A query failed.
    #[error(transparent)]
    Failed(ClientError),
    /// The group has passed the message, but the broker has restarted since a later offset reset.
    #[error("the group has consumed the message, or an earlier offset reset has skipped it")]
    ResetUnknown,
}

impl Serialize for Reason {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// An entry of a message's timeline.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Event {
    /// The time of the step.
    pub at_ms: u64,
    /// The step.
    #[serde(flatten)]
    pub step: Step,
}

/// A stage of a message's life.
#[derive(Debug, Serialize)]
#[serde(tag = "type", rename_all = "camelCase", rename_all_fields = "camelCase")]
#[non_exhaustive]
pub enum Step {
    /// The producer sent the message.
    Sent {
        /// The producer's address.
        host: String,
        /// The producer's group.
        producer_group: Option<String>,
        /// The duration of a traced send.
        duration_ms: Option<u64>,
    },
    /// The broker stored the half message.
    HalfStored,
    /// The transaction reached the limit of checks.
    ChecksStopped,
    /// The producer reported the end of its local transaction in a trace.
    TransactionEnded {
        /// The reported result.
        state: String,
    },
    /// The transaction was committed.
    Committed,
    /// The broker scheduled the delayed delivery.
    Delayed,
    /// The message reached its topic.
    Stored {
        /// The topic.
        topic: String,
        /// The broker name.
        broker: String,
        /// The queue ID.
        queue: u32,
        /// The offset in the queue.
        offset: u64,
    },
    /// A consumer received the message.
    Delivered(Delivery),
    /// A popped message was returned to its group for a retry.
    Returned {
        /// The consumer group.
        group: String,
        /// The number of the delivery.
        attempt: u32,
    },
    /// A popped message was acknowledged.
    Acknowledged {
        /// The consumer group.
        group: String,
        /// The number of the delivery.
        attempt: u32,
    },
    /// The broker scheduled a retry.
    RetryScheduled {
        /// The consumer group.
        group: String,
        /// The number of failed attempts.
        failures: u32,
    },
    /// A retry reached the retry topic.
    RetryQueued {
        /// The consumer group.
        group: String,
        /// The number of failed attempts.
        failures: u32,
    },
    /// The message moved to the dead-letter topic.
    DeadLettered {
        /// The consumer group.
        group: String,
        /// The number of failed attempts.
        failures: u32,
    },
}

/// One call of a consumer's listener.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Delivery {
    /// The consumer group.
    pub group: String,
    /// The consumer's client ID or address.
    pub client: Option<String>,
    /// The number of the delivery, starting at 1.
    pub attempt: u32,
    /// The result, which is unknown until a traced call has returned.
    pub succeeded: Option<bool>,
    /// The duration of the call.
    pub duration_ms: Option<u64>,
}

impl Step {
    /// Returns the causal order of steps that have the same timestamp.
    pub(super) fn rank(&self) -> (u32, u8) {
        match self {
            Self::Delivered(delivery) => (delivery.attempt, 0),
            Self::Returned { attempt, .. } | Self::Acknowledged { attempt, .. } => (*attempt, 0),
            Self::RetryScheduled { failures, .. } | Self::DeadLettered { failures, .. } => {
                (*failures, 1)
            }
            Self::RetryQueued { failures, .. } => (*failures, 2),
            _ => (0, 0),
        }
    }
}

//! The reasons why consumer groups do not advance.

use serde::{Deserialize, Serialize};

use crate::body::json::json_body;

/// The response to GET_CONSUME_STATS or GET_BROKER_CONSUME_STATS with [`Diagnosis::FIELD`].
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct Diagnosis {
    /// The requested group, or all groups that have findings.
    pub groups: Vec<GroupDiagnosis>,
}

impl Diagnosis {
    /// The request field that selects this body. A broker that supports it repeats it in the response.
    pub const FIELD: &str = "diagnose";
    /// The request field that accepts the partial diagnosis of one group from a follower.
    pub const FOLLOWER_FIELD: &str = "diagnoseFollower";
    /// The runtime statistic with the number of groups that have findings.
    pub const STATISTIC: &str = "groupsWithFindings";
}

/// One leader's view of one group.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct GroupDiagnosis {
    /// The group name.
    pub group: String,
    /// The retry limit that a consumer last sent with a failure. It overrides the group's limit.
    pub client_retry_limit: Option<i32>,
    /// The active filters, sorted by topic.
    pub filters: Vec<FilterUse>,
    /// The problems.
    pub findings: Vec<GroupFinding>,
}

/// One active filter of a group.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct FilterUse {
    /// The topic.
    pub topic: String,
    /// The tags or the SQL92 expression.
    pub expression: String,
    /// The client IDs. A filter stays active for two minutes without a consumer.
    pub consumers: Vec<String>,
    /// The number of messages that other consumers have left for this filter, if it is known.
    pub waiting: Option<u64>,
}

/// One problem of a group.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct GroupFinding {
    /// The stable name of the problem, such as `listener-hung`.
    pub kind: String,
    /// The affected topic.
    pub topic: Option<String>,
    /// The affected queue.
    pub queue_id: Option<u32>,
    /// The client ID or the address of the queue's consumer.
    pub owner: Option<String>,
    /// The queue offset of the blocking or the first skipped message.
    pub offset: Option<u64>,
    /// The ID of that message.
    pub message_id: Option<String>,
    /// The time since that message was stored.
    pub age_ms: Option<u64>,
    /// A complete description in English, which repeats the other fields.
    pub detail: String,
    /// The remedy in English.
    pub fix: String,
}

json_body!(Diagnosis);

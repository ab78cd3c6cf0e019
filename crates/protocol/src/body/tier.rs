//! The state of a broker's backup and tiered storage.

use serde::{Deserialize, Serialize};

use crate::body::json::json_body;

/// The request body of `GET_TIER_STATUS`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct TierStatusRequestBody {
    /// Whether the broker lists the bucket to find missing objects.
    pub verify: bool,
}

/// The request body of `DELETE_TIER_HISTORY`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct DeleteTierHistoryRequestBody {
    /// The id of the store whose objects are deleted.
    pub store_id: String,
    /// Whether a store that was written within 24 hours is deleted too.
    pub force: bool,
}

/// The response body of the tier's requests. All offsets are CommitLog offsets.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct TierReport {
    /// The broker name.
    pub broker: String,
    /// `tierUrl`, or `None` if the broker has no tier.
    pub url: Option<String>,
    /// The id under which the broker writes objects, once it has chosen one.
    pub store_id: Option<String>,
    /// The start of the local log.
    pub log_start: u64,
    /// The end of the committed log.
    pub log_end: u64,
    /// The offset that a restore reaches. `None` until the leader has completed a backup.
    pub backed_up_to: Option<u64>,
    /// The end of the segments that have been packed.
    pub packed_to: Option<u64>,
    /// The size of the backup and the packs.
    pub bytes: Option<u64>,
    /// Whether another broker has replaced this leader in the bucket.
    pub fenced: bool,
    /// The cause if uploads or deletions currently fail.
    pub error: Option<String>,
    /// The store ids of the other histories in the bucket. `None` until the leader has listed them.
    pub other_histories: Option<Vec<String>>,
    /// The number of missing objects, if the request asked for a verification.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing_count: Option<u64>,
    /// The URLs of the first missing objects, if the request asked for a verification.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing: Option<Vec<String>>,
}

json_body!(DeleteTierHistoryRequestBody, TierStatusRequestBody, TierReport);

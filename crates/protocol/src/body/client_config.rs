//! The request that validates a consumer's filter expression.

use serde::{Deserialize, Serialize};

use crate::body::json::{json_body, text};
use crate::body::subscription::SubscriptionData;

/// The request body of `CHECK_CLIENT_CONFIG`.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct CheckClientRequestBody {
    /// The ID of the requesting client.
    #[serde(deserialize_with = "text")]
    pub client_id: String,
    /// The consumer group name.
    #[serde(deserialize_with = "text")]
    pub group: String,
    /// The subscription to validate.
    pub subscription_data: SubscriptionData,
}

json_body!(CheckClientRequestBody);

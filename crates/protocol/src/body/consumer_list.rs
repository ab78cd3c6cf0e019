//! The members of a consumer group.

use serde::{Deserialize, Serialize};

use crate::body::json::json_body;

/// The response body of `GET_CONSUMER_LIST_BY_GROUP`. Consumers sort the list themselves.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct GetConsumerListByGroupResponseBody {
    /// The client IDs of the group's consumers.
    pub consumer_id_list: Vec<String>,
}

json_body!(GetConsumerListByGroupResponseBody);

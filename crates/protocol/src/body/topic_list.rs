//! Lists of topic names and group names.

use serde::{Deserialize, Serialize};

use crate::body::json::{json_body, some_text};

/// A list of topic names.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TopicList {
    /// The address of one broker. Set only in a name server's list of system topics.
    #[serde(deserialize_with = "some_text", skip_serializing_if = "Option::is_none")]
    pub broker_addr: Option<String>,
    /// The topic names.
    pub topic_list: Vec<String>,
}

/// A list of group names.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct GroupList {
    /// The group names.
    pub group_list: Vec<String>,
}

json_body!(TopicList, GroupList);

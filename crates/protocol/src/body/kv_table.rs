//! A string map, used for broker runtime statistics and for the entries of a key-value namespace.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::body::json::json_body;

/// A body that consists of string key-value pairs.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct KvTable {
    /// The key-value pairs.
    pub table: BTreeMap<String, String>,
}

json_body!(KvTable);

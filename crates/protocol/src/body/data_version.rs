//! The version of a broker's metadata table.

use serde::{Deserialize, Serialize};

use crate::body::json::{integer, json_body};

/// The version of a topic or group table. Two tables from the same broker are identical if and only
/// if their versions are equal.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DataVersion {
    /// A counter that is incremented on every change.
    #[serde(deserialize_with = "integer")]
    pub counter: i64,
    /// The version of the controller's state machine (RocketMQ 5.x), or 0 without a controller.
    #[serde(deserialize_with = "integer")]
    pub state_version: i64,
    /// The time of the last change, in milliseconds since the Unix epoch.
    #[serde(deserialize_with = "integer")]
    pub timestamp: i64,
}

impl DataVersion {
    /// Returns the version that follows a change at `now_ms`.
    pub fn next(self, now_ms: i64) -> Self {
        Self { counter: self.counter + 1, timestamp: now_ms, ..self }
    }
}

json_body!(DataVersion);
